//! Reads the fields of spans and events. Most become attributes; `narad-core/src/trace.rs` lists the others.

use std::fmt::Debug;

use opentelemetry::{SpanId, TraceId, trace::TraceState};
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use tracing::{
    Event,
    field::{Field, Visit},
};

use super::encode::{Encoded, Value, span};

/// The fields of a span.
#[derive(Debug, Default)]
pub(super) struct Fields {
    pub(super) encoded: Encoded,
    pub(super) has_name: bool,
    pub(super) kind: Option<SpanKind>,
    pub(super) has_failed: bool,
    pub(super) trace_id: Option<TraceId>,
    pub(super) parent_id: Option<SpanId>,
    pub(super) trace_state: Option<TraceState>,
    pub(super) only_if_linked: bool,
    pub(super) waited_ns: u64,
    /// The link that was recorded last. The layer takes it out.
    pub(super) link: Option<Link>,
}

/// The target of a link.
#[derive(Debug, Clone, Copy)]
pub(super) struct Link {
    pub(super) trace_id: TraceId,
    pub(super) span_id: SpanId,
    /// True if this process exports the target.
    pub(super) is_kept: bool,
}

impl Link {
    fn of(bytes: &[u8]) -> Option<Self> {
        let (trace_id, rest) = bytes.split_first_chunk()?;
        let (span_id, rest) = rest.split_first_chunk()?;
        Some(Self {
            trace_id: TraceId::from_bytes(*trace_id),
            span_id: SpanId::from_bytes(*span_id),
            is_kept: rest == [1],
        })
    }
}

impl Fields {
    fn add(&mut self, field: &Field, value: Value<'_>) {
        self.encoded.attribute(span::ATTRIBUTE, field.name(), value);
    }
}

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "otel.name" => {
                self.has_name = true;
                self.encoded.bytes(span::NAME, value.as_bytes());
            }
            "otel.kind" => self.kind = kind(value),
            "otel.status_code" => self.has_failed = value == "ERROR",
            "otel.trace_state" => self.trace_state = value.parse().ok(),
            _ => self.add(field, Value::Text(value)),
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        if field.name() == "otel.name" {
            self.has_name = true;
            self.encoded.formatted(span::NAME, value);
        } else {
            self.add(field, Value::Formatted(value));
        }
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        match field.name() {
            "waited_ns" => self.waited_ns = value.try_into().unwrap_or_default(),
            _ => self.add(field, Value::Int(value)),
        }
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        match field.name() {
            "otel.parent_id" => self.parent_id = Some(value.into()),
            _ => self.add(field, unsigned(&value)),
        }
    }

    fn record_u128(&mut self, field: &Field, value: u128) {
        match field.name() {
            "otel.trace_id" => self.trace_id = Some(value.into()),
            _ => self.record_debug(field, &value),
        }
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        match field.name() {
            "otel.only_if_linked" => self.only_if_linked = value,
            _ => self.add(field, Value::Bool(value)),
        }
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add(field, Value::Float(value));
    }

    fn record_bytes(&mut self, field: &Field, value: &[u8]) {
        match field.name() {
            "otel.link" => self.link = Link::of(value),
            _ => self.record_debug(field, &value),
        }
    }
}

fn kind(name: &str) -> Option<SpanKind> {
    match name {
        "server" => Some(SpanKind::Server),
        "client" => Some(SpanKind::Client),
        "producer" => Some(SpanKind::Producer),
        "consumer" => Some(SpanKind::Consumer),
        _ => None,
    }
}

/// OTLP has only signed integers. Larger numbers become text.
fn unsigned(value: &u64) -> Value<'_> {
    i64::try_from(*value).map_or(Value::Formatted(value), Value::Int)
}

/// Encodes an event that has happened `at` so many nanoseconds after 1970. Its message becomes its name.
pub(super) fn event(event: &Event<'_>, at: u64) -> Encoded {
    let mut fields = EventFields(Encoded(Vec::with_capacity(64)));
    fields.0.fixed64(EventFields::TIME, at);
    fields.0.attribute(EventFields::ATTRIBUTE, "level", Value::Text(event.metadata().level().as_str()));
    event.record(&mut fields);
    fields.0
}

struct EventFields(Encoded);

impl EventFields {
    const TIME: u8 = 1;
    const NAME: u8 = 2;
    const ATTRIBUTE: u8 = 3;
}

impl Visit for EventFields {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        match field.name() {
            "message" => self.0.formatted(Self::NAME, value),
            name => self.0.attribute(Self::ATTRIBUTE, name, Value::Formatted(value)),
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.0.attribute(Self::ATTRIBUTE, field.name(), Value::Int(value));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.0.attribute(Self::ATTRIBUTE, field.name(), unsigned(&value));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.0.attribute(Self::ATTRIBUTE, field.name(), Value::Bool(value));
    }
}
