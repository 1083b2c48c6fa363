//! Trims a partition: deletes its messages below an offset.

use narad_core::{Error, format::Offset, identity::PartitionId, log::Log};
use narad_produce_log::partitions::with_open_log;

use super::{Hosted, Shard, demand::reading, reads::failed};
use crate::{BrokerError, tasks::within};

impl Shard {
    /// Makes `before` the oldest offset of a partition, unless that is higher already. Returns the oldest offset. It
    /// survives a power loss, and the bucket has it unless the topic is local.
    ///
    /// # Errors
    /// `Invalid` if the partition ends before that offset; `Waiting` while messages of the topic cannot reach a partition.
    pub(crate) async fn trim(
        &self,
        hosted: &Hosted,
        partition: PartitionId,
        before: Offset,
    ) -> Result<Offset, BrokerError> {
        let spec = hosted.spec()?;
        hosted.check_here(partition)?;
        let is_in_bucket = !hosted.topic.is_beside_bucket();
        if is_in_bucket {
            self.bucket.answering().await?;
        }
        let _reading = reading(self, hosted).await;
        // The caller may count on messages that are still on their way. And a power loss must not dispatch trimmed
        // messages again, with new offsets.
        self.finish_topic(hosted).await?;
        let trim = |log: Log| async move { log.trim_async(before).await.map(|_| log.oldest_offset()) };
        let trimmed = with_open_log(|_| self.store.log_async(spec, partition), trim);
        let trimmed = within(self.patience().filter(|_| is_in_bucket), trimmed).await?.flatten();
        // Trimmed messages may have held up others.
        self.queues.wake(hosted.topic.id);
        if is_in_bucket {
            self.bucket.settled().await?;
        }
        match trimmed {
            Ok(oldest) => Ok(oldest),
            Err(Error::NotYet { high_watermark, .. }) => Err(BrokerError::invalid(
                "before",
                format!("partition {partition} ends at offset {high_watermark}"),
            )),
            Err(error) => Err(failed(self, hosted, error).await),
        }
    }
}
