//! Starts and stops telemetry for the process.

use std::sync::Arc;

use narad_core::internal::metrics::series::Source;
use tokio::time::Instant;
use tracing_subscriber::{layer::SubscriberExt, util::SubscriberInitExt};

#[cfg(feature = "otlp")]
use crate::otlp;
use crate::{logging, settings, stderr};

/// The telemetry that leaves the process. Keep it until the exit: dropping it flushes the log.
#[derive(Debug)]
pub struct Telemetry {
    #[cfg(feature = "otlp")]
    otlp: Option<otlp::Otlp>,
    _log: stderr::FlushOnDrop,
}

/// Installs the process's log. If the configuration or the `OTEL_` variables name a collector, also starts to send
/// telemetry to it. A second call changes nothing: the first log and collector stay. Must be called within a tokio
/// runtime.
///
/// Unless the program has set a panic hook, panics are written as the log is, so that a full pipe does not block them.
#[cfg_attr(not(feature = "otlp"), expect(unused_variables, unused_mut, reason = "this build sends nothing"))]
pub fn start(log: &settings::Log, telemetry: &settings::Telemetry, node_id: &str) -> Telemetry {
    let (lines, repeated) = logging::layer(log);
    let mut layers = vec![lines];
    #[cfg(feature = "otlp")]
    let (otlp, unusable) = {
        let mut unusable = Vec::new();
        let variable = |name: &str| std::env::var(name).ok();
        let targets = otlp::targets(telemetry, &variable, &mut unusable);
        let (otlp, more) = otlp::Otlp::start(targets, node_id, &mut unusable);
        layers.extend(more);
        (otlp, unusable)
    };
    let is_first = tracing_subscriber::registry().with(layers).try_init().is_ok();
    if is_first {
        logging::keep_saying(repeated);
        stderr::report_panics();
        #[cfg(feature = "otlp")]
        otlp.sample_requests();
    }
    #[cfg(feature = "otlp")]
    otlp::warn_of(&unusable);
    Telemetry {
        #[cfg(feature = "otlp")]
        otlp: is_first.then_some(otlp),
        _log: stderr::FlushOnDrop,
    }
}

impl Telemetry {
    /// Sends the metrics of `source` to the collector at regular intervals.
    #[cfg_attr(not(feature = "otlp"), expect(unused_variables, reason = "this build sends nothing"))]
    pub fn send_series(&mut self, source: Arc<dyn Source>) {
        #[cfg(feature = "otlp")]
        if let Some(otlp) = &mut self.otlp {
            otlp.send_series(source);
        }
    }

    /// Sends what is queued, until `deadline` at the latest.
    #[cfg_attr(not(feature = "otlp"), expect(unused_variables, reason = "this build sends nothing"))]
    pub async fn shutdown(self, deadline: Instant) {
        #[cfg(feature = "otlp")]
        if let Some(otlp) = self.otlp {
            otlp.shutdown(deadline).await;
        }
    }
}
