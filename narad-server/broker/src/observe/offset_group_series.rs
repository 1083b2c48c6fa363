//! The metrics of offset groups. The coordinator of a group reports it, for all partitions.

use narad_core::internal::metrics::series::{Families, Labels};

use super::{group_series::NAMED_GROUPS, metric_names};
use crate::routing::calls::offset_groups::OffsetGroup;

/// The label that the groups beyond the first ones share. No group can have this name.
const OTHERS: &str = "*:*";

/// Adds the series of a topic's offset groups, which are sorted by name.
pub(super) fn add<'a>(topic: &str, mut groups: impl Iterator<Item = &'a OffsetGroup>, out: &mut Families) {
    let mut add = |group: &str, lag: Option<u64>, members: usize| {
        let labels = Labels::new([("topic", topic), ("group", group)]);
        out.add_known(metric_names::GROUP_LAG, &labels, lag);
        out.add(metric_names::GROUP_MEMBERS, &labels, members);
    };
    for group in groups.by_ref().take(NAMED_GROUPS) {
        add(&group.name, group.lag(), group.members.len());
    }
    let others: Vec<_> = groups.collect();
    if !others.is_empty() {
        let longest_lag = others.iter().filter_map(|group| group.lag()).max();
        add(OTHERS, longest_lag, others.iter().map(|group| group.members.len()).sum());
    }
}
