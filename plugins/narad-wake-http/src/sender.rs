//! The posting thread: waits for notifications, collects them for a moment, posts them, and tries again after a
//! failure.

use std::{mem, sync::Arc, time::Duration};

use parking_lot::{Condvar, Mutex};

use crate::{
    HttpWakeCounts, body,
    pending::Pending,
    post::{Outcome, Poster},
};

/// The wait after the first failure. It doubles with each further failure.
const FIRST_BACKOFF: Duration = Duration::from_millis(100);

/// The settings of the thread.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) poster: Poster,
    pub(crate) from: String,
    pub(crate) linger: Duration,
    pub(crate) max_backoff: Duration,
    pub(crate) max_pending: usize,
}

/// The state that the notifier and its thread share.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    state: Mutex<State>,
    changed: Condvar,
    pub(crate) counts: Mutex<HttpWakeCounts>,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) pending: Pending,
    pub(crate) started: bool,
    /// True while the thread waits for notifications.
    idle: bool,
    stopped: bool,
}

impl Shared {
    /// Changes the state, and wakes the thread. Holds the lock only for the change.
    pub(crate) fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        change(&mut state);
        let idle = mem::take(&mut state.idle);
        drop(state);
        if idle {
            self.changed.notify_one();
        }
    }

    pub(crate) fn stop(&self) {
        self.state.lock().stopped = true;
        self.changed.notify_one();
    }

    /// Posts until the notifier is dropped.
    pub(crate) fn run(self: Arc<Self>, settings: &Settings) {
        let (mut carried, mut failures) = (Pending::default(), 0_u32);
        while self.gather(&mut carried, settings) {
            let outcome = match body::of(&settings.from, &carried) {
                Ok(body) => settings.poster.post(&body),
                Err(error) => Outcome::Failed(error.to_string()),
            };
            let url = settings.poster.origin();
            match outcome {
                Outcome::Taken => {
                    if failures > 0 {
                        tracing::info!(url, "notifications are taken again");
                    }
                    self.counts.lock().taken += 1;
                    (carried, failures) = (Pending::default(), 0);
                }
                Outcome::Refused(status) => {
                    tracing::warn!(url, %status, "a notification was refused, and is not posted again");
                    self.counts.lock().refused += 1;
                    (carried, failures) = (Pending::default(), 0);
                }
                Outcome::Failed(error) => {
                    if failures == 0 {
                        tracing::warn!(url, error, "a notification could not be posted; trying again");
                    }
                    self.counts.lock().failed += 1;
                    if !self.sleep(backoff(failures, settings.max_backoff)) {
                        return;
                    }
                    failures = failures.saturating_add(1);
                }
            }
        }
    }

    /// Waits until there is something to post, collects more for a moment, and adds it to `carried`. Returns false if
    /// the thread should end.
    fn gather(&self, carried: &mut Pending, settings: &Settings) -> bool {
        let mut state = self.state.lock();
        while carried.is_empty() && state.pending.is_empty() && !state.stopped {
            state.idle = true;
            self.changed.wait(&mut state);
        }
        state.idle = false;
        drop(state);
        if carried.is_empty() && !self.sleep(settings.linger) {
            return false;
        }
        let newer = {
            let mut state = self.state.lock();
            if state.stopped {
                return false;
            }
            mem::take(&mut state.pending)
        };
        carried.merge(newer, settings.max_pending);
        true
    }

    /// Sleeps for `time`. Returns false if the thread should end.
    fn sleep(&self, time: Duration) -> bool {
        let mut state = self.state.lock();
        self.changed.wait_while_for(&mut state, |state| !state.stopped, time);
        !state.stopped
    }
}

fn backoff(failures: u32, most: Duration) -> Duration {
    let doubled = 1_u32.checked_shl(failures).and_then(|times| FIRST_BACKOFF.checked_mul(times));
    doubled.map_or(most, |wait| wait.min(most))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_double_up_to_the_longest() {
        let most = Duration::from_secs(30);
        let waits = [0, 1, 2, 8, 9, 31, 32, u32::MAX].map(|failures| backoff(failures, most).as_millis());
        assert_eq!(waits, [100, 200, 400, 25_600, 30_000, 30_000, 30_000, 30_000]);
        assert_eq!(backoff(0, Duration::ZERO), Duration::ZERO);
    }
}
