//! The session's calls for details of partitions that cost more than their description.

use futures_util::future::BoxFuture;
use narad_core::{format::Offset, identity::PartitionId};
use narad_meta::Action;

use super::Session;
use crate::{
    BrokerError,
    routing::calls::details::{CountMessages, IsAcked},
    shard::MessageCount,
    tasks::for_partitions,
};

impl Session {
    /// Counts the messages of these partitions more thoroughly than their description does. A call reads at most
    /// 128 MiB, and the next one goes on from there. A partition that fails has no count.
    ///
    /// # Errors
    /// As [`topic`](Self::topic).
    pub fn count_messages<'a>(
        &'a self,
        topic: &'a str,
        partitions: Vec<PartitionId>,
    ) -> BoxFuture<'a, Result<Vec<Option<MessageCount>>, BrokerError>> {
        Box::pin(async move {
            let entry = &self.visible(topic).await?;
            let count = |partition| async move {
                Ok(self.parts.shards.at_partition(&entry.topic, partition, CountMessages).await.ok())
            };
            for_partitions(partitions, count).await
        })
    }

    /// Returns true if `group`, or else the default group, has acked or skipped a message.
    ///
    /// # Errors
    /// `NoTopic`, `NoGroup`; `Forbidden` without a grant to consume; `Invalid` for a partition that the topic does not have.
    pub fn is_acked<'a>(
        &'a self,
        topic: &'a str,
        group: Option<&'a str>,
        partition: PartitionId,
        offset: Offset,
    ) -> BoxFuture<'a, Result<bool, BrokerError>> {
        Box::pin(async move {
            self.check(Action::Consume, topic)?;
            let entry = self.parts.topics.get(topic).await?;
            let call = IsAcked { group: group.map(str::to_owned), offset };
            self.parts.shards.at_partition(&entry.topic, partition, call).await
        })
    }
}
