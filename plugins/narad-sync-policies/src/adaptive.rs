//! The policy that syncs as often as the speed of the disk allows.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use narad_core::plugin::{SyncDecision, SyncPolicy, Synced, Unsynced};

/// A new measurement has a weight of `1 / MEMORY` in the moving average.
const MEMORY: u64 = 8;

/// The limits of an [`Adaptive`] policy.
#[derive(Debug, Clone, Copy, PartialEq)]
#[non_exhaustive]
pub struct AdaptiveLimits {
    /// The share of the time that fsyncs may take, above 0 and at most 1.
    pub share: f64,
    /// The shortest time that a record waits for its sync.
    pub min_wait: Duration,
    /// The longest time that a record waits for its sync.
    pub max_wait: Duration,
    /// Sync at once when this many bytes are unsynced, at least 1.
    pub max_unsynced: u64,
}

impl Default for AdaptiveLimits {
    /// Fsyncs may take a tenth of the time. Records wait 10 ms to 1 s. At most 8 MiB are unsynced.
    fn default() -> Self {
        Self {
            share: 0.1,
            min_wait: Duration::from_millis(10),
            max_wait: Duration::from_secs(1),
            max_unsynced: 8 << 20,
        }
    }
}

/// Why limits are invalid.
#[derive(Debug, Clone, Copy, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum LimitsError {
    /// The share is outside the valid range: above 0 and at most 1.
    #[error("share is {0}; a part of the time is above 0 and at most 1, such as 0.1")]
    Share(f64),
    /// The shortest wait is longer than the longest.
    #[error("min_wait, {min:?}, is longer than max_wait, {max:?}")]
    Waits {
        /// The shortest wait.
        min: Duration,
        /// The longest wait.
        max: Duration,
    },
    /// `max_unsynced` is 0.
    #[error("max_unsynced is 0; \"every-write\" is the policy that leaves nothing unsynced")]
    NoBytes,
}

/// Syncs at intervals that depend on how long an fsync takes. On a fast disk it syncs often, so that a power loss
/// destroys few records. On a slow disk, fsyncs take at most a given share of the time.
///
/// After a crash of the process, written records are still there. A power loss or a crash of the system loses the
/// records of the last interval and those that were written during the fsync. The interval is between `min_wait` and
/// `max_wait`, and ends early at `max_unsynced`.
///
/// The policy keeps its measurements in memory. Until the first fsync it waits `min_wait`. If it serves several logs,
/// it measures all of them together.
#[derive(Debug)]
pub struct Adaptive {
    limits: AdaptiveLimits,
    /// The average time of an fsync in nanoseconds, in which recent ones count most. 0 before the first measurement.
    cost_nanos: AtomicU64,
}

impl Adaptive {
    /// Creates a policy without measurements.
    ///
    /// # Errors
    /// If the limits are invalid.
    pub fn new(limits: AdaptiveLimits) -> Result<Self, LimitsError> {
        let AdaptiveLimits { share, min_wait: min, max_wait: max, max_unsynced } = limits;
        if !(share > 0.0 && share <= 1.0) {
            return Err(LimitsError::Share(share));
        }
        if min > max {
            return Err(LimitsError::Waits { min, max });
        }
        if max_unsynced == 0 {
            return Err(LimitsError::NoBytes);
        }
        Ok(Self { limits, cost_nanos: AtomicU64::new(0) })
    }

    /// Returns how long a record currently waits for its sync.
    pub fn wait(&self) -> Duration {
        let cost = Duration::from_nanos(self.cost_nanos.load(Ordering::Relaxed));
        // `share` is the fsync's part of the whole time: the wait and the fsync after it.
        let wait = cost.as_secs_f64() * (1.0 / self.limits.share - 1.0);
        let wait = Duration::try_from_secs_f64(wait).unwrap_or(Duration::MAX);
        wait.clamp(self.limits.min_wait, self.limits.max_wait)
    }
}

impl SyncPolicy for Adaptive {
    fn name(&self) -> &str {
        "adaptive"
    }

    fn decide(&self, unsynced: &Unsynced) -> SyncDecision {
        if unsynced.bytes >= self.limits.max_unsynced {
            return SyncDecision::Now;
        }
        match self.wait().checked_sub(unsynced.age) {
            Some(left) if !left.is_zero() => SyncDecision::Within(left),
            _ => SyncDecision::Now,
        }
    }

    fn synced(&self, synced: &Synced) {
        let took = u64::try_from(synced.took.as_nanos()).unwrap_or(u64::MAX).max(1);
        // If two logs measure at once, one measurement can be lost. The next one makes up for it.
        let before = self.cost_nanos.load(Ordering::Relaxed);
        let after = match before {
            0 => took,
            _ => (before - before / MEMORY).saturating_add(took / MEMORY).max(1),
        };
        self.cost_nanos.store(after, Ordering::Relaxed);
    }
}
