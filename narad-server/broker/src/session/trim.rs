//! The session's call to trim a partition.

use narad_core::{format::Offset, identity::PartitionId};
use narad_meta::Topic;
use narad_security::audit::Change;

use super::{Session, requests::Request};
use crate::{BrokerError, routing::TopicRef};

impl Session {
    /// Deletes the messages of a partition below the offset `before`, and returns its oldest offset. That never goes back,
    /// so a repeat changes nothing. When this returns, the trim survives a power loss and a takeover.
    ///
    /// Consumers, groups and children go on at the oldest offset, as after retention. Unlike retention, a trim also
    /// deletes messages whose time has not come.
    ///
    /// # Errors
    /// `NoTopic`, `Forbidden`; `Invalid` for a partition that the topic does not have, or that ends below `before`;
    /// the partition is away or cannot be opened;
    /// `Waiting` while accepted messages of the topic cannot reach their partition.
    pub async fn trim(
        &self,
        topic: &Topic,
        partition: PartitionId,
        before: Offset,
    ) -> Result<Offset, BrokerError> {
        let change = Change::new("topic.trim", &topic.name)
            .with("partition", partition.0)
            .with("before", before.get());
        self.change(change, Request::Trim { topic: TopicRef::of(topic), partition, before }).await
    }
}
