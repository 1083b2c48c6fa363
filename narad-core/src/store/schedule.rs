//! Says when periodic work is due, by the monotonic clock.

use std::time::Duration;

use parking_lot::Mutex;

#[derive(Debug)]
pub(super) struct Schedule {
    interval: Duration,
    next: Mutex<Duration>,
}

impl Schedule {
    /// The first run is due one `interval` after `now`.
    pub(super) fn new(now: Duration, interval: Duration) -> Self {
        Self { interval, next: Mutex::new(now.saturating_add(interval)) }
    }

    /// Calls `work` if it is due. Returns when it is due next. Holds no lock meanwhile, because the work may hang.
    pub(super) fn run_if_due(&self, now: Duration, work: impl FnOnce()) -> Duration {
        let mut next = self.next.lock();
        if *next > now {
            return *next;
        }
        *next = now.saturating_add(self.interval);
        drop(next);
        work();
        *self.next.lock()
    }
}
