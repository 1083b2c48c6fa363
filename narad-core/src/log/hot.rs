//! Decides which sealed segments keep their descriptor and their index between reads.

use std::{collections::VecDeque, sync::Arc};

use crate::{format::Offset, segment::Segment, sync::Mutex};

/// How many sealed segments keep their descriptor and index between reads.
const HOT: usize = 2;

/// The sealed segments that were read most recently.
#[derive(Debug, Default)]
pub(super) struct HotSet(Mutex<VecDeque<Arc<Segment>>>);

impl HotSet {
    /// Notes a read of a sealed segment. The segment that it displaces drops its descriptor and its index.
    pub(super) fn touch(&self, segment: &Arc<Segment>) {
        let mut hot = self.0.lock();
        if hot.front().is_some_and(|first| Arc::ptr_eq(first, segment)) {
            return;
        }
        hot.retain(|other| !Arc::ptr_eq(other, segment));
        hot.push_front(Arc::clone(segment));
        while hot.len() > HOT
            && let Some(cold) = hot.pop_back()
        {
            if !cold.try_cool() {
                // A reader is using it at this moment. Do not wait: the next touch tries again.
                hot.push_back(cold);
                break;
            }
        }
    }

    /// Forgets the segments that begin below `oldest`. An unlinked file takes space until it is closed, which happens
    /// when its last reader has dropped the segment too.
    pub(super) fn forget_below(&self, oldest: Offset) {
        self.0.lock().retain(|segment| segment.base() >= oldest);
    }

    /// Forgets everything.
    pub(super) fn clear(&self) {
        for segment in self.0.lock().drain(..) {
            segment.cool();
        }
    }
}
