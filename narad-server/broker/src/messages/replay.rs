//! Reads messages by offset, without leases.

use narad_core::{format::Offset, identity::PartitionId};

use super::{Messages, headers::hide_own};
use crate::{
    BrokerError,
    routing::calls::{self, reads::Read},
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
}
