//! Ends the waits of a queue when their time comes: leases expire, and delayed messages become due.
//!
//! A queue keeps only the earliest times of all its partitions. It checks the partitions when one of these has passed.

use std::time::Duration;

use narad_core::identity::PartitionId;

use super::{
    due::{Due, Now},
    group::QueueId,
    partition::PartitionQueue,
    shared::Shared,
    topic::State,
};

/// The longest interval between two checks of delayed messages, because the clock may jump.
const LOOK: Duration = Duration::from_secs(1);

/// No wait ends before these times. They can be too early: an ack does not remove the time of its lease.
#[derive(Debug, Default)]
pub(super) struct Deadlines {
    expiry: Option<Duration>,
    wall: Option<Due>,
    steady: Option<Due>,
}

impl Deadlines {
    pub(super) fn include(&mut self, queue: &PartitionQueue) {
        self.expiry = earlier(self.expiry, queue.next_expiry());
        for due in queue.next_due() {
            match due {
                Due::Wall(_) => self.wall = earlier(self.wall, Some(due)),
                Due::Steady(_) => self.steady = earlier(self.steady, Some(due)),
            }
        }
    }

    /// Returns the time until the first delayed message is due. Reads the clocks only if there is one.
    fn due_in(&self, clocks: impl Fn() -> Now) -> Option<Duration> {
        let left = self.wall.into_iter().chain(self.steady).map(|due| due.left(clocks())).min()?;
        Some(Duration::from_millis(u64::try_from(left).unwrap_or_default()))
    }

    fn any_has_passed(&self, now: Duration, clocks: impl Fn() -> Now) -> bool {
        self.expiry.is_some_and(|at| at <= now) || self.due_in(clocks) == Some(Duration::ZERO)
    }
}

fn earlier<T: Ord>(one: Option<T>, other: Option<T>) -> Option<T> {
    one.into_iter().chain(other).min()
}

impl State {
    /// Expires leases and makes due messages available.
    pub(super) fn end_waits(&mut self, shared: &Shared, now: Duration) {
        if !self.deadlines.any_has_passed(now, || shared.clocks()) {
            return;
        }
        let clocks = shared.clocks();
        self.deadlines = Deadlines::default();
        for number in self.numbers(None) {
            let Some(queue) = self.cells.get(number as usize).and_then(|cell| cell.queue.as_ref()) else {
                continue;
            };
            let has_expired = queue.next_expiry().is_some_and(|at| at <= now);
            if has_expired || queue.next_due().any(|due| due.left(clocks) <= 0) {
                self.change(PartitionId(number), |queue| {
                    queue.expire(now);
                    queue.recall(clocks);
                });
            } else {
                self.deadlines.include(queue);
            }
        }
    }

    /// Sets the pump's alarm for the next lease expiry or due message, if a consumer is waiting. With a dead-letter
    /// topic, lease expiries set the alarm even without consumers.
    pub(super) fn arm(&mut self, id: QueueId, shared: &Shared, now: Duration) {
        self.alarm = self.alarm.filter(|&at| at > now);
        let has_waiters = !self.waiters.is_empty();
        if !has_waiters && !self.topic.has_dead_letter {
            return;
        }
        let due_in = self.deadlines.due_in(|| shared.clocks()).filter(|_| has_waiters);
        let next = earlier(self.deadlines.expiry, due_in.map(|left| now.saturating_add(left.min(LOOK))));
        if let Some(at) = next.filter(|&at| self.alarm.is_none_or(|alarm| at < alarm)) {
            self.alarm = Some(at);
            shared.set_alarm(at, id);
        }
    }
}
