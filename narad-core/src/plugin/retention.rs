//! `RetentionPolicy`: decides which of the oldest segments are deleted.

use std::{fmt::Debug, time::Duration};

use crate::format::Offset;

/// A segment, as a retention policy sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct SegmentInfo {
    /// Its first offset.
    pub start: Offset,
    /// The first offset after it.
    pub end: Offset,
    /// The size of its file, in bytes.
    pub bytes: u64,
    /// When its first record was written, in Unix milliseconds. Never in the future.
    pub first_write_ms: i64,
    /// When its last record was written, in Unix milliseconds. Never in the future.
    pub last_write_ms: i64,
    /// False for the active segment. It is the last one in the list, and is missing while it has uncommitted records.
    /// If the policy expires it, the engine starts a new segment before it deletes this one.
    pub sealed: bool,
}

impl SegmentInfo {
    /// Creates a sealed segment.
    pub fn sealed(start: Offset, end: Offset, bytes: u64, first_write_ms: i64, last_write_ms: i64) -> Self {
        Self { start, end, bytes, first_write_ms, last_write_ms, sealed: true }
    }
}

/// The state of a log, from which a [`RetentionPolicy`] decides.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct RetentionView<'a> {
    /// The wall clock, in Unix milliseconds.
    pub now_ms: i64,
    /// The segments, oldest first.
    pub segments: &'a [SegmentInfo],
    /// Consumers can read the records below this offset.
    pub high_watermark: Offset,
    /// The offset up to which (inclusive) consumers have settled all records and all child topics have copied them.
    /// `None` if there is no such offset, or if it is not known.
    pub frontier: Option<Offset>,
    /// How many partitions the topic has, at least 1. It is 1 for a log without a topic. A policy that bounds the whole
    /// topic gives each partition an equal share.
    pub partitions: u32,
}

impl<'a> RetentionView<'a> {
    /// Creates a view of a log without a topic, with no frontier.
    pub fn new(now_ms: i64, segments: &'a [SegmentInfo], high_watermark: Offset) -> Self {
        Self { now_ms, segments, high_watermark, frontier: None, partitions: 1 }
    }

    /// Sets the frontier.
    #[must_use]
    pub fn with_frontier(self, frontier: Option<Offset>) -> Self {
        Self { frontier, ..self }
    }

    /// Sets the topic's number of partitions. 0 counts as 1.
    #[must_use]
    pub fn with_partitions(self, partitions: u32) -> Self {
        Self { partitions: partitions.max(1), ..self }
    }
}

/// The decision of a [`RetentionPolicy`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct RetentionDecision {
    /// How many of the oldest segments to delete. A number above the segment count deletes all of them.
    pub expire: usize,
    /// The reason, used as a metric label. Use one of a few fixed words.
    pub reason: &'static str,
}

impl RetentionDecision {
    /// Deletes nothing.
    pub const KEEP: Self = Self { expire: 0, reason: "none" };

    /// Deletes the `expire` oldest segments, for `reason`.
    pub const fn expire(expire: usize, reason: &'static str) -> Self {
        Self { expire, reason }
    }
}

/// Decides which of the oldest segments a sweep deletes, and for how long a segment accepts new records.
///
/// # Contract
/// 1. `decide` depends only on its argument and the policy's configuration. The same view gives the same answer.
/// 2. Only the oldest segments can be deleted, so that the remaining offsets have no gap. The engine deletes the
///    first `expire` segments and no others.
/// 3. If only `now_ms` becomes later, the policy expires at least as many segments. If `frontier` is `None`, it
///    expires no more than with any other value, because consumers may have settled nothing.
/// 4. `roll_age` is constant. The engine calls it before each write and after a change of policy. `roll_bytes`
///    depends only on its argument and the configuration.
/// 5. One thread calls the policies of all logs, and holds no lock of a log. So a policy does no I/O and does not
///    block. If it panics, the sweep skips this log.
///
/// # Example
///
/// ```
/// use std::time::Duration;
/// use narad_core::plugin::{RetentionDecision, RetentionPolicy, RetentionView};
///
/// /// Keeps the newest `0` segments.
/// #[derive(Debug)]
/// struct Newest(usize);
///
/// impl RetentionPolicy for Newest {
///     fn name(&self) -> &str {
///         "newest"
///     }
///     fn roll_age(&self) -> Option<Duration> {
///         None
///     }
///     fn decide(&self, view: &RetentionView<'_>) -> RetentionDecision {
///         RetentionDecision::expire(view.segments.len().saturating_sub(self.0), "count")
///     }
/// }
/// ```
///
/// # The usual mistake
///
/// Counting matching segments anywhere in the list. Stop at the first segment that stays: use `take_while`, not
/// `filter`.
pub trait RetentionPolicy: Debug + Send + Sync + 'static {
    /// Returns the policy's name in configurations and metrics.
    fn name(&self) -> &str;

    /// Returns the age at which the engine stops writing to a segment and starts a new one. Otherwise a segment that
    /// never fills would keep its oldest records forever. The age is that of the segment's oldest record. With
    /// `None`, only the size counts.
    ///
    /// Each segment is a file, and an age of zero starts one at each write. So the constructor should refuse very
    /// short ages.
    fn roll_age(&self) -> Option<Duration>;

    /// Returns the size in bytes at which a broker starts a new segment, in a topic with so many `partitions`. A policy
    /// that bounds the size of a partition needs segments well below that bound. The broker uses at least 256 KiB, and
    /// at most its usual size.
    fn roll_bytes(&self, _partitions: u32) -> Option<u64> {
        None
    }

    /// Decides how many of the oldest segments to delete.
    fn decide(&self, view: &RetentionView<'_>) -> RetentionDecision;
}
