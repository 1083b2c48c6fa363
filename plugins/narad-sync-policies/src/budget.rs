//! The policy `budget`: keeps a disk under a number of fsyncs a second.

use std::{
    num::NonZeroU32,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use narad_core::plugin::{BatchedSync, CommitWait, NextCommit, SyncDecision, SyncPolicy, Unsynced};

/// The share of the budget that commits get. The rest is left for positions, checkpoints and new files.
const FOR_COMMITS: f64 = 0.85;
/// While the disk is busy, a copy to a partition gathers messages for this many slots, and leaves them to producers.
const SLOTS_FOR_A_COPY: u32 = 16;

/// Gives each commit a slot of time, and makes it wait for that slot. Commits that arrive meanwhile share its fsync. A
/// commit on an idle disk does not wait. Appended records are synced as by [`BatchedSync`].
///
/// Clones share their slots: give all logs of one disk a clone, or the same policy.
#[derive(Debug, Clone)]
pub struct Budget {
    slot: Duration,
    /// When the first free slot begins, in nanoseconds of the monotonic clock.
    free_at: Arc<AtomicU64>,
}

impl Budget {
    /// Creates the policy for a disk that allows so many fsyncs a second.
    pub fn new(fsyncs_per_second: NonZeroU32) -> Self {
        Self::sharing(Arc::default(), fsyncs_per_second)
    }

    /// Creates a policy that shares its slots with all others that have the same `free_at`.
    pub(crate) fn sharing(free_at: Arc<AtomicU64>, fsyncs_per_second: NonZeroU32) -> Self {
        Self {
            slot: Duration::from_secs(1).div_f64(f64::from(fsyncs_per_second.get()) * FOR_COMMITS),
            free_at,
        }
    }

    /// Takes the first free slot, and returns the time until it begins.
    fn reserve(&self, now: u64) -> Duration {
        // No commit waits for a later slot, so an overload leaves no debt behind.
        let last = now.saturating_add(nanoseconds(CommitWait::LONGEST));
        let after = |free_at: u64| Some(free_at.clamp(now, last).saturating_add(nanoseconds(self.slot)));
        let (Ok(free_at) | Err(free_at)) =
            self.free_at.fetch_update(Ordering::Relaxed, Ordering::Relaxed, after);
        Duration::from_nanos(free_at.saturating_sub(now))
    }
}

impl SyncPolicy for Budget {
    fn name(&self) -> &str {
        "budget"
    }

    fn decide(&self, unsynced: &Unsynced) -> SyncDecision {
        BatchedSync::default().decide(unsynced)
    }

    fn commit_wait(&self, commit: &NextCommit) -> CommitWait {
        let now = nanoseconds(commit.now);
        let time = match commit.is_copy {
            false => self.reserve(now),
            true if commit.crowd > 1 => self.slot * SLOTS_FOR_A_COPY,
            true => Duration::ZERO,
        };
        CommitWait::of(time.min(CommitWait::LONGEST))
    }
}

fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
