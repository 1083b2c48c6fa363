//! The metrics of named consumer groups. A group has one series of each metric, whatever the number of partitions.

use std::{sync::Arc, time::Duration};

use narad_core::metrics::series::{Families, Labels};

use crate::{
    metric_names,
    shard::{catalog::TopicEntry, groups::KnownGroup, partition_gauges::PartitionGauges},
};

/// How many groups of a topic have series of their own. These are the oldest, so that a series keeps its meaning.
const NAMED_GROUPS: usize = 100;
/// The label that the other groups share. No group can have this name.
const OTHERS: &str = "*";

/// The state of a group in one partition, or in several.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GroupGauges {
    /// `None` stands for unknown, here and in the next two fields.
    pub(crate) lag: Option<u64>,
    pub(crate) oldest_age: Option<Duration>,
    pub(crate) lost: Option<u64>,
    pub(crate) in_flight: usize,
    pub(crate) waiting: usize,
    pub(crate) skipped: u64,
}

impl GroupGauges {
    pub(crate) const UNKNOWN: Self =
        Self { lag: None, oldest_age: None, lost: None, in_flight: 0, waiting: 0, skipped: 0 };

    /// Adds up the counts, and keeps the greater age. `lags` combines the lags.
    pub(crate) fn and(self, other: Self, lags: fn(u64, u64) -> u64) -> Self {
        Self {
            lag: self.lag.zip(other.lag).map(|(one, other)| lags(one, other)),
            // A partition without an answer must not hide that another one is far behind.
            oldest_age: match (self.oldest_age, other.oldest_age) {
                (Some(one), Some(other)) => Some(one.max(other)),
                (one, other) => one.or(other).filter(|age| !age.is_zero()),
            },
            lost: self.lost.zip(other.lost).map(|(one, other)| one.saturating_add(other)),
            in_flight: self.in_flight.saturating_add(other.in_flight),
            waiting: self.waiting.saturating_add(other.waiting),
            skipped: self.skipped.saturating_add(other.skipped),
        }
    }

    fn add_to(self, out: &mut Families, topic: &str, group: &str) {
        let labels = Labels::new([("topic", topic), ("group", group)]);
        out.add_known(metric_names::GROUP_LAG, &labels, self.lag);
        out.add_known(metric_names::GROUP_OLDEST_AGE, &labels, self.oldest_age);
        out.add_known(metric_names::GROUP_DROPPED, &labels, self.lost);
        out.add(metric_names::GROUP_INFLIGHT, &labels, self.in_flight);
        out.add(metric_names::GROUP_WAITING, &labels, self.waiting);
        out.add(metric_names::GROUP_CORRUPT_SKIPPED, &labels, self.skipped);
    }
}

/// Adds the series of a topic's groups. `partitions` holds those of its partitions that could be looked at.
pub(crate) fn add(
    entry: &TopicEntry,
    mut groups: Vec<Arc<KnownGroup>>,
    partitions: &[PartitionGauges],
    out: &mut Families,
) {
    groups.sort_unstable_by_key(|group| group.queue().id);
    let total = |group: &KnownGroup| {
        let of = |index: usize| partitions.get(index)?.groups.get(&group.queue().id).copied();
        let all = (0..entry.counters.len()).map(|index| of(index).unwrap_or(GroupGauges::UNKNOWN));
        all.reduce(|sum, one| sum.and(one, u64::saturating_add)).unwrap_or(GroupGauges::UNKNOWN)
    };
    for group in groups.iter().take(NAMED_GROUPS) {
        total(group).add_to(out, &entry.topic.name, &group.queue().name);
    }
    let others = groups.iter().skip(NAMED_GROUPS).map(|group| total(group));
    if let Some(others) = others.reduce(|worst, one| worst.and(one, u64::max)) {
        others.add_to(out, &entry.topic.name, OTHERS);
    }
}
