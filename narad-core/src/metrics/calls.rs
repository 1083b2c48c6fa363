//! Call counts, durations and errors of one operation of a plugin.

use std::{
    cell::Cell,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use super::histogram::{CALL_BOUNDS, Histogram, HistogramSnapshot};
use crate::{clock::Clock, trace::step};

/// Of the calls that are made for each record, one in so many is timed.
const TIMED_EVERY: u64 = 64;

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
    pub fn time<T>(&self, call: impl FnOnce() -> T) -> T {
        self.time_judged(call, |_| true)
    }

    /// Times a call that can return an error.
    pub fn time_fallible<T, E>(&self, call: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        self.time_judged(call, Result::is_ok)
    }

    /// Times a call. It counts as failed if `is_good` returns false for its answer.
    pub(crate) fn time_judged<T>(&self, call: impl FnOnce() -> T, is_good: impl FnOnce(&T) -> bool) -> T {
        let _step = step(format_args!("{}.{} {}", self.kind, self.operation, self.plugin)).entered();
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

/// Counts calls that are made for each record. Reading the clock would cost more than such a call. So only some are
/// timed, and those that follow count as equally long.
pub(crate) struct FrequentCalls {
    calls: Arc<PluginCalls>,
    /// The calls that `calls` does not have yet. The first of them was timed.
    uncounted: Cell<u64>,
    took: Cell<Duration>,
    /// Stays true if a call panics.
    is_running: Cell<bool>,
}

impl FrequentCalls {
    pub(crate) fn new(calls: Arc<PluginCalls>) -> Self {
        Self { calls, uncounted: Cell::new(0), took: Cell::default(), is_running: Cell::new(false) }
    }

    pub(crate) fn count<T>(&self, call: impl FnOnce() -> T) -> T {
        if self.uncounted.get() >= TIMED_EVERY {
            self.report();
        }
        let since = (self.uncounted.get() == 0).then(|| self.calls.clock.monotonic());
        self.uncounted.set(self.uncounted.get() + 1);
        self.is_running.set(true);
        let answer = call();
        self.is_running.set(false);
        if let Some(since) = since {
            self.took.set(self.calls.clock.monotonic().saturating_sub(since));
        }
        answer
    }

    fn report(&self) {
        let count = self.uncounted.take();
        if count > 0 {
            self.calls.durations.observe_many(self.took.get(), count);
        }
    }
}

impl Drop for FrequentCalls {
    fn drop(&mut self) {
        self.report();
        self.calls.errors.fetch_add(self.is_running.get().into(), Ordering::Relaxed);
    }
}
