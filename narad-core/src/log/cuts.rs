//! Tells the readers of a log about its truncates, so that none joins records from before and after one.

use std::sync::{
    Arc, Weak,
    atomic::{AtomicU64, Ordering},
};

use super::Inner;
use crate::{format::Offset, sync::Mutex};

/// No offset has this number.
const UNCUT: u64 = u64::MAX;

/// For each reader, the lowest offset at which the log was cut since it last asked.
#[derive(Debug, Default)]
pub(super) struct Cuts(Mutex<Vec<Weak<AtomicU64>>>);

/// One reader's part of [`Cuts`]. Empty if the log cannot be truncated.
#[derive(Debug)]
pub(super) struct CutWatch(Option<Arc<AtomicU64>>);

impl Inner {
    /// A reader calls this before it looks at the high watermark.
    pub(super) fn watch_cuts(&self) -> CutWatch {
        CutWatch(self.options.may_truncate.then(|| {
            let lowest = Arc::new(AtomicU64::new(UNCUT));
            let mut readers = self.cuts.0.lock();
            readers.retain(|reader| reader.strong_count() > 0);
            readers.push(Arc::downgrade(&lowest));
            lowest
        }))
    }
}

impl Cuts {
    /// Called after the high watermark has gone back to `from`, and before the next commit.
    pub(super) fn tell(&self, from: Offset) {
        for lowest in self.0.lock().iter().filter_map(Weak::upgrade) {
            lowest.fetch_min(from.get(), Ordering::SeqCst);
        }
    }
}

impl CutWatch {
    /// Returns the lowest cut since the last call. A reader asks after it has read a record, and before it returns it.
    pub(super) fn take(&self) -> Option<Offset> {
        let lowest = self.0.as_ref().filter(|lowest| lowest.load(Ordering::SeqCst) != UNCUT)?;
        Offset::new(lowest.swap(UNCUT, Ordering::SeqCst))
    }
}
