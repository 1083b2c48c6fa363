//! The metrics of named consumer groups. A group has one series of each metric, whatever the number of partitions.

use std::ops::Add;

use narad_core::internal::metrics::series::{Families, Labels};
use narad_meta::Group;

use super::metric_names;
use crate::{
    shard::{GroupGauges, PartitionGauges},
    topics::TopicEntry,
};

/// How many groups of a topic have series of their own. These are the oldest, so that a series keeps its meaning.
pub(super) const NAMED_GROUPS: usize = 100;
/// The label that the other groups share. No group can have this name.
const OTHERS: &str = "*";

impl GroupGauges {
    fn add_to(self, out: &mut Families, topic: &str, group: &str) {
        let labels = Labels::new([("topic", topic), ("group", group)]);
        out.add_known(metric_names::GROUP_LAG, &labels, self.lag.map(|lag| lag.messages));
        out.add_known(metric_names::GROUP_OLDEST_AGE, &labels, self.oldest_age);
        out.add_known(metric_names::GROUP_DROPPED, &labels, self.lost);
        out.add(metric_names::GROUP_INFLIGHT, &labels, self.in_flight);
        out.add(metric_names::GROUP_WAITING, &labels, self.waiting);
        out.add(metric_names::GROUP_CORRUPT_SKIPPED, &labels, self.skipped);
    }
}

/// Adds the series of a topic's groups. This process serves `count` of its partitions, and `partitions` holds those that
/// could be looked at.
pub(super) fn add(
    entry: &TopicEntry,
    mut groups: Vec<Group>,
    partitions: &[PartitionGauges],
    count: usize,
    out: &mut Families,
) {
    groups.sort_unstable_by_key(|group| group.id);
    let total = |group: &Group| {
        let of = |index: usize| partitions.get(index)?.groups.get(&group.id).copied();
        let all = (0..count).map(|index| of(index).unwrap_or(GroupGauges::UNKNOWN));
        all.reduce(|sum, one| sum.and(one, Add::add)).unwrap_or(GroupGauges::UNKNOWN)
    };
    for group in groups.iter().take(NAMED_GROUPS) {
        total(group).add_to(out, &entry.topic.name, &group.name);
    }
    let others = groups.iter().skip(NAMED_GROUPS).map(total);
    if let Some(others) = others.reduce(|worst, one| worst.and(one, Ord::max)) {
        others.add_to(out, &entry.topic.name, OTHERS);
    }
}
