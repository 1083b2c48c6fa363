//! Wakes a task when logs have new records. The queues and the fan-out each have such a task.

use std::{collections::BTreeSet, iter};

use foldhash::HashSet;
use narad_core::{
    identity::{Incarnation, LogIdentity, PartitionId},
    plugin::{WakeNotifier, WakeReason},
};
use parking_lot::{Mutex, RwLock};
use smallvec::SmallVec;
use tokio::sync::Notify;

/// A partition that may have new records. `None` stands for all partitions of the topic.
pub(crate) type Ready = (Incarnation, Option<PartitionId>);

/// Collects the events that wake the task. The logs hold it as their notifier, so it must not refer to them.
#[derive(Debug, Default)]
pub struct Signals {
    /// The topics that have a queue, or children. Commits to other topics are ignored.
    watched: RwLock<HashSet<Incarnation>>,
    ready: Mutex<BTreeSet<Ready>>,
    wake: Notify,
}

impl Signals {
    /// Lets the commits to a topic wake the task. Call it before the first look at its logs.
    pub(crate) fn watch(&self, id: Incarnation) {
        self.watched.write().insert(id);
    }

    pub(crate) fn unwatch(&self, id: Incarnation) {
        self.watched.write().remove(&id);
    }

    /// Notes that a topic may have records in `partition`, or in any if it is `None`.
    pub(crate) fn ready(&self, id: Incarnation, partition: Option<PartitionId>) {
        self.ready.lock().insert((id, partition));
        self.wake.notify_one();
    }

    /// Waits for the next signal. Returns at once if one came since the last wait.
    pub(crate) async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Wakes the task so that it checks its state.
    pub(crate) fn nudge(&self) {
        self.wake.notify_one();
    }

    /// Returns the partitions that may have records, sorted by topic.
    pub(crate) fn take_ready(&self) -> SmallVec<Ready, 4> {
        let mut ready = self.ready.lock();
        // Unlike `mem::take`, this keeps the set's memory, so the next commit need not allocate.
        iter::from_fn(|| ready.pop_first()).collect()
    }
}

impl WakeNotifier for Signals {
    fn name(&self) -> &str {
        "queue"
    }

    fn wake(&self, log: &LogIdentity, reason: WakeReason) {
        // A closing log has nothing new, and must not be reopened for waiting consumers: its topic may be deleted.
        if let Some(id) = log.incarnation.filter(|_| reason != WakeReason::Closed)
            && self.watched.read().contains(&id)
        {
            self.ready(id, Some(log.partition));
        }
    }

    /// Always prompt: `wake` only inserts into a set and wakes a task.
    fn is_prompt(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn only_commits_to_a_watched_topic_wake_the_task() {
        let (signals, [one, other]) = (Signals::default(), [1, 2].map(Incarnation::new));
        let wakes = |id| {
            signals.wake(&LogIdentity::partition("t", id, PartitionId(0)), WakeReason::Committed);
            signals.woken().now_or_never().is_some()
        };

        signals.watch(one);
        assert_eq!([one, other].map(wakes), [true, false]);
        signals.unwatch(one);
        assert!(!wakes(one));
    }

    #[test]
    fn each_ready_partition_is_taken_once_beside_the_others_of_its_topic() {
        let (signals, [one, other]) = (Signals::default(), [1, 2].map(Incarnation::new));
        let third = Some(PartitionId(3));

        for (topic, partition) in [(one, third), (other, third), (one, None), (one, third)] {
            signals.ready(topic, partition);
        }

        assert_eq!(*signals.take_ready(), [(one, None), (one, third), (other, third)]);
        assert!(signals.take_ready().is_empty());
    }
}
