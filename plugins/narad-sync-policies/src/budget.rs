//! The policy `budget`: keeps a disk under a number of fsyncs a second.

use std::{
    num::NonZeroU32,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use narad_core::plugin::{BatchedSync, CommitWait, NextCommit, SyncDecision, SyncPolicy, Unsynced};

/// The share of the budget that is planned. Other fsyncs than those of commits are paid for only afterwards.
const PLANNED: f64 = 0.85;

/// Gives each fsync a slot of time, and makes a commit wait for its slot. Commits that arrive meanwhile share its fsync.
/// Other fsyncs never wait, but use up slots too. A commit on an idle disk does not wait. Appended records are synced
/// as by [`BatchedSync`].
///
/// Clones share their slots: give all logs of one runtime a clone, or the same policy.
#[derive(Debug, Clone)]
pub struct Budget {
    slot: Duration,
    slots: Arc<Mutex<Slots>>,
}

/// The slots that were given out.
#[derive(Debug, Default)]
pub(crate) struct Slots {
    count: u64,
    /// When the last one ends, by the monotonic clock.
    end: Duration,
}

impl Budget {
    /// Creates the policy for a disk that allows so many fsyncs a second.
    pub fn new(fsyncs_per_second: NonZeroU32) -> Self {
        Self::sharing(Arc::default(), fsyncs_per_second)
    }

    pub(crate) fn sharing(slots: Arc<Mutex<Slots>>, fsyncs_per_second: NonZeroU32) -> Self {
        Self { slot: Duration::from_secs(1).div_f64(f64::from(fsyncs_per_second.get()) * PLANNED), slots }
    }

    /// Takes the first free slot, and returns the time until it begins.
    fn reserve(&self, commit: &NextCommit) -> Duration {
        let mut slots = self.slots.lock().unwrap_or_else(PoisonError::into_inner);
        let unplanned = u32::try_from(commit.fsyncs.saturating_sub(slots.count)).unwrap_or(u32::MAX);
        let free_at = slots.end.saturating_add(self.slot.saturating_mul(unplanned));
        // No commit can wait longer, so an overload leaves no debt behind.
        let wait = free_at.saturating_sub(commit.now).min(CommitWait::LONGEST);
        slots.count = slots.count.max(commit.fsyncs).saturating_add(1);
        slots.end = commit.now.saturating_add(wait + self.slot);
        wait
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
        CommitWait::of(self.reserve(commit))
    }
}
