//! Decides whether a lane defers its commit while the consumers of its topic are busy.
//!
//! With keys, each of many partitions gets a few messages at a time, and their fsyncs take most of the processor. A
//! consumer that works on earlier messages gains nothing from them. A later commit has more messages for the same cost.

use std::time::Duration;

use crate::ProduceLogOptions;

/// How long the front of a line waits for the commits that lead it. So a slow disk still gets the topic's whole share.
pub(crate) const HEAD_START: Duration = Duration::from_millis(10);

/// Returns how many lanes at the front of a line commit first. Their messages often keep the consumers busy.
pub(crate) fn leads(slots: usize) -> usize {
    (slots / 4).max(1)
}

/// Returns how many commits the lanes of one topic may run at one time. A topic whose partitions are slow leaves a slot
/// to the others.
pub(crate) fn topic_share(slots: usize) -> usize {
    slots.saturating_sub(1).max(1)
}

/// Returns how long a lane may defer its commit, when `due` other lanes of its topic defer or run theirs.
///
/// A lane that finds a free place in the topic's share never defers. So few partitions, or few messages, are not delayed.
pub(crate) fn deferral(due: usize, options: &ProduceLogOptions) -> Duration {
    if due < topic_share(options.parallel_commits) { Duration::ZERO } else { options.defer_for }
}
