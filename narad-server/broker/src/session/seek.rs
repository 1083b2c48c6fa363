//! The session's calls to move a consumer group and to delete messages. Dry runs leave no record in the audit log.

use futures_util::future::BoxFuture;
use narad_core::{format::Offset, identity::PartitionId};
use narad_meta::Topic;
use narad_queue::Sought;
use narad_security::audit::Change;

use super::{Session, requests::Request};
use crate::{
    BrokerError,
    routing::{TopicRef, calls::seek::Trim},
    shard::{MessageCount, Seek, SeekTo},
};

impl Session {
    /// Moves a group of `topic`, and returns what that does in each partition. The group's leases there end, and the
    /// messages from the new position on count as never delivered. When this returns, the position survives a power loss
    /// and a takeover.
    ///
    /// # Errors
    /// `NoTopic`, `NoGroup`; `Forbidden` without a grant to consume; `Invalid` for a partition or an offset that the topic
    /// does not have; a partition is away. After `InDoubt` or a failure of the disk, some partitions may be moved.
    pub fn seek<'a>(&'a self, topic: &'a str, seek: Seek) -> BoxFuture<'a, Result<Vec<Sought>, BrokerError>> {
        let change = Change::new("topic.seek", topic)
            .with("group", &seek.group)
            .with("partition", seek.partition.map(|one| one.0));
        let change = match seek.to {
            SeekTo::Earliest => change.with("to", "earliest"),
            SeekTo::Latest => change.with("to", "latest"),
            SeekTo::Time(unix_ms) => change.with("to", unix_ms),
            SeekTo::Offset(offset) => change.with("offset", offset.get()),
        };
        let is_dry_run = seek.is_dry_run;
        let request = Request::Seek { topic: topic.to_owned(), seek };
        if is_dry_run {
            return Box::pin(self.submit(request));
        }
        let describe = |change: Change, sought: &Vec<Sought>| {
            let sum = |of: fn(&Sought) -> u64| sought.iter().map(of).fold(0, u64::saturating_add);
            change
                .with("skipped_messages", sum(|one| one.skipped))
                .with("repeated_messages", sum(|one| one.repeated))
        };
        Box::pin(self.audited_with(change, describe, |session| async move { session.submit(request).await }))
    }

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
    pub fn trim(
        &self,
        topic: &Topic,
        partition: PartitionId,
        before: Offset,
    ) -> BoxFuture<'_, Result<Offset, BrokerError>> {
        let change = Change::new("topic.trim", &topic.name)
            .with("partition", partition.0)
            .with("before", before.get());
        let topic = TopicRef::of(topic);
        Box::pin(self.audited(change, move |session| async move {
            let entry = session.owned_at_leader(topic).await?;
            session.parts.shards.at_partition(&entry.topic, partition, Trim { before }).await
        }))
    }

    /// Deletes all messages that `topic` has accepted, for all groups and children. Returns their number. When this
    /// returns, the purge survives a power loss and a takeover.
    ///
    /// # Errors
    /// As [`trim`](Self::trim). After `InDoubt` or a failure of the disk, some partitions may be purged.
    pub fn purge_topic(
        &self,
        topic: &Topic,
        is_dry_run: bool,
    ) -> BoxFuture<'_, Result<MessageCount, BrokerError>> {
        let request = Request::PurgeTopic { topic: TopicRef::of(topic), is_dry_run };
        if is_dry_run {
            return Box::pin(self.submit(request));
        }
        // `topic.purge` is the record of a purge for one group.
        let change = Change::new("topic.purge_all", &topic.name);
        let describe =
            |change: Change, deleted: &MessageCount| change.with("deleted_messages", deleted.messages);
        Box::pin(self.audited_with(change, describe, |session| async move { session.submit(request).await }))
    }
}
