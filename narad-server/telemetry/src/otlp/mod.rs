//! Sends spans, metrics and, if configured, the log to an OTLP collector.
//!
//! A collector that is down, slow or refuses data costs only a counter. Queues are bounded, no spans are created while
//! the collector accepts none, the measured code never waits, and a shutdown ends by its deadline.

mod export;
mod gate;
mod http;
mod logs;
mod queue;
mod series;
mod settings;
mod traces;
mod transport;

pub(super) use self::export::{Otlp, warn_of};
pub(crate) use self::settings::{Targets, Unusable, targets};
