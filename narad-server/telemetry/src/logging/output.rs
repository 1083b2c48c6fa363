//! Builds the layer that writes the log, and reports repeated lines at intervals.

use std::{
    io::{self, IsTerminal},
    sync::Arc,
    time::Instant,
};

use tracing::{Level, Subscriber};
use tracing_subscriber::{
    Layer,
    filter::Targets,
    fmt::format::{Format, JsonFields},
    registry::LookupSpan,
};

use super::{
    lines::{EscapedFields, Lines},
    steady::{PERIOD, SUMMARY_TARGET, Steady},
};
use crate::{
    settings::{Log, LogFormat},
    stderr::LineWriter,
};

/// The module that writes the audit lines.
const AUDIT_TARGET: &str = "narad_security::audit";
/// What the names of OpenTelemetry's crates begin with.
const EXPORTER_TARGET: &str = "opentelemetry";

/// Creates the layer that writes log lines, and the handle on the repeats it suppresses.
pub(crate) fn layer<S>(settings: &Log) -> (Box<dyn Layer<S> + Send + Sync>, Arc<Steady>)
where
    S: Subscriber + for<'a> LookupSpan<'a> + Send + Sync,
{
    // The configuration was validated, so the filter parses.
    let mut filter: Targets = settings.level.parse().unwrap_or_default();
    // A quieter log keeps its audit lines. Only `off` removes them.
    if filter.would_enable(AUDIT_TARGET, &Level::ERROR) {
        filter = filter.with_target(AUDIT_TARGET, Level::INFO);
    }
    // Below WARN, the exporter would log its endpoint, which may have a secret.
    if filter.would_enable(EXPORTER_TARGET, &Level::INFO) {
        filter = filter.with_target(EXPORTER_TARGET, Level::WARN);
    }
    let (steady, format) = (Arc::<Steady>::default(), settings.format);
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(|| LineWriter)
        .with_ansi(io::stderr().is_terminal())
        // The library would report its own errors with `eprintln`, which can block or panic.
        .log_internal_errors(false);
    let remembered = Arc::clone(&steady);
    let layer = match format {
        LogFormat::Json => {
            let inner = Format::default().json().flatten_event(true);
            lines.fmt_fields(JsonFields::new()).event_format(Lines { inner, format, steady }).boxed()
        }
        LogFormat::Text => lines
            .fmt_fields(EscapedFields)
            .event_format(Lines { inner: Format::default(), format, steady })
            .boxed(),
    };
    (layer.with_filter(filter).boxed(), remembered)
}

/// Writes a line for each message that was suppressed and has not recurred for a while.
fn say(steady: &Steady) {
    for left in steady.take_ended(Instant::now()) {
        let (times, place, what) = (left.times, left.target, left.message);
        // Use the original level: below WARN, readers of the original messages might not see this one.
        if left.is_error {
            tracing::error!(target: SUMMARY_TARGET, path = %format!("{place}: {what}"), times, "said again, and left out of the log");
        } else {
            tracing::warn!(target: SUMMARY_TARGET, path = %format!("{place}: {what}"), times, "said again, and left out of the log");
        }
    }
}

/// Reports suppressed messages for as long as the process runs.
pub(crate) fn keep_saying(repeated: Arc<Steady>) {
    tokio::spawn(async move {
        let mut ticks = tokio::time::interval(PERIOD / 6);
        loop {
            ticks.tick().await;
            say(&repeated);
        }
    });
}
