//! Decides which sealed segments keep their descriptor and their index between reads.
//!
//! Opening a file again is cheap. To get an index again, a read loads the stored one, or scans the segment.

use std::{collections::VecDeque, ops::Range, sync::Arc, time::Duration};

use crate::{format::Offset, segment::Segment, sync::Mutex};

/// How many segments keep their descriptor and their index without a time limit.
const MOST_OPEN: usize = 2;
/// How many segments keep their index. An index takes up to two thousandths of its segment's size.
const MOST_INDEXED: usize = 64;
/// How long after its last read a segment without a descriptor keeps its index.
const INDEX_LIFE: Duration = Duration::from_secs(60);

/// The sealed segments that were read most recently, with the monotonic time of the read. The latest comes first.
#[derive(Debug, Default)]
pub(super) struct HotSet(Mutex<VecDeque<(Arc<Segment>, Duration)>>);

impl HotSet {
    /// Notes a read of a sealed segment.
    pub(super) fn touch(&self, segment: &Arc<Segment>, now: Duration) {
        {
            let mut hot = self.0.lock();
            if let Some((_, read_at)) = hot.front_mut().filter(|(latest, _)| Arc::ptr_eq(latest, segment)) {
                *read_at = now;
                return;
            }
            hot.retain(|(other, _)| !Arc::ptr_eq(other, segment));
            hot.push_front((Arc::clone(segment), now));
        }
        self.trim(now);
    }

    /// Drops the descriptors and indexes beyond the limits. A segment that a read has locked waits for the next call.
    pub(super) fn trim(&self, now: Duration) {
        let mut hot = self.0.lock();
        while hot.len() > MOST_OPEN
            && let Some((oldest, read_at)) = hot.back()
            && (hot.len() > MOST_INDEXED || now.saturating_sub(*read_at) > INDEX_LIFE)
            && oldest.try_cool()
        {
            hot.pop_back();
        }
        for (segment, _) in hot.iter().skip(MOST_OPEN) {
            segment.try_release_file();
        }
    }

    /// Returns the segments, the latest first.
    pub(super) fn segments(&self) -> Vec<Arc<Segment>> {
        self.0.lock().iter().map(|(segment, _)| Arc::clone(segment)).collect()
    }

    /// Forgets the segments that begin in `range`. An unlinked file takes space until it is closed, which happens
    /// when its last reader has dropped the segment too.
    pub(super) fn forget(&self, range: Range<Offset>) {
        self.0.lock().retain(|(segment, _)| !range.contains(&segment.base()));
    }

    /// Forgets everything.
    pub(super) fn clear(&self) {
        for (segment, _) in self.0.lock().drain(..) {
            segment.cool();
        }
    }
}
