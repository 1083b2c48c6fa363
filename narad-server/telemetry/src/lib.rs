//! The log output of the broker, and the export of spans, metrics and logs to an OTLP collector.
//!
//! Start with [`start()`], which sets up everything for the process. The settings are in [`settings`].
//!
//! Telemetry must never delay a request: what cannot be written or sent in time is counted and dropped.

pub mod failures;
mod logging;
#[cfg(feature = "otlp")]
mod otlp;
pub mod settings;
mod start;
mod stderr;

pub use start::{Telemetry, start};

/// For Narad's own crates. Not promised: any release can change or remove these items.
#[doc(hidden)]
pub mod internal {
    /// Standard error, for a process that must go on when the reader of its log stops.
    pub mod stderr {
        pub use crate::stderr::{flush, write_line};
    }
}
