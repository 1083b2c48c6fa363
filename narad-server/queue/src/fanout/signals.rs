//! Wakes the fan-out's task: on commits to parents' logs, and at set times.

use std::{
    collections::{BTreeSet, HashSet},
    time::Duration,
};

use narad_core::{
    identity::{Incarnation, LogIdentity, PartitionId},
    plugin::{WakeNotifier, WakeReason},
};
use parking_lot::{Mutex, RwLock};
use tokio::{sync::Notify, time::Instant};

/// How often to check the runtime's clock while a delayed message waits. It need not be the clock of the timers.
const LOOK_AT_CLOCK: Duration = Duration::from_secs(1);

/// Identifies a cursor: the link's epoch and the parent's partition.
pub(super) type Key = (u64, PartitionId);

/// Collects the events that wake the fan-out. The logs hold it as their notifier, so it must not refer to them.
#[derive(Debug, Default)]
pub struct Signals {
    /// The topics that have children. Commits to other topics are ignored.
    parents: RwLock<HashSet<Incarnation>>,
    waiting: Mutex<Waiting>,
    wake: Notify,
}

#[derive(Debug, Default)]
struct Waiting {
    /// Logs with new commits.
    logs: HashSet<(Incarnation, PartitionId)>,
    /// Cursors that linger or wait for a retry.
    alarms: BTreeSet<(Instant, Key)>,
    /// Cursors whose next record is delayed, by due time in milliseconds of the monotonic clock.
    due: BTreeSet<(i64, Key)>,
}

/// The work that is ready now.
#[derive(Debug, Default)]
pub(super) struct Ready {
    /// Logs with new commits.
    pub(super) logs: Vec<(Incarnation, PartitionId)>,
    /// Cursors whose timer has fired.
    pub(super) cursors: Vec<Key>,
}

impl Signals {
    pub(super) fn set_parent(&self, topic: Incarnation, has_children: bool) {
        let mut parents = self.parents.write();
        _ = if has_children { parents.insert(topic) } else { parents.remove(&topic) };
    }

    /// Schedules a pass for a cursor at the time `at`.
    pub(super) fn set_alarm(&self, at: Instant, key: Key) {
        self.waiting.lock().alarms.insert((at, key));
        self.wake.notify_one();
    }

    /// Schedules a pass for a cursor when the monotonic clock reaches `at_ms`.
    pub(super) fn set_due(&self, at_ms: i64, key: Key) {
        self.waiting.lock().due.insert((at_ms, key));
        self.wake.notify_one();
    }

    /// Wakes the task so that it checks its state.
    pub(super) fn nudge(&self) {
        self.wake.notify_one();
    }

    pub(super) async fn notified(&self) {
        self.wake.notified().await;
    }

    /// Returns the work that is ready now, and how long to sleep after it unless a signal comes.
    pub(super) fn take(&self, now: Instant, now_ms: i64) -> (Ready, Option<Duration>) {
        let mut waiting = self.waiting.lock();
        let mut ready = Ready { logs: waiting.logs.drain().collect(), cursors: Vec::new() };
        while let Some(&(at, key)) = waiting.alarms.first().filter(|(at, _)| *at <= now) {
            waiting.alarms.remove(&(at, key));
            ready.cursors.push(key);
        }
        while let Some(&(at, key)) = waiting.due.first().filter(|(at, _)| *at <= now_ms) {
            waiting.due.remove(&(at, key));
            ready.cursors.push(key);
        }
        let alarm = waiting.alarms.first().map(|&(at, _)| at.saturating_duration_since(now));
        let due = waiting.due.first().map(|&(at, _)| {
            let ms = u64::try_from(at.saturating_sub(now_ms)).unwrap_or_default();
            Duration::from_millis(ms).min(LOOK_AT_CLOCK)
        });
        (ready, [alarm, due].into_iter().flatten().min())
    }
}

impl WakeNotifier for Signals {
    fn name(&self) -> &str {
        "fanout"
    }

    fn wake(&self, log: &LogIdentity, reason: WakeReason) {
        // A log that closes has nothing new, and consumer positions do not concern the fan-out.
        let Some(id) = log.incarnation.filter(|_| reason == WakeReason::Committed) else { return };
        if self.parents.read().contains(&id) {
            self.waiting.lock().logs.insert((id, log.partition));
            self.wake.notify_one();
        }
    }

    /// Always prompt: `wake` only inserts into a set and wakes a task.
    fn is_prompt(&self) -> bool {
        true
    }
}
