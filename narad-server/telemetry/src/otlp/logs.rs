//! Sends the program's log to a collector. Recurring faults are suppressed as on standard error.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use opentelemetry::{InstrumentationScope, logs::LogRecord};
use opentelemetry_appender_tracing::layer::OpenTelemetryTracingBridge;
use opentelemetry_sdk::{
    error::OTelSdkResult,
    logs::{LogProcessor, SdkLogRecord, SdkLoggerProvider},
};
use tracing::{Event, Level, Metadata, Subscriber, subscriber::Interest};
use tracing_subscriber::{
    Layer,
    filter::LevelFilter,
    layer::{Context, Filter},
    registry::LookupSpan,
};

use crate::logging::steady::{Steady, Verdict};

/// Creates the layer that collects events.
pub(super) fn layer<S>(provider: &SdkLoggerProvider) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'a> LookupSpan<'a> + Send + Sync,
{
    OpenTelemetryTracingBridge::new(provider).with_filter(Ours(Arc::default())).boxed()
}

/// Gives each record its time. The bridge notes only when it was observed.
#[derive(Debug)]
pub(super) struct Timed;

impl LogProcessor for Timed {
    fn emit(&self, record: &mut SdkLogRecord, _: &InstrumentationScope) {
        if let Some(time) = record.observed_timestamp() {
            record.set_timestamp(time);
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }
}

/// Selects events of this project's crates from INFO on, except those about telemetry itself.
struct Ours(Arc<Steady>);

impl Ours {
    fn takes(metadata: &Metadata<'_>) -> bool {
        let target = metadata.target();
        metadata.is_event()
            && *metadata.level() <= Level::INFO
            && target.starts_with("narad_")
            && !target.starts_with(env!("CARGO_CRATE_NAME"))
    }
}

impl<S> Filter<S> for Ours {
    fn enabled(&self, metadata: &Metadata<'_>, _: &Context<'_, S>) -> bool {
        Self::takes(metadata)
    }

    fn callsite_enabled(&self, metadata: &'static Metadata<'static>) -> Interest {
        if Self::takes(metadata) { Interest::always() } else { Interest::never() }
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::INFO)
    }

    fn event_enabled(&self, event: &Event<'_>, _: &Context<'_, S>) -> bool {
        self.0.judge(event, Instant::now()) != Verdict::Suppress
    }
}
