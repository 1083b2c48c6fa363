//! Tracing spans for operations on messages, named after OpenTelemetry's messaging conventions.
//!
//! All spans are at level DEBUG, so without a collector a span costs one read of a static. Keys, payloads and receipts
//! never become attributes.

use narad_core::format::Offset;
use opentelemetry::{
    Context,
    trace::{SpanContext, SpanId, TraceContextExt, TraceFlags, TraceId, TraceState},
};
use tracing::{Span, field::Empty};
use tracing_opentelemetry::OpenTelemetrySpanExt;

/// An operation on messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// A producer's messages are appended to the produce log.
    Send,
    /// Messages move from the produce log to their partition.
    Commit,
    /// A consumer receives messages.
    Receive,
    /// A consumer acks, renews or releases a lease.
    Settle,
}

impl Operation {
    const fn name(self) -> &'static str {
        match self {
            Self::Send => "send",
            Self::Commit => "commit",
            Self::Receive => "receive",
            Self::Settle => "settle",
        }
    }

    const fn kind(self) -> &'static str {
        match self {
            Self::Commit => "process",
            other => other.name(),
        }
    }

    /// Returns the kind of its span.
    const fn span_kind(self) -> &'static str {
        match self {
            Self::Send => "producer",
            Self::Receive => "consumer",
            Self::Commit | Self::Settle => "internal",
        }
    }
}

/// Creates the span of an operation on messages of `topic`.
pub fn messaging(operation: Operation, topic: &str) -> Span {
    let span = tracing::debug_span!(
        "messaging",
        otel.name = Empty,
        otel.kind = operation.span_kind(),
        messaging.system = "narad",
        messaging.destination.name = topic,
        messaging.operation.name = operation.name(),
        "messaging.operation.type" = operation.kind(),
        messaging.destination.partition.id = Empty,
        messaging.message.body.size = Empty,
        messaging.batch.message_count = Empty,
        messaging.narad.offset = Empty,
    );
    if !span.is_disabled() {
        span.record("otel.name", format!("{} {topic}", operation.name()).as_str());
    }
    span
}

/// Adds the messages to the span: their number, the partition if they share one, and the size if there is only one.
pub fn messages(span: &Span, messages: impl IntoIterator<Item = (u32, usize)>) {
    if span.is_disabled() {
        return;
    }
    let (mut partition, mut is_one, mut bytes, mut count) = (None, true, 0usize, 0u64);
    for (of, size) in messages {
        is_one &= partition.is_none_or(|before| before == of);
        partition = Some(of);
        (bytes, count) = (bytes.saturating_add(size), count.saturating_add(1));
    }
    if let Some(partition) = partition.filter(|_| is_one) {
        span.record("messaging.destination.partition.id", partition.to_string().as_str());
    }
    if count == 1 {
        span.record("messaging.message.body.size", bytes);
    }
    span.record("messaging.batch.message_count", count);
}

/// Adds the offset of the first message.
pub fn offset(span: &Span, first: Offset) {
    span.record("messaging.narad.offset", first.get());
}

/// Returns the current trace context, if there is a trace and it is sampled.
pub fn current() -> Option<SpanContext> {
    let context = Context::current();
    let span = context.span();
    let span = span.span_context();
    (span.is_valid() && span.is_sampled()).then(|| span.clone())
}

/// Returns the span that a `traceparent` names, by W3C Trace Context; `None` if it is malformed.
pub fn remote(traceparent: &str, tracestate: Option<&str>) -> Option<SpanContext> {
    let mut parts = traceparent.trim().split('-');
    let (version, trace, span, flags) = (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
    let is_hex = |text: &str, len: usize| {
        text.len() == len && text.bytes().all(|byte| b"0123456789abcdef".contains(&byte))
    };
    let is_known = version == "00" && parts.next().is_none();
    let is_later = is_hex(version, 2) && version != "00" && version != "ff";
    if !(is_known || is_later) || !is_hex(trace, 32) || !is_hex(span, 16) || !is_hex(flags, 2) {
        return None;
    }
    let context = SpanContext::new(
        TraceId::from_hex(trace).ok()?,
        SpanId::from_hex(span).ok()?,
        TraceFlags::new(u8::from_str_radix(flags, 16).ok()? & 1),
        true,
        tracestate.and_then(|state| state.parse().ok()).unwrap_or(TraceState::NONE),
    );
    context.is_valid().then_some(context)
}

/// Links the span to another trace as its cause.
pub fn link(span: &Span, cause: SpanContext) {
    span.add_link(cause);
}

/// Returns the current span as a `traceparent`, for a call to another node. `None` outside a trace.
pub fn traceparent() -> Option<String> {
    let context = Span::current().context();
    let span = context.span().span_context().clone();
    span.is_valid()
        .then(|| format!("00-{}-{}-{:02x}", span.trace_id(), span.span_id(), span.trace_flags().to_u8()))
}

/// Creates the span of a call that the node `from` has made within the span `traceparent`.
pub fn call_of_node(call: &str, from: &str, traceparent: &str) -> Span {
    let span = tracing::debug_span!("call", otel.name = call, otel.kind = "server", narad.caller = from);
    if let Some(parent) = remote(traceparent, None) {
        // This fails only if tracing is off.
        _ = span.set_parent(Context::new().with_remote_span_context(parent));
    }
    span
}
