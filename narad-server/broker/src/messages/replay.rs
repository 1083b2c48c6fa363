//! Reads messages by offset and by time, without leases.

use narad_core::{format::Offset, identity::PartitionId, log::OffsetAt};

use super::{Messages, headers::hide_own};
use crate::{
    BrokerError,
    error::check_time,
    routing::calls::{
        reads::{FindTime, Read},
        {self},
    },
    shard::{ReadRun, Replayed, Run},
};

impl Messages {
    /// Reads one message.
    pub(crate) async fn replay(
        &self,
        topic: &str,
        partition: PartitionId,
        offset: Offset,
    ) -> Result<Replayed, BrokerError> {
        let entry = self.topics.get(topic).await?;
        let mut found = self.shards.at_partition(&entry.topic, partition, Read { offset }).await?;
        if let Replayed::Record(record) = &mut found {
            hide_own(record);
        }
        Ok(found)
    }

    /// Reads consecutive messages.
    pub(crate) async fn read_run(&self, topic: &str, request: ReadRun) -> Result<Run, BrokerError> {
        let entry = self.topics.get(topic).await?;
        let mut run = calls::reads::read_run(&self.shards, &entry.hosted, request).await?;
        run.records.iter_mut().for_each(hide_own);
        Ok(run)
    }

    /// Finds the first message of a partition that was committed at or after `unix_ms`.
    pub(crate) async fn offset_at(
        &self,
        topic: &str,
        partition: PartitionId,
        unix_ms: i64,
    ) -> Result<OffsetAt, BrokerError> {
        let unix_ms = check_time("time", unix_ms)?;
        let entry = self.topics.get(topic).await?;
        self.shards.at_partition(&entry.topic, partition, FindTime { unix_ms }).await
    }
}
