//! Formats log lines: `tracing-subscriber`'s output, plus the trace id and the number of suppressed repeats.

use std::{
    fmt::{self, Write as _},
    sync::Arc,
    time::Instant,
};

use narad_core::internal::text::{escaped, is_control};
use opentelemetry::trace::TraceContextExt;
use tracing::{Event, Subscriber};
use tracing_subscriber::{
    field::RecordFields,
    fmt::{
        FmtContext, FormatEvent, FormatFields,
        format::{DefaultFields, Writer},
    },
    registry::LookupSpan,
};

use super::steady::{Steady, Verdict};
use crate::settings::LogFormat;

/// Formats lines with `inner` and adds fields to them.
pub(super) struct Lines<F> {
    pub(super) inner: F,
    pub(super) format: LogFormat,
    pub(super) steady: Arc<Steady>,
}

impl<S, N, F> FormatEvent<S, N> for Lines<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        // Suppressed events write nothing.
        let Verdict::Write(repeated) = self.steady.judge(event, Instant::now()) else { return Ok(()) };
        let added = self.added(repeated);
        if added.is_empty() && self.format == LogFormat::Text {
            return self.inner.format_event(context, writer, event);
        }
        let mut line = String::new();
        // Without colours, because this writer does not support them.
        self.inner.format_event(context, Writer::new(&mut line), event)?;
        let line = line.trim_end_matches('\n');
        match self.format {
            LogFormat::Json => {
                write_json(&mut writer, line.strip_suffix('}').unwrap_or(line))?;
                writeln!(writer, "{added}}}")
            }
            LogFormat::Text => writeln!(writer, "{line}{added}"),
        }
    }
}

/// Writes a line of JSON. It escapes the control characters that JSON allows in a string, which keeps the value.
fn write_json(writer: &mut impl fmt::Write, mut json: &str) -> fmt::Result {
    while let Some((at, control)) = json.char_indices().find(|(_, character)| is_control(*character)) {
        let (before, rest) = json.split_at(at);
        write!(writer, "{before}\\u{:04x}", u32::from(control))?;
        json = rest.strip_prefix(control).unwrap_or_default();
    }
    writer.write_str(json)
}

impl<F> Lines<F> {
    /// Returns the fields to add after the line's own.
    fn added(&self, repeated: u64) -> String {
        let mut added = String::new();
        let mut add = |name: &str, value: &dyn fmt::Display, is_text: bool| {
            // Writing to a string does not fail.
            let _ = match (self.format, is_text) {
                (LogFormat::Json, true) => write!(added, ",\"{name}\":\"{value}\""),
                (LogFormat::Json, false) => write!(added, ",\"{name}\":{value}"),
                (LogFormat::Text, _) => write!(added, " {name}={value}"),
            };
        };
        let context = opentelemetry::Context::current();
        let span = context.span();
        let span = span.span_context();
        if span.is_valid() {
            add("trace_id", &span.trace_id(), true);
            add("span_id", &span.span_id(), true);
        }
        if repeated > 0 {
            add("repeated", &repeated, false);
        }
        added
    }
}

/// Formats the fields of a text line with control characters escaped, because their values can come from users.
pub(super) struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'w>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escaped(&text))
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    #[test]
    fn a_line_of_json_has_no_control_characters() {
        let mut line = String::new();
        write_json(&mut line, "\"ö\u{9b}2J\u{202e}\"").unwrap();
        assert_eq!(line, r#""ö\u009b2J\u202e""#);
    }

    #[test]
    fn a_field_cannot_forge_a_line_or_command_the_terminal() {
        struct Kept(Arc<Mutex<Vec<u8>>>);
        impl std::io::Write for Kept {
            fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
                self.0.lock().write(bytes)
            }
            fn flush(&mut self) -> std::io::Result<()> {
                Ok(())
            }
        }
        let written = Arc::new(Mutex::new(Vec::new()));
        let kept = Arc::clone(&written);
        let log =
            tracing_subscriber::fmt().fmt_fields(EscapedFields).with_writer(move || Kept(Arc::clone(&kept)));

        tracing::subscriber::with_default(log.finish(), || tracing::info!(name = %"a\x1b[2J\nb", "refused"));

        let line = String::from_utf8(written.lock().clone()).unwrap();
        assert!(line.ends_with("refused name=a\\u{1b}[2J\\nb\n"), "{line:?}");
    }
}
