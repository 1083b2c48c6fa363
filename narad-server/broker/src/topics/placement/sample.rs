//! Finds the placement of a topic from its oldest and newest messages.
//!
//! A topic stores none until that matters: it may come from an earlier release, or get its policy late.

use std::time::Duration;

use futures_util::future::join_all;
use narad_core::{
    format::{Offset, Record},
    identity::PartitionId,
};
use narad_meta::Topic;
use narad_queue::headers::{GROUP, PREFIX};
use tokio::time::timeout;

use super::{KeyHash, Placement};
use crate::{
    BrokerError,
    shard::{Hosted, PartitionReport, ReadRun},
    topics::Topics,
};

/// How many partitions are read.
const PARTITIONS: usize = 16;
/// How many records, and at most how many bytes, are read at each end of a partition.
const RECORDS: u16 = 1000;
const BYTES: usize = 512 << 10;
/// How long the reads of a partition may take.
const PATIENCE: Duration = Duration::from_secs(5);

/// A key that a topic has.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) key: Vec<u8>,
    pub(super) partition: PartitionId,
    /// True if it came in a batch of records. Otherwise the broker has most likely placed it.
    pub(super) is_record: bool,
}

impl Found {
    /// Returns `None` for a record that says nothing about where its key belongs.
    fn of(record: &Record, partition: PartitionId) -> Option<Self> {
        // Only records have a create time. A dead letter keeps it, and has headers of the broker.
        let is_copy = record
            .headers
            .iter()
            .any(|(name, _)| name.strip_prefix(PREFIX).is_some_and(|rest| rest.starts_with("dead-")));
        let is_record = record.created_at_ms.is_some() && !is_copy;
        // An erase writes to each partition, and redrives of earlier releases have moved keys.
        let may_stray = (record.null_payload && !is_record) || record.headers.get(GROUP).is_some();
        (!record.key.is_empty() && !may_stray).then(|| Self {
            key: record.key.to_vec(),
            partition,
            is_record,
        })
    }
}

impl Placement {
    /// Returns the placement of a topic that has these keys.
    pub(super) fn explaining(topic: &Topic, found: &[Found]) -> Self {
        let fits =
            |hash: KeyHash, one: &Found| hash.partition(&one.key, topic.settings.partitions) == one.partition;
        let has_messages = found.iter().any(|one| !one.is_record);
        let mut hashes = Vec::from(KeyHash::OF_RECORDS);
        hashes.retain(|&hash| found.iter().all(|one| fits(hash, one)));
        // Consumers get past the strays of an ordered topic, so it only has to take no more.
        let counts = |one: &&Found| !(topic.settings.ordered && one.is_record);
        let placement = if found.is_empty() {
            Self::Unused
        } else if has_messages && found.iter().filter(counts).all(|one| fits(KeyHash::Narad, one)) {
            Self::own()
        } else if !hashes.is_empty() {
            Self::Hashed { hashes, fixed: false }
        } else if has_messages {
            Self::Scattered(KeyHash::Narad)
        } else {
            Self::Chosen
        };
        if topic.parent.is_some() { placement.with_copies() } else { placement }
    }
}

impl Topics {
    /// Returns keys that the topic has. A partition that cannot be read is left out.
    ///
    /// # Errors
    /// `Away` if no key was found, and such a partition may have records.
    pub(super) async fn sample_keys(&self, hosted: &Hosted) -> Result<Vec<Found>, BrokerError> {
        self.shards.arrived(hosted).await;
        let reports = self.shards.stats(hosted, None, None).await?;
        let mut is_whole = reports.iter().all(|report| report.stats.is_some());
        let mut reads = Vec::new();
        for report in &reports {
            let has_messages = report.stats.as_ref().is_some_and(|stats| stats.next != Some(stats.oldest));
            if has_messages && reads.len() < PARTITIONS {
                reads.push(timeout(PATIENCE, self.read_both_ends(hosted, report)));
            }
        }
        let mut found = Vec::new();
        for read in join_all(reads).await {
            match read {
                Ok(Ok(keys)) => found.extend(keys),
                _ => is_whole = false,
            }
        }
        // Each topic that has had a batch of records has a record version.
        if found.is_empty() && !is_whole && hosted.topic.record_version > 0 {
            let topic = &hosted.topic.name;
            return Err(BrokerError::Away(format!(
                "a partition of topic {topic} cannot be read, so the broker cannot find out where its keys lie"
            )));
        }
        Ok(found)
    }

    async fn read_both_ends(
        &self,
        hosted: &Hosted,
        report: &PartitionReport,
    ) -> Result<Vec<Found>, BrokerError> {
        let partition = report.partition;
        let newest = Offset::new(report.end().get().saturating_sub(RECORDS.into())).unwrap_or_default();
        let mut found = Vec::new();
        let mut next = report.oldest();
        for start in [next, newest] {
            let from = start.max(next);
            let read =
                ReadRun { partition, from, max: RECORDS.into(), max_bytes: BYTES, wait: Duration::ZERO };
            let run = self.shards.read_run(hosted, read).await?;
            found.extend(run.records.iter().filter_map(|record| Found::of(record, partition)));
            next = run.next;
        }
        Ok(found)
    }
}
