//! Call counts, durations and errors of one operation of a plugin.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use super::histogram::{CALL_BOUNDS, Histogram, HistogramSnapshot};
use crate::clock::Clock;

/// The calls of one operation of one plugin, in all logs.
#[derive(Debug)]
pub struct PluginCalls {
    /// `codec`, `compaction`, `retention`, `sync` or `wake`.
    pub kind: &'static str,
    /// The plugin's name.
    pub plugin: Arc<str>,
    /// The method of the plugin's trait.
    pub operation: &'static str,
    clock: Arc<dyn Clock>,
    durations: Histogram,
    errors: AtomicU64,
}

impl PluginCalls {
    pub(super) fn new(
        kind: &'static str,
        plugin: Arc<str>,
        operation: &'static str,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let durations = Histogram::new(CALL_BOUNDS);
        Self { kind, plugin, operation, clock, durations, errors: AtomicU64::new(0) }
    }

    /// Returns how long the calls took, with one observation for each call.
    pub fn durations(&self) -> Option<HistogramSnapshot> {
        self.durations.snapshot()
    }

    /// Returns the number of calls that failed: they returned an error or an invalid answer, or panicked.
    pub fn errors(&self) -> u64 {
        self.errors.load(Ordering::Relaxed)
    }

    /// Times a call that can fail only by a panic.
    pub(crate) fn time<T>(&self, call: impl FnOnce() -> T) -> T {
        let mut running = Running { calls: self, since: self.clock.monotonic(), failed: true };
        let answer = call();
        running.failed = false;
        answer
    }

    /// Times a call that can return an error.
    pub(crate) fn time_fallible<T, E>(&self, call: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        self.time_judged(call, Result::is_ok)
    }

    /// Times a call. It counts as failed if `is_good` returns false for its answer.
    pub(crate) fn time_judged<T>(&self, call: impl FnOnce() -> T, is_good: impl FnOnce(&T) -> bool) -> T {
        let mut running = Running { calls: self, since: self.clock.monotonic(), failed: true };
        let answer = call();
        running.failed = !is_good(&answer);
        answer
    }
}

/// A call in progress. It is counted when it ends, even by a panic.
struct Running<'a> {
    calls: &'a PluginCalls,
    since: Duration,
    failed: bool,
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let calls = self.calls;
        calls.durations.observe(calls.clock.monotonic().saturating_sub(self.since));
        if self.failed {
            calls.errors.fetch_add(1, Ordering::Relaxed);
        }
    }
}
