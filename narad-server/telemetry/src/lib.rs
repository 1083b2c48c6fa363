//! The log output of the broker, and the export of spans, metrics and logs to an OTLP collector.
//!
//! Start with [`start()`], which sets up everything for the process. The settings are in [`settings`].
//!
//! Telemetry must never delay a request: what cannot be written or sent in time is counted and dropped.
//!
//! This crate is a part of narad-server. Any release can change its items.

pub mod failures;
mod logging;
#[cfg(feature = "otlp")]
mod otlp;
pub mod settings;
mod start;
pub mod stderr;

pub use start::{Telemetry, start};
