//! Looks up topics and their partitions. The produce log and the fan-out do this before each commit.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use narad_core::{
    Error, Result,
    format::Record,
    identity::{Incarnation, PartitionId},
    log::Log,
    store::TopicSpec,
};
use tokio::sync::futures::OwnedNotified;

use crate::ThreadLender;

/// The maximum number of lookups per use of a log. On a busy machine, an idle log can be closed between lookup and use.
const LOOKUPS: usize = 8;

/// Finds topics and opens their partitions.
#[async_trait]
pub trait Partitions: Send + Sync + 'static {
    /// Returns the incarnation `id` of the topic `name`, with its current settings.
    async fn topic(&self, name: &str, id: Incarnation) -> Lookup<Arc<TopicSpec>>;

    /// The log of a partition, open and ready for a commit.
    async fn partition(&self, topic: &str, id: Incarnation, partition: PartitionId) -> Lookup<Log>;

    /// The log of a partition, only to see its offsets. The produce log asks while it opens, so this must wait for
    /// nothing that starts later.
    async fn found_at_open(&self, topic: &str, id: Incarnation, partition: PartitionId) -> Lookup<Log> {
        self.partition(topic, id, partition).await
    }

    /// The log of a partition, if it is open now. Waits for nothing and opens nothing. May be called while a commit of
    /// the partition runs. If this returns `None`, the message goes through the produce log, and its commit can wait
    /// for other logs to open.
    fn open_log(&self, topic: &str, id: Incarnation, partition: PartitionId) -> Option<Log> {
        _ = (topic, id, partition);
        None
    }

    /// Returns the topic's number of partitions, or 0 while it is unknown. Never waits. Used only to choose a
    /// substitute for a failing partition.
    fn count(&self, topic: &str, id: Incarnation) -> u32;

    /// Returns false if the partition is in another store. It is no substitute then. Never waits.
    fn is_here(&self, topic: &str, id: Incarnation, partition: PartitionId) -> bool {
        _ = (topic, id, partition);
        true
    }

    /// Returns how much longer a busy lane of the topic may gather messages, because no reader waits for them.
    /// [`ProduceLog::clear_of`](crate::ProduceLog::clear_of) ends that time. Never waits. It applies only to partitions
    /// for which [`open_log`](Self::open_log) returns a log.
    fn leisure(&self, topic: &str, id: Incarnation) -> Duration {
        _ = (topic, id);
        Duration::ZERO
    }

    /// If all readers of the topic are busy with earlier messages, returns a future that ends when one needs more. Lanes
    /// may defer their commits until then. Never waits.
    fn busy_until(&self, topic: &str, id: Incarnation) -> Option<OwnedNotified> {
        _ = (topic, id);
        None
    }

    /// Returns the lender of serving threads, or `None` if only workers may commit.
    fn thread_lender(&self) -> Option<&Arc<ThreadLender>> {
        None
    }

    /// Returns true if a consumer may be waiting for the topic. Never waits.
    fn is_read(&self, topic: &str, id: Incarnation) -> bool {
        _ = (topic, id);
        true
    }

    /// Returns true if later messages of the topic replace earlier ones. No power loss then repeats a pinned message
    /// behind a later one without repeating that too. Never waits.
    fn is_compacted(&self, topic: &str, id: Incarnation) -> bool {
        _ = (topic, id);
        false
    }

    /// Returns the partition of `key` among `partitions`, for a copy to a topic that was just looked up. Never waits.
    fn of_key(&self, topic: &TopicSpec, key: &[u8], partitions: u32) -> PartitionId {
        _ = topic;
        crate::partitioner::of_key(key, partitions)
    }

    /// Commits copies of `records` to a partition that is in another store.
    async fn copy_elsewhere(
        &self,
        topic: &TopicSpec,
        partition: PartitionId,
        records: &[&Record],
    ) -> Lookup<()> {
        _ = records;
        let reason = format!("{partition} of topic {} is in another store", topic.name);
        Lookup::Unavailable(Error::InvalidArgument { name: "partition", reason })
    }
}

/// The result of a lookup.
#[derive(Debug, Clone)]
pub enum Lookup<T> {
    /// The topic or partition was found.
    Here(T),
    /// The topic was deleted, or another one has its name. This is final: messages for it are dropped. So the metastore
    /// must have confirmed it.
    Gone,
    /// It cannot be reached now. Messages wait, and the lookup is repeated in a second.
    Unavailable(Error),
}

/// Runs `work` on the log of a partition, with the retries of [`with_open_log`].
pub async fn on_log<T, W: Future<Output = Result<T>>>(
    partitions: &dyn Partitions,
    topic: &str,
    id: Incarnation,
    partition: PartitionId,
    work: impl Fn(Log) -> W,
) -> Lookup<T> {
    let find = |_| async {
        match partitions.partition(topic, id, partition).await {
            Lookup::Here(log) => Ok(log),
            Lookup::Gone => Err(Lookup::Gone),
            Lookup::Unavailable(error) => Err(Lookup::Unavailable(error)),
        }
    };
    match with_open_log(find, work).await {
        Ok(done) => done.map_or_else(Lookup::Unavailable, Lookup::Here),
        Err(not_found) => not_found,
    }
}

/// Runs `work` on the log that `find` returns. If the log was closed for being idle before `work` used it, repeats
/// both. `find` is told whether it is such a retry.
///
/// # Errors
/// The outer error is that of `find`, the inner one that of `work`. They are apart because a log that cannot be opened
/// says nothing about its records.
pub async fn with_open_log<T, E, F, W>(
    find: impl Fn(bool) -> F,
    work: impl Fn(Log) -> W,
) -> std::result::Result<Result<T>, E>
where
    F: Future<Output = std::result::Result<Log, E>>,
    W: Future<Output = Result<T>>,
{
    for lookup in 0..LOOKUPS {
        let log = find(lookup > 0).await?;
        match work(log).await {
            Err(Error::Closed) => {}
            done => return Ok(done),
        }
    }
    Ok(Err(Error::Closed))
}
