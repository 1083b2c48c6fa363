//! Joins spans to those of other processes.

use narad_core::internal::trace::{self, Parent};
use opentelemetry::{
    Context,
    trace::{SpanContext, SpanId, TraceContextExt, TraceFlags, TraceId, TraceState},
};
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;

/// Creates the span of a request that arrives from another process, unless the request is not sampled.
pub fn incoming(parent: Option<SpanContext>, create: impl FnOnce() -> Span) -> Span {
    let asked = parent.as_ref().map(|parent| Parent {
        trace_id: u128::from_be_bytes(parent.trace_id().to_bytes()),
        is_sampled: parent.is_sampled(),
    });
    if !trace::sample(asked) {
        return Span::none();
    }
    let span = create();
    if let Some(parent) = parent {
        // This fails only if tracing is off.
        _ = span.set_parent(Context::new().with_remote_span_context(parent));
    }
    // Begins the trace now, while the sampler's choice is the last one of this thread.
    drop(span.context());
    span
}

/// Links the span to another trace as its cause.
pub fn link(span: &Span, cause: SpanContext) {
    span.add_link(cause);
}

/// Returns the current trace context, if there is a trace and it is sampled.
pub fn current() -> Option<SpanContext> {
    Context::map_current(|context| {
        let span = context.span();
        let span = span.span_context();
        (span.is_valid() && span.is_sampled()).then(|| span.clone())
    })
}

/// Returns the trace context of a span. It is not valid outside a trace.
pub fn context_of(span: &Span) -> SpanContext {
    span.context().span().span_context().clone()
}

/// Returns the current span as a `traceparent`, for a call to another node. `None` outside a trace.
pub fn traceparent() -> Option<String> {
    let span = context_of(&Span::current());
    span.is_valid()
        .then(|| format!("00-{}-{}-{:02x}", span.trace_id(), span.span_id(), span.trace_flags().to_u8()))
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
