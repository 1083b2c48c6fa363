//! Reports the state of partitions and of the whole broker. Opens a log only if its files do not say where it ends.

use std::{sync::Arc, time::Duration};

use narad_core::{
    Error,
    format::Offset,
    identity::PartitionId,
    store::{PartitionStats, StoreCounts, TopicSpec},
};
use narad_meta::Topic;
use narad_queue::fanout::LinkStats;

use crate::{Broker, BrokerError, messages::produce::check_partition, shard::groups::KnownGroup};

/// How long a scrape waits for the disk.
const PATIENCE: Duration = Duration::from_secs(1);

/// The state of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PartitionStatus {
    /// It works.
    Ok,
    /// It serves reads. It takes writes again after it was reopened.
    Poisoned,
    /// Its state could not be read.
    Unavailable,
}

/// What a partition holds.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct PartitionReport {
    /// The partition.
    pub partition: PartitionId,
    /// What it holds; `None` if that could not be read.
    pub stats: Option<PartitionStats>,
    /// The highest offset up to which everything is acked; `None` if nothing is acked or it is not known.
    pub frontier: Option<Offset>,
    /// The state of the partition.
    pub status: PartitionStatus,
    /// Why the partition is not served, and what to do about it, if that is known.
    pub reason: Option<String>,
}

impl PartitionReport {
    /// Returns the end of the partition. Falls back to the next offset if the files of a closed partition do not state
    /// the high watermark.
    pub fn end(&self) -> Offset {
        let stats = self.stats.as_ref();
        stats.and_then(|stats| stats.high_watermark.or(stats.next)).unwrap_or_else(|| self.oldest())
    }

    /// Returns the oldest offset that is kept.
    pub fn oldest(&self) -> Offset {
        self.stats.as_ref().map_or(Offset::ZERO, |stats| stats.oldest)
    }

    /// Returns the oldest offset that is not acked.
    pub fn unacked(&self) -> Offset {
        // A position is clamped to the log's bounds only when it is used, and this one was only read.
        let unacked = self.frontier.map_or(Offset::ZERO, |frontier| frontier.saturating_add(1));
        unacked.clamp(self.oldest(), self.end().max(self.oldest()))
    }

    /// Returns how many messages there are from the oldest that is not acked to the end. This is meaningless without
    /// [`stats`](Self::stats): the lag is unknown then, not 0.
    pub fn lag(&self) -> u64 {
        self.end().since(self.unacked())
    }
}

/// Broker-wide values for the metrics.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Gauges {
    /// Messages acknowledged and not yet in their partitions.
    pub backlog: u64,
    /// True while the produce log takes no messages.
    pub produce_log_failed: bool,
    /// The free bytes of the data directory's file system; `None` if it does not answer.
    pub available_bytes: Option<u64>,
    /// The state of every link between topics; empty if the disk does not answer.
    pub links: Vec<LinkStats>,
    /// What the store has done since the start.
    pub store: StoreCounts,
    /// Failures, by component and kind.
    pub errors: Vec<((&'static str, &'static str), u64)>,
}

/// A topic, its schema, and what its partitions hold.
#[derive(Debug, Clone)]
pub struct Description {
    /// The topic.
    pub topic: Topic,
    /// The current schema as the client sent it; `None` if the topic has none.
    pub schema: Option<Arc<str>>,
    /// The requested partitions.
    pub partitions: Vec<PartitionReport>,
}

impl Broker {
    pub(crate) async fn describe_unchecked(
        &self,
        topic: &Topic,
        only: Option<PartitionId>,
        group: Option<&str>,
    ) -> Result<Description, BrokerError> {
        let group = group.map(|group| self.existing_group(topic, group)).transpose()?;
        let (topic, partitions) = self.look_at(topic, only, group.as_deref()).await?;
        let schema = self.current_schema_unchecked(&topic).await?;
        Ok(Description { topic, schema, partitions })
    }

    /// Reports the partitions of a topic with the positions of `group`, or of the default group.
    pub(crate) async fn look_at(
        &self,
        topic: &Topic,
        only: Option<PartitionId>,
        group: Option<&KnownGroup>,
    ) -> Result<(Topic, Vec<PartitionReport>), BrokerError> {
        let entry = self.0.catalog.same(topic).await?;
        let count = entry.topic.settings.partitions;
        let wanted = match only {
            Some(partition) => vec![check_partition(partition, count)?],
            None => (0..count).map(PartitionId).collect(),
        };
        let spec = match entry.spec() {
            Ok(spec) => spec,
            Err(error) => {
                let reason = Some(error.to_string());
                let report = |partition| PartitionReport { reason: reason.clone(), ..unavailable(partition) };
                return Ok((entry.topic.clone(), wanted.into_iter().map(report).collect()));
            }
        };
        let (store, spec) = (self.0.store.clone(), Arc::clone(spec));
        let look = move || wanted.into_iter().map(|partition| report(&store, &spec, partition)).collect();
        let mut reports: Vec<PartitionReport> = self.0.runtime.run_blocking(&topic.name, look).await;
        if let Some(group) = group {
            self.load_positions(&entry).await?;
            for report in &mut reports {
                report.frontier = self.0.queues.frontier(topic.id, group.queue(), report.partition).flatten();
            }
        }
        Ok((entry.topic.clone(), reports))
    }

    /// Returns numbers for the metrics. Answers within seconds, even if the disk hangs.
    pub async fn gauges(&self) -> Gauges {
        Gauges {
            backlog: self.0.produce_logs.backlog(),
            produce_log_failed: self.0.produce_logs.failure().is_some(),
            available_bytes: self.available_bytes().await,
            links: tokio::time::timeout(PATIENCE, self.0.fanout.stats()).await.unwrap_or_default(),
            store: self.0.store.counts(),
            errors: self.0.runtime.metrics().errors(),
        }
    }

    async fn available_bytes(&self) -> Option<u64> {
        let (disk, dir) = (Arc::clone(self.0.runtime.disk()), self.0.store.meta_dir());
        let look = self.0.runtime.run_blocking("broker/metrics", move || disk.available_bytes(&dir));
        tokio::time::timeout(PATIENCE, look).await.ok()?.ok()
    }
}

fn report(store: &narad_core::store::Store, spec: &TopicSpec, partition: PartitionId) -> PartitionReport {
    let looked = store.stats(spec, partition).and_then(|mut stats| {
        if stats.high_watermark.is_none() {
            // Without its end, the partition would look empty.
            stats = store.log(spec, partition)?.stats().into();
        }
        let frontier = store.stated_frontier(spec, partition)?;
        Ok((stats, frontier))
    });
    match looked {
        Ok((stats, frontier)) => {
            let status =
                if stats.poisoned.is_some() { PartitionStatus::Poisoned } else { PartitionStatus::Ok };
            PartitionReport { partition, stats: Some(stats), frontier, status, reason: None }
        }
        Err(Error::Missing { .. }) => {
            let reason = BrokerError::Missing(Arc::clone(&spec.name)).to_string();
            PartitionReport { reason: Some(reason), ..unavailable(partition) }
        }
        Err(error) => {
            tracing::warn!(topic = %spec.name, %partition, %error, "the partition could not be looked at");
            unavailable(partition)
        }
    }
}

fn unavailable(partition: PartitionId) -> PartitionReport {
    let status = PartitionStatus::Unavailable;
    PartitionReport { partition, stats: None, frontier: None, status, reason: None }
}
