//! The engine's counters: failures, the work of each log, and the calls into each plugin.
//!
//! This module is independent of any exporter, and callers supply the metric names. Callers look up their counters once
//! and then only add to atomics. The counters of a topic are removed with it, so memory does not grow with the names of
//! deleted topics.

mod calls;
mod histogram;
mod log;
mod registry;
pub mod series;
mod timed;

pub(crate) use self::calls::FrequentCalls;
pub use self::{
    calls::PluginCalls,
    histogram::{CALL_BOUNDS, Histogram, HistogramSnapshot, WAIT_BOUNDS},
    log::{CompactionStats, LogMetrics, Recovered},
    registry::{Deleted, Metrics},
};
