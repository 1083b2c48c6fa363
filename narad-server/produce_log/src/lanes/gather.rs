//! Lets a lane wait for more messages before its commit, while that pays.
//!
//! Producers that wait for their consumers, as with requests and replies, send nothing more while a lane waits. So after
//! a wait that ends in silence, the lanes commit at once for a while. So does a quiet topic beside a busy one.

use std::time::Duration;

use narad_core::plugin::{CommitWait, NextCommit};
use tokio::{sync::futures::Notified, time::timeout};

use super::Lanes;
use crate::log::destination::Route;

/// For so long after a wait in vain, the sync policy is told that there is no crowd.
const EAGER: Duration = Duration::from_millis(50);
/// A wait was in vain if no message came in this last part of it.
const SILENT_PART: f64 = 0.4;

impl Lanes {
    /// Waits as long as the sync policy says, and then for the topic's leisure. If `woken` comes first, it waits no longer.
    pub(super) async fn gather(&self, route: &Route, crowd: usize, woken: Notified<'_>) {
        let now = self.runtime.clock().monotonic();
        let (is_eager, is_shared) = {
            let state = self.state.lock();
            (now < state.eager_until || state.arrivals.is_quiet(route.id), state.arrivals.is_shared)
        };
        let wait = self.wait_for_more(&NextCommit::copy(now, if is_eager { 0 } else { crowd }));
        let has_waited = !wait.is_zero() && timeout(wait, woken).await.is_err();
        if has_waited {
            self.note_silence(wait.mul_f64(SILENT_PART));
        }
        // On a slow disk, even a few producers would lose every other fsync to the copies.
        if has_waited || wait.is_zero() && (is_shared || crowd > 1) {
            self.take_time(route).await;
        }
    }

    /// Asks the sync policy how long to gather messages.
    fn wait_for_more(&self, commit: &NextCommit) -> Duration {
        match &self.options.sync {
            Some(policy) => CommitWait::ask(&**policy, commit).time,
            None if CommitWait::usual(commit).time.is_zero() => Duration::ZERO,
            None => self.options.linger,
        }
    }

    /// Makes the lanes eager if no message has come for `silence`, and none waits for the disk or the sync policy.
    fn note_silence(&self, silence: Duration) {
        let is_idle = self.pending.available_permits() >= self.options.pending_bytes as usize;
        let (now, mut state) = (self.runtime.clock().monotonic(), self.state.lock());
        if is_idle && state.arrivals.last() < now.checked_sub(silence) {
            state.eager_until = now + EAGER;
        }
    }
}
