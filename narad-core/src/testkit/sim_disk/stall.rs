//! Stalls threads at random calls, as a busy machine does, so that rare orders of events become common.

use std::{sync::LazyLock, time::Duration};

const VARIABLE: &str = "NARAD_STALL_EVERY";
/// A stall takes 1 ms, doubled up to this many times.
const DOUBLINGS: u32 = 8;

static EVERY: LazyLock<Option<u64>> = LazyLock::new(|| {
    let text = std::env::var(VARIABLE).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{VARIABLE} must be a number of calls, not {text:?}")))
});

/// Sleeps in one of `NARAD_STALL_EVERY` calls on average. It draws nothing from the seed, so a seed keeps its faults.
#[expect(clippy::disallowed_methods, reason = "a stall takes real time")]
pub(super) fn now_and_then() {
    if EVERY.is_some_and(|every| rand::random::<u64>().is_multiple_of(every)) {
        std::thread::sleep(Duration::from_millis(1 << rand::random_range(0..=DOUBLINGS)));
    }
}
