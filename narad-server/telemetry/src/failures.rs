//! Counts telemetry's own failures, for the whole process.

use std::collections::BTreeMap;

use narad_core::internal::metrics::series::{ERRORS, Families, Labels};
use parking_lot::Mutex;

/// The component's name in `narad_errors_total`.
const COMPONENT: &str = "telemetry";

static COUNTS: Mutex<BTreeMap<&'static str, u64>> = Mutex::new(BTreeMap::new());

/// Counts a failure. There must be only a few kinds.
pub(crate) fn count(kind: &'static str) {
    *COUNTS.lock().entry(kind).or_default() += 1;
}

/// Returns how often this kind was counted.
#[cfg(test)]
pub(crate) fn counted(kind: &str) -> u64 {
    COUNTS.lock().get(kind).copied().unwrap_or_default()
}

/// Adds telemetry's failure counters to `out`.
pub fn collect(out: &mut Families) {
    for (kind, count) in COUNTS.lock().iter() {
        out.add(ERRORS, &Labels::new([("component", COMPONENT), ("kind", kind)]), *count);
    }
}
