//! Sends spans, metrics and, if configured, the log to an OTLP collector.
//!
//! A request is repeated until the collector takes or refuses it. Queues are bounded, no spans are created while
//! their queue is full, the measured code never waits, and a shutdown ends by its deadline.

mod delivery;
mod export;
mod gate;
mod grpc;
mod http;
mod logs;
mod queue;
mod requests;
mod series;
mod settings;
mod traces;
mod transport;

pub(super) use self::export::{Otlp, warn_of};
pub(crate) use self::settings::{Targets, Unusable, targets};
