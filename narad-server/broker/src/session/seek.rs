//! The session's calls to move a consumer group and to purge a topic. Dry runs leave no record in the audit log.

use futures_util::future::BoxFuture;
use narad_meta::Topic;
use narad_queue::internal::Sought;
use narad_security::audit::Change;

use super::{Session, requests::Request};
use crate::{
    BrokerError,
    routing::TopicRef,
    shard::{Seek, SeekTo},
};

/// Moves a group of `topic`, and returns what that does in each partition. The group's leases there end, and the messages
/// from the new position on count as never delivered. When this returns, the position survives a power loss and a takeover.
///
/// # Errors
/// `NoTopic`, `NoGroup`; `Forbidden` without a grant to consume; `Invalid` for a partition or an offset that the topic does
/// not have; a partition is away. After `InDoubt` or a failure of the disk,
/// some partitions may be moved.
pub fn seek<'a>(
    session: &'a Session,
    topic: &'a str,
    seek: Seek,
) -> BoxFuture<'a, Result<Vec<Sought>, BrokerError>> {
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
        return Box::pin(session.submit(request));
    }
    let describe = |change: Change, sought: &Vec<Sought>| {
        let sum = |of: fn(&Sought) -> u64| sought.iter().map(of).fold(0, u64::saturating_add);
        change
            .with("skipped_messages", sum(|one| one.skipped))
            .with("repeated_messages", sum(|one| one.repeated))
    };
    Box::pin(session.audited_with(change, describe, |session| async move { session.submit(request).await }))
}

/// Deletes all messages that `topic` has accepted, for all groups and children. Returns how many offsets they had. When
/// this returns, the purge survives a power loss and a takeover.
///
/// # Errors
/// As [`Session::trim`]. After `InDoubt` or a failure of the disk, some partitions may be purged.
pub fn purge_topic<'a>(
    session: &'a Session,
    topic: &Topic,
    is_dry_run: bool,
) -> BoxFuture<'a, Result<u64, BrokerError>> {
    let request = Request::PurgeTopic { topic: TopicRef::of(topic), is_dry_run };
    if is_dry_run {
        return Box::pin(session.submit(request));
    }
    // `topic.purge` is the record of a purge for one group.
    let change = Change::new("topic.purge_all", &topic.name);
    let describe = |change: Change, deleted: &u64| change.with("deleted_messages", deleted);
    Box::pin(session.audited_with(change, describe, |session| async move { session.submit(request).await }))
}
