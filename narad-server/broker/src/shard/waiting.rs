//! Bounds how many messages wait in a partition, for their time or for an earlier one of their key.

use std::{collections::BTreeMap, sync::Arc};

use narad_core::identity::PartitionId;
use narad_produce_log::Staged;
use narad_queue::headers::{DELIVER_AT, own};
use narad_security::quotas::Exceeded;

use crate::{Broker, BrokerError, shard::catalog::TopicEntry};

/// The default limit.
pub(crate) const MAX_WAITING: u64 = 10_000_000;
/// A message counts as due early by at most its delay divided by this. That keeps the number of times small.
const PRECISION: i64 = 64;

/// Counts the delayed messages that this process has accepted for a partition. It needs no consumer to find them.
#[derive(Debug, Default)]
pub(crate) struct Delayed {
    /// How many are due at each time, in Unix milliseconds.
    by_time: BTreeMap<i64, u64>,
    count: u64,
}

impl Delayed {
    fn add(&mut self, due_ms: i64, now_ms: i64) {
        let step = 1 << (due_ms.saturating_sub(now_ms) / PRECISION).max(1).ilog2();
        *self.by_time.entry(due_ms - due_ms % step).or_default() += 1;
        self.count += 1;
    }

    fn count(&mut self, now_ms: i64) -> u64 {
        while let Some(due) = self.by_time.first_entry().filter(|first| *first.key() <= now_ms) {
            self.count -= due.remove();
        }
        self.count
    }
}

fn due_ms(message: &Staged) -> Option<i64> {
    if message.headers.is_empty() {
        return None;
    }
    str::from_utf8(own(&message.headers, DELIVER_AT)?).ok()?.parse().ok()
}

/// Returns the partition and the time of each delayed message.
pub(crate) fn delays(staged: &[Staged]) -> Vec<(PartitionId, i64)> {
    staged.iter().filter_map(|message| Some((message.partition, due_ms(message)?))).collect()
}

impl Broker {
    /// Refuses messages that may have to wait in a partition where too many wait already.
    ///
    /// # Errors
    /// `Quota`.
    pub(crate) fn refuse_more_waiting(
        &self,
        entry: &TopicEntry,
        staged: &[Staged],
    ) -> Result<(), BrokerError> {
        let (most, mut checked) = (self.0.max_waiting, None);
        for message in staged {
            let may_wait =
                entry.topic.settings.ordered && !message.key.is_empty() || due_ms(message).is_some();
            let partition = message.partition;
            if !may_wait || checked.replace(partition) == Some(partition) {
                continue;
            }
            let now_ms = self.0.runtime.clock().unix_ms();
            let accepted =
                entry.counters(partition).map_or(0, |counters| counters.delayed.lock().count(now_ms));
            if accepted.max(self.0.queues.parked(entry.topic.id, partition) as u64) >= most {
                let topic = Arc::clone(&entry.topic.name);
                let exceeded = Exceeded::Waiting { topic, partition: partition.0, most };
                entry.life.reject(exceeded.reason(), staged.len() as u64);
                return Err(exceeded.into());
            }
        }
        Ok(())
    }

    /// Counts the [`delays`] of messages that were accepted.
    pub(crate) fn count_delays(&self, entry: &TopicEntry, delays: Vec<(PartitionId, i64)>) {
        for (partition, due_ms) in delays {
            if let Some(counters) = entry.counters(partition) {
                counters.delayed.lock().add(due_ms, self.0.runtime.clock().unix_ms());
            }
        }
    }

    /// Describes each partition that gives out nothing new because too many of its messages have failed.
    pub(crate) fn crowded_partitions(&self) -> impl Iterator<Item = String> {
        let reason = "more than a million messages wait for a retry or for the dead-letter topic, and their consumers get \
                      no new ones";
        self.0
            .queues
            .crowded()
            .into_iter()
            .map(move |(topic, partition)| format!("{topic}/{partition}: {reason}"))
    }
}
