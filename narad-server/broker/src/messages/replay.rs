//! Reads messages by offset and by time, without leases.

use std::time::Duration;

use narad_core::{
    Error,
    format::{Offset, Record},
    identity::PartitionId,
    log::{Log, OffsetAt},
    store::TopicSpec,
};
use narad_produce_log::partitions::with_open_log;
use tokio::time::{Instant, sleep_until};

use crate::{
    Broker, BrokerError,
    messages::{headers::hide_own, produce::check_partition},
};

/// What a replay found at an offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Replayed {
    /// The record.
    Record(Record),
    /// Nothing was committed there yet.
    PastTheEnd,
}

/// A request for consecutive messages of a partition, without leases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadRun {
    /// The partition.
    pub partition: PartitionId,
    /// The first offset to read.
    pub from: Offset,
    /// Most messages to return, at least 1.
    pub max: usize,
    /// Most bytes of keys and payloads to return. A larger message is returned alone.
    pub max_bytes: usize,
    /// How long to wait for the first message. Zero returns only what is available now.
    pub wait: Duration,
}

/// Consecutive messages of a partition, without those that were deleted or cannot be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Run {
    /// The messages, by offset. Empty only at the end of the partition.
    pub records: Vec<Record>,
    /// Where the next read begins.
    pub next: Offset,
}

impl Broker {
    /// Reads one record without leasing it.
    ///
    /// # Errors
    /// `Expired` if retention deleted it, `Unreadable` if it is damaged or its codec is unknown.
    pub(crate) async fn replay_unchecked(
        &self,
        topic: &str,
        partition: PartitionId,
        offset: Offset,
    ) -> Result<Replayed, BrokerError> {
        let entry = self.0.catalog.topic(topic).await?;
        check_partition(partition, entry.topic.settings.partitions)?;
        match self.with_log(entry.spec()?, partition, |log| log.read_async(offset)).await {
            Ok(mut record) => {
                hide_own(&mut record);
                Ok(Replayed::Record(record))
            }
            Err(Error::NotYet { .. }) => Ok(Replayed::PastTheEnd),
            Err(Error::Expired { offset, oldest }) => Err(BrokerError::Expired { offset, oldest }),
            Err(source @ (Error::Corrupt { .. } | Error::UnknownCodec { .. })) => {
                tracing::warn!(%topic, %partition, error = %source, "a record that was asked for cannot be read");
                Err(BrokerError::Unreadable { offset, source })
            }
            Err(error) => Err(self.failed(&entry, error).await),
        }
    }

    /// Reads consecutive records without leasing them. Waits for the first one as long as `request` says, but not once
    /// consumes are stopped.
    ///
    /// # Errors
    /// `Invalid` for a partition that the topic does not have; `NoTopic`, including when the topic was deleted during
    /// the wait; `Unserved`.
    pub(crate) async fn read_run(&self, topic: &str, request: ReadRun) -> Result<Run, BrokerError> {
        let entry = self.0.catalog.topic(topic).await?;
        let ReadRun { partition, mut from, max, max_bytes, wait } = request;
        check_partition(partition, entry.topic.settings.partitions)?;
        let now = Instant::now();
        let until = now.checked_add(wait).unwrap_or(now);
        loop {
            let read = move |log: &Log| {
                // Subscribe before looking for records, so that none is missed between looking and waiting.
                let (news, batch) = (log.subscribe(), log.read_batch_async(from, max, max_bytes));
                async move { batch.await.map(|batch| (batch, news)) }
            };
            let (batch, news) = match self.with_log(entry.spec()?, partition, read).await {
                Ok(read) => read,
                Err(Error::Expired { oldest, .. }) => {
                    from = oldest;
                    continue;
                }
                Err(error) => return Err(self.failed(&entry, error).await),
            };
            let mut run = Run { records: batch.records, next: batch.next };
            run.records.iter_mut().for_each(hide_own);
            let is_at_end = run.next == from;
            if !run.records.is_empty() || (is_at_end && Instant::now() >= until) {
                return Ok(run);
            }
            from = run.next;
            if is_at_end {
                tokio::select! {
                    () = news.changed() => {}
                    () = sleep_until(until) => return Ok(run),
                    () = self.0.queues.closed() => return Ok(run),
                }
            }
        }
    }

    /// Finds the first message of a partition that was committed at or after `unix_ms`.
    ///
    /// # Errors
    /// `Invalid` for a partition that the topic does not have; `NoTopic`; `Unserved`.
    pub(crate) async fn offset_at(
        &self,
        topic: &str,
        partition: PartitionId,
        unix_ms: i64,
    ) -> Result<OffsetAt, BrokerError> {
        let entry = self.0.catalog.topic(topic).await?;
        check_partition(partition, entry.topic.settings.partitions)?;
        match self.with_log(entry.spec()?, partition, |log| log.offset_at_async(unix_ms)).await {
            Ok(found) => Ok(found),
            Err(error) => Err(self.failed(&entry, error).await),
        }
    }

    /// Opens the log of a partition and reads from it.
    async fn with_log<T, F: Future<Output = Result<T, Error>>>(
        &self,
        spec: &TopicSpec,
        partition: PartitionId,
        read: impl Fn(&Log) -> F,
    ) -> Result<T, Error> {
        with_open_log(|_| self.0.store.log_async(spec, partition), move |log| read(&log)).await?
    }
}
