//! `SyncPolicy`: decides when appended records are synced to disk, and how long a commit waits for others.

use std::{
    fmt::Debug,
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

/// The records that were written to the active segment and are not synced yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Unsynced {
    /// Their size in bytes, at least 1.
    pub bytes: u64,
    /// Their number, at least 1.
    pub records: u64,
    /// The time since the oldest of them was written.
    pub age: Duration,
}

impl Unsynced {
    /// Creates a value for a number of bytes and records. The oldest record was written `age` ago.
    pub fn new(bytes: u64, records: u64, age: Duration) -> Self {
        Self { bytes, records, age }
    }
}

/// The decision of a [`SyncPolicy`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SyncDecision {
    /// Sync now.
    Now,
    /// Sync after this time, counted from now. The engine asks the policy again if more is written in the meantime.
    Within(Duration),
    /// Do not sync. The engine asks the policy again at the next write. It always syncs when it seals a segment or
    /// closes the log.
    NotYet,
}

/// A successful sync.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Synced {
    /// The records that it made durable. Their age is measured at the start of the sync.
    pub what: Unsynced,
    /// How long the fsync took.
    pub took: Duration,
}

impl Synced {
    /// Describes a finished sync: the records that it made durable, and its duration.
    pub fn new(what: Unsynced, took: Duration) -> Self {
        Self { what, took }
    }
}

/// A commit that is ready to begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct NextCommit {
    /// The time of the monotonic clock. All logs of a runtime have the same clock.
    pub now: Duration,
    /// How many shared the commit before, if it was just now. Otherwise 0.
    pub crowd: usize,
    /// How many fsyncs the runtime has begun so far, also for positions, metadata and directories.
    pub fsyncs: u64,
    /// The wait that keeps the callers together on a slow disk.
    pub(crate) regroup: Option<CommitWait>,
}

impl NextCommit {
    /// Describes a commit of a log, which leads to one fsync.
    pub fn new(now: Duration, crowd: usize) -> Self {
        Self { now, crowd, fsyncs: 0, regroup: None }
    }

    /// Sets the number of fsyncs so far.
    #[must_use]
    pub fn after_fsyncs(self, fsyncs: u64) -> Self {
        Self { fsyncs, ..self }
    }
}

/// How long a commit waits for others to join it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CommitWait {
    /// The longest wait. More than [`LONGEST`](Self::LONGEST) counts as that.
    pub time: Duration,
    /// The wait ends early when so many callers have come.
    pub enough: Option<usize>,
}

impl CommitWait {
    /// No commit waits longer than this, whatever its policy says.
    pub const LONGEST: Duration = Duration::from_secs(1);

    /// Waits for `time`, however many callers come.
    pub fn of(time: Duration) -> Self {
        Self { time, enough: None }
    }

    /// Waits until `enough` callers have come, but at most for `time`.
    pub fn until(enough: usize, time: Duration) -> Self {
        Self { time, enough: Some(enough) }
    }

    /// Returns the wait of a policy that does not choose one. A caller that has the log to itself never waits.
    ///
    /// - On a slow disk, a commit waits for the callers of the one before, unless such waits have been in vain. It
    ///   waits at most three quarters of a commit's time, and at most 50 ms.
    /// - Otherwise, after a crowd of four or more, it waits up to 0.5 ms for half of them.
    pub fn usual(commit: &NextCommit) -> Self {
        if let Some(wait) = commit.regroup {
            return wait;
        }
        match commit.crowd {
            4.. => Self::until(commit.crowd / 2, Duration::from_micros(500)),
            _ => Self::default(),
        }
    }

    /// Asks `policy`, as the engine does: a panic counts as no wait, and the time is cut to the longest.
    pub fn ask(policy: &dyn SyncPolicy, commit: &NextCommit) -> Self {
        let wait = catch_unwind(AssertUnwindSafe(|| policy.commit_wait(commit))).unwrap_or_default();
        Self { time: wait.time.min(Self::LONGEST), ..wait }
    }
}

/// Decides when the engine syncs records that were appended but not committed, and how long a commit waits for others
/// to share its fsync. A policy can delay the fsync of a commit, but never skip it.
///
/// # Contract
/// 1. The engine calls `decide` after each write of appended records, and when the time that the policy asked for has
///    passed.
/// 2. The answer depends only on the argument and the policy's own state. The policy does no I/O and does not block.
/// 3. The engine holds the log's produce lock during the call. Each log makes one call at a time. Several logs can
///    call at once.
/// 4. The engine catches panics. A panic in `decide` counts as [`SyncDecision::Now`].
/// 5. The engine calls `synced` after each successful sync of records, also for commits, under the same lock. A
///    policy that serves several logs gets the syncs of all of them.
/// 6. The engine calls `commit_wait` once before each commit, without a lock. The policy does not wait itself, and
///    asks for at most [`CommitWait::LONGEST`] while no other commit waits. A panic counts as no wait.
///
/// # Example
///
/// ```
/// use narad_core::plugin::{SyncDecision, SyncPolicy, Unsynced};
///
/// /// Loses at most one record to a power cut.
/// #[derive(Debug)]
/// struct EveryWrite;
///
/// impl SyncPolicy for EveryWrite {
///     fn name(&self) -> &str {
///         "every-write"
///     }
///     fn decide(&self, _: &Unsynced) -> SyncDecision {
///         SyncDecision::Now
///     }
/// }
/// ```
///
/// # The usual mistake
///
/// Returning `Within(interval)` at every write. Each write then delays the sync further. Return `Within(interval -
/// age)`, as [`BatchedSync`] does.
pub trait SyncPolicy: Debug + Send + Sync + 'static {
    /// Returns the policy's name in configurations and metrics.
    fn name(&self) -> &str;

    /// Decides when to sync the records in `unsynced`.
    fn decide(&self, unsynced: &Unsynced) -> SyncDecision;

    /// Tells the policy what a sync has cost. Most policies ignore it.
    fn synced(&self, synced: &Synced) {
        let _ = synced;
    }

    /// Decides how long a commit waits for others to join it. Commits are combined up to 8 MiB. Those that no longer
    /// fit follow without sleeping again.
    fn commit_wait(&self, commit: &NextCommit) -> CommitWait {
        CommitWait::usual(commit)
    }
}

/// Syncs when a time limit or a size limit is reached: by default, one second after a write or at 8 MiB unsynced.
///
/// With the defaults, a power failure loses at most the records that were appended in the last second. A crash of the
/// process loses nothing that was written.
#[derive(Debug, Clone, Copy)]
pub struct BatchedSync {
    interval: Duration,
    bytes: u64,
}

impl BatchedSync {
    /// Syncs after `interval`, or earlier once `bytes` are unsynced.
    pub fn new(interval: Duration, bytes: u64) -> Self {
        Self { interval, bytes }
    }
}

impl Default for BatchedSync {
    fn default() -> Self {
        Self::new(Duration::from_secs(1), 8 << 20)
    }
}

impl SyncPolicy for BatchedSync {
    fn name(&self) -> &str {
        "batched"
    }

    fn decide(&self, unsynced: &Unsynced) -> SyncDecision {
        if unsynced.bytes >= self.bytes || unsynced.age >= self.interval {
            SyncDecision::Now
        } else {
            SyncDecision::Within(self.interval - unsynced.age)
        }
    }
}
