//! Counts the records that are read, so that a test can tell the cost of a change without a clock.

use std::sync::atomic::{AtomicUsize, Ordering};

static RECORDS: AtomicUsize = AtomicUsize::new(0);

/// Returns how many records of topics, groups and users all metastores of this process have read.
pub fn records_read() -> usize {
    RECORDS.load(Ordering::Relaxed)
}

pub(super) fn count(records: usize) {
    RECORDS.fetch_add(records, Ordering::Relaxed);
}
