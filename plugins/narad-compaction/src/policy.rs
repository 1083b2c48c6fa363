//! The policies `latest` and `tombstones`.

use std::{num::NonZeroU32, time::Duration};

use narad_core::{
    format::{Offset, RecordRef},
    plugin::{CompactionPolicy, CompactionView, Role, SegmentInfo},
    units::duration::millis,
};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Compacts by the key of each record. A null payload is a tombstone. A record with an empty or null key always stays.
///
/// It wants a pass when the dirty sealed segments are as large as the clean ones, when a dirty record is
/// [`max_delay`](Self::max_delay) old, when a tombstone has expired, or when a dirty log is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ByKey {
    pub(crate) keeps_history: bool,
    versions: NonZeroU32,
    pub(crate) min_delay: Duration,
    pub(crate) max_delay: Duration,
    pub(crate) tombstone_life: Duration,
}

impl ByKey {
    /// The policy `latest`: each record replaces the earlier ones of its key.
    pub const fn latest() -> Self {
        Self::last(NonZeroU32::MIN)
    }

    /// The policy `latest` with this many `versions`: the newest records of each key stay.
    pub const fn last(versions: NonZeroU32) -> Self {
        Self {
            keeps_history: false,
            versions,
            min_delay: Duration::ZERO,
            max_delay: DAY.saturating_mul(7),
            tombstone_life: DAY,
        }
    }

    /// The policy `tombstones`: only a tombstone removes the earlier records of its key.
    pub const fn tombstones() -> Self {
        Self { keeps_history: true, ..Self::latest() }
    }

    /// Spares the segments with a record that is younger than this. Zero by default.
    #[must_use]
    pub const fn min_delay(self, min_delay: Duration) -> Self {
        Self { min_delay, ..self }
    }

    /// Compacts a record at the latest when it is this old, unless `min_delay` spares it. 7 days by default.
    #[must_use]
    pub const fn max_delay(self, max_delay: Duration) -> Self {
        Self { max_delay, ..self }
    }

    /// Keeps a tombstone for this long after the pass that removed the records before it. A reader that needs less time
    /// for the log sees the tombstone of each value that it saw. One day by default.
    #[must_use]
    pub const fn tombstone_life(self, tombstone_life: Duration) -> Self {
        Self { tombstone_life, ..self }
    }
}

impl CompactionPolicy for ByKey {
    fn name(&self) -> &str {
        if self.keeps_history { "tombstones" } else { "latest" }
    }

    /// The life is part of a tombstone's role. The versions take the upper bits, which no life below 34 years uses.
    fn revision(&self) -> u64 {
        millis(self.tombstone_life).unsigned_abs() ^ u64::from(self.versions.get() - 1).rotate_left(40)
    }

    fn versions(&self) -> NonZeroU32 {
        self.versions
    }

    fn role<'r>(&self, record: RecordRef<'r>) -> Role<'r> {
        match record.key {
            [] => Role::Keep,
            key if record.null_payload => Role::Tombstone(key.into(), self.tombstone_life),
            key if self.keeps_history => Role::Event(key.into()),
            key => Role::State(key.into()),
        }
    }

    fn decide(&self, view: &CompactionView<'_>) -> Option<Offset> {
        let is_older = |ms: i64, age: Duration| view.now_ms.saturating_sub(ms) >= millis(age);
        let is_overdue =
            |segment: &SegmentInfo| is_older(segment.first_write_ms, self.max_delay.max(self.min_delay));
        let bytes =
            |segments: &[SegmentInfo]| segments.iter().fold(0, |sum, one| one.bytes.saturating_add(sum));
        let (clean, dirty) = view.clean_and_dirty();
        let old_enough =
            dirty.iter().take_while(|segment| is_older(segment.last_write_ms, self.min_delay)).count();
        let (ready, young) = dirty.split_at(old_enough);
        if let Some(active) = young.first().filter(|segment| !segment.sealed && is_overdue(segment)) {
            // Its first record is old enough. The pass seals it, so that the others can become so.
            return Some(active.start.saturating_add(1));
        }
        if ready.first().is_some_and(|first| view.is_full || is_overdue(first)) {
            return ready.last().map(|segment| segment.end);
        }
        let sealed = ready.get(..ready.partition_point(|segment| segment.sealed)).unwrap_or_default();
        // While records arrive, the next pass comes anyway.
        let delay = if dirty.is_empty() { Duration::ZERO } else { self.tombstone_life };
        let has_expired = view.tombstone_expires_ms.is_some_and(|ms| is_older(ms, delay));
        let has_grown = !sealed.is_empty() && bytes(sealed) >= bytes(clean);
        (has_grown || has_expired).then(|| sealed.last().map_or(view.clean_below, |segment| segment.end))
    }
}
