//! Retention of the produce log: a segment is deleted once all its records are done.
//!
//! Where the disk has little room, segments end early. Otherwise finished messages could fill a small volume, and no
//! message would ever come that ends their segment.
//!
//! Segments also end by age. Otherwise a quiet broker would keep a message for ever that its topic has erased.

use std::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use narad_core::{
    disk::Disk,
    format::Offset,
    log::Log,
    plugin::{RetentionDecision, RetentionPolicy, RetentionView, SegmentInfo},
    units::duration::millis,
};

/// A segment takes at most the free space divided by this.
const SHARE: u64 = 16;
/// No segment ends early below this size. Each costs some fsyncs.
pub(crate) const SMALL_SEGMENT: u64 = 1 << 20;
/// A segment ends when its first record is this old.
const MAX_AGE: Duration = Duration::from_secs(3600);
/// How often an idle log that has finished records looks at their age.
pub(crate) const AGE_CHECK: Duration = Duration::from_secs(600);
const NO_LIMIT: u64 = u64::MAX;

/// Expires the segments that lie wholly at or below the frontier, the last record that is done.
#[derive(Debug)]
pub(crate) struct DoneSegments {
    /// The size at which a segment is full.
    segment_bytes: u64,
    rolls_by_age: bool,
    /// The size at which the active segment ends early.
    limit: AtomicU64,
    /// True if the next commit should begin a segment.
    wants_roll: AtomicBool,
}

impl DoneSegments {
    pub(crate) fn new(segment_bytes: u64, rolls_by_age: bool) -> Self {
        Self { segment_bytes, rolls_by_age, limit: NO_LIMIT.into(), wants_roll: false.into() }
    }

    /// Returns a policy that also expires the active segment as soon as it is done.
    pub(crate) fn eager() -> Self {
        Self { limit: 0.into(), ..Self::new(0, true) }
    }

    /// Returns true if the disk had too little room for whole segments, when it was last measured.
    pub(crate) fn is_short_of_room(&self) -> bool {
        self.limit.load(Ordering::Relaxed) != NO_LIMIT
    }

    /// Fits the size of segments to the free space. Blocks.
    pub(crate) fn measure(&self, disk: &dyn Disk, log: &Log) {
        if self.segment_bytes > SMALL_SEGMENT
            && let Ok(available) = disk.available_bytes(log.dir())
        {
            let limit = (available / SHARE).max(SMALL_SEGMENT);
            self.limit.store(if limit < self.segment_bytes { limit } else { NO_LIMIT }, Ordering::Relaxed);
        }
    }

    /// While room is short, ends a segment that has reached the limit, and returns true if one lies behind `checkpoint`.
    /// Blocks.
    pub(crate) fn make_room(&self, log: &Log, checkpoint: Offset) -> bool {
        if !self.is_short_of_room() {
            return false;
        }
        // The list lacks the active segment during a commit.
        let mut sealed = log.segments();
        sealed.retain(|segment| segment.sealed);
        let active = log.stats().bytes.saturating_sub(sealed.iter().map(|segment| segment.bytes).sum());
        self.wants_roll.store(active >= self.limit.load(Ordering::Relaxed), Ordering::Relaxed);
        sealed.first().is_some_and(|segment| segment.end <= checkpoint)
    }
}

/// Returns true if a segment is too old to stay for longer than its records are needed.
pub(crate) fn is_old(segment: &SegmentInfo, now_ms: i64) -> bool {
    now_ms.saturating_sub(segment.first_write_ms) > millis(MAX_AGE)
}

/// Deletes the segments of `log` that have only records below `needed`. Blocks.
pub(crate) fn sweep_below(log: &Log, needed: Offset) {
    if let Err(error) = log.sweep(needed.get().checked_sub(1).and_then(Offset::new)) {
        tracing::warn!(log = %log.identity(), %error, "old segments of the produce log could not be deleted");
    }
}

impl RetentionPolicy for DoneSegments {
    fn name(&self) -> &str {
        "ingress-done"
    }

    fn roll_age(&self) -> Option<Duration> {
        if self.wants_roll.swap(false, Ordering::Relaxed) {
            return Some(Duration::ZERO);
        }
        self.rolls_by_age.then_some(MAX_AGE)
    }

    fn decide(&self, view: &RetentionView<'_>) -> RetentionDecision {
        let Some(frontier) = view.frontier else { return RetentionDecision::KEEP };
        let (done, limit) = (frontier.saturating_add(1), self.limit.load(Ordering::Relaxed));
        let may_go = |segment: &&SegmentInfo| {
            segment.end <= done
                && (segment.sealed
                    || segment.bytes >= limit
                    || (self.rolls_by_age && is_old(segment, view.now_ms)))
        };
        RetentionDecision::expire(view.segments.iter().take_while(may_go).count(), "done")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use narad_core::testkit::conformance;

    use super::*;

    #[test]
    fn the_contract_of_retention_policies_is_kept() {
        conformance::retention_policy(|| Arc::new(DoneSegments::new(1000, true)));
    }

    #[test]
    fn only_sealed_segments_that_are_wholly_done_go() {
        let segment = |start: u32, end: u32| SegmentInfo::sealed(start.into(), end.into(), 1, 0, 0);
        let mut active = segment(20, 30);
        active.sealed = false;
        let segments = [segment(0, 10), segment(10, 20), active];
        let expired = |frontier: Option<u32>| {
            let view =
                RetentionView::new(0, &segments, Offset::from(30)).with_frontier(frontier.map(Offset::from));
            DoneSegments::new(1000, true).decide(&view).expire
        };
        assert_eq!([None, Some(8), Some(9), Some(18), Some(19), Some(29)].map(expired), [0, 0, 1, 1, 2, 2]);
    }
}
