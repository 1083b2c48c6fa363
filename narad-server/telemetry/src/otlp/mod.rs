//! Sends spans, metrics and, if configured, the log to an OTLP collector.
//!
//! Spans and the log go through OpenTelemetry's SDK and exporter. The SDK takes no finished histograms, so metrics have
//! a plain send of their own.

mod connection;
mod export;
mod exporters;
mod logs;
mod series;
mod settings;
mod traces;

pub(super) use self::export::{Otlp, warn_of};
pub(crate) use self::settings::{Targets, Unusable, targets};
