//! `CompactionPolicy`: says which records replace earlier ones, and when to remove those.

use std::{borrow::Cow, fmt::Debug, num::NonZeroU32, time::Duration};

use super::SegmentInfo;
use crate::format::{Offset, RecordRef};

/// What a record means for the other records of its key. The key can be any bytes, such as a part of the payload.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role<'r> {
    /// The record is never removed.
    Keep,
    /// The record has this key, and replaces nothing.
    Event(Cow<'r, [u8]>),
    /// The record replaces all earlier records of this key, unless the policy keeps several
    /// [`versions`](CompactionPolicy::versions).
    State(Cow<'r, [u8]>),
    /// The record replaces all earlier records of this key, and expires. Its life counts from the end of the pass that
    /// has removed them.
    Tombstone(Cow<'r, [u8]>, Duration),
}

/// The state of a log, from which a [`CompactionPolicy`] decides.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct CompactionView<'a> {
    /// The wall clock, in Unix milliseconds.
    pub now_ms: i64,
    /// The segments, oldest first, as a retention policy sees them.
    pub segments: &'a [SegmentInfo],
    /// No record below this offset replaces another one that is still there. The records from here on are **dirty**.
    pub clean_below: Offset,
    /// When the next tombstone below `clean_below` expires, in Unix milliseconds. Any pass after that removes it.
    pub tombstone_expires_ms: Option<i64>,
    /// True if a quota keeps the log from growing. A policy that waits for more records would then wait for ever.
    pub is_full: bool,
}

impl<'a> CompactionView<'a> {
    /// Creates a view of a log without tombstones.
    pub fn new(now_ms: i64, segments: &'a [SegmentInfo], clean_below: Offset) -> Self {
        Self { now_ms, segments, clean_below, tombstone_expires_ms: None, is_full: false }
    }

    /// Returns the segments without a dirty record, and the others.
    pub fn clean_and_dirty(&self) -> (&'a [SegmentInfo], &'a [SegmentInfo]) {
        self.segments.split_at(self.segments.partition_point(|segment| segment.end <= self.clean_below))
    }
}

/// Says what each record means, and when a log is compacted. The engine removes the records that later ones replace.
/// Those that stay keep their offsets, and the newest record of a log always stays.
///
/// # Contract
/// 1. `name`, `revision` and `versions` never change. If another configuration makes `role` answer differently, or
///    changes `versions`, it has another revision. The engine then compacts the whole log again.
/// 2. `role` depends only on the record and the configuration. It accepts any key, payload and headers. A record
///    without a key does not replace the others by the empty key.
/// 3. `decide` depends only on its argument and the configuration.
/// 4. After a pass, `decide` returns `None` until a record is dirty or a tombstone has expired. Each pass reads the
///    whole log. It does not leave an expired tombstone for ever.
/// 5. One thread compacts all logs of a store, and calls `role` up to five times for each record. So a policy does no
///    I/O and does not block. If it panics, the pass of this log fails.
///
/// # Example
///
/// One line in a test checks the contract: `narad_core::testkit::conformance::compaction_policy(|| Arc::new(PerDevice))`.
///
/// ```
/// use narad_core::{format::{Offset, RecordRef}, plugin::{CompactionPolicy, CompactionView, Role}};
///
/// /// Keeps the latest reading of each device. Keys look like `device/sensor`.
/// #[derive(Debug)]
/// struct PerDevice;
///
/// impl CompactionPolicy for PerDevice {
///     fn name(&self) -> &str {
///         "per-device"
///     }
///     fn role<'r>(&self, record: RecordRef<'r>) -> Role<'r> {
///         match record.key.iter().position(|&byte| byte == b'/') {
///             Some(slash) => Role::State(record.key.split_at(slash).0.into()),
///             None => Role::Keep,
///         }
///     }
///     fn decide(&self, view: &CompactionView<'_>) -> Option<Offset> {
///         let (_, dirty) = view.clean_and_dirty();
///         dirty.iter().rfind(|segment| segment.sealed).map(|segment| segment.end)
///     }
/// }
/// ```
///
/// # The usual mistake
///
/// Returning `State` for records without a key. They all have the same empty key, so only the last one would stay.
pub trait CompactionPolicy: Debug + Send + Sync + 'static {
    /// Returns the policy's name in configurations and metrics.
    fn name(&self) -> &str;

    /// Returns a number that differs if other settings make [`role`](Self::role) answer differently.
    fn revision(&self) -> u64 {
        0
    }

    /// Returns how many `State` records of a key stay: the newest ones. A tombstone still removes them all. With more
    /// than 1, a pass reads the log two more times.
    fn versions(&self) -> NonZeroU32 {
        NonZeroU32::MIN
    }

    /// Returns what `record` means.
    fn role<'r>(&self, record: RecordRef<'r>) -> Role<'r>;

    /// Returns the offset below which to compact now, or `None` to wait. The engine uses at least `clean_below`, and at
    /// most the high watermark. It seals the active segment if the pass reaches into it. A policy with tombstones also
    /// asks for a pass after [`tombstone_expires_ms`](CompactionView::tombstone_expires_ms), or an idle log keeps them.
    fn decide(&self, view: &CompactionView<'_>) -> Option<Offset>;
}
