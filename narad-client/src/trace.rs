//! Carries the W3C trace context from a sender to a handler. Does nothing without the feature `opentelemetry`.

pub(crate) const TRACEPARENT: &str = "traceparent";
pub(crate) const TRACESTATE: &str = "tracestate";

/// The values of the two headers. `state` can be empty.
pub(crate) struct Trace {
    pub(crate) parent: String,
    pub(crate) state: String,
}

pub(crate) use self::context::{current, of_messages, within};

#[cfg(feature = "opentelemetry")]
mod context {
    use opentelemetry::{
        Context, SpanId, TraceFlags, TraceId,
        trace::{FutureExt, SpanContext, TraceContextExt},
    };

    use super::{TRACEPARENT, TRACESTATE, Trace};
    use crate::Message;

    /// Returns the context of the caller's span, if it has one.
    pub(crate) fn current() -> Option<Trace> {
        Context::map_current(|context| {
            let span = context.span();
            let span = span.span_context();
            span.is_valid().then(|| Trace {
                parent: format!("00-{}-{}-{:02x}", span.trace_id(), span.span_id(), span.trace_flags()),
                state: span.trace_state().header(),
            })
        })
    }

    /// Returns the sender's context. It is empty for several messages, and without a valid `traceparent`.
    pub(crate) fn of_messages(messages: &[Message]) -> Context {
        let [message] = messages else { return Context::new() };
        remote(message).map_or_else(Context::new, |span| Context::new().with_remote_span_context(span))
    }

    fn remote(message: &Message) -> Option<SpanContext> {
        let mut parts = message.header(TRACEPARENT)?.split('-');
        let mut part = |length: usize| parts.next().filter(|part| part.len() == length);
        part(2).filter(|version| *version != "ff")?;
        let trace = TraceId::from_hex(part(32)?).ok()?;
        let span = SpanId::from_hex(part(16)?).ok()?;
        let flags = TraceFlags::new(u8::from_str_radix(part(2)?, 16).ok()?);
        let state = message.header(TRACESTATE).and_then(|state| state.parse().ok()).unwrap_or_default();
        Some(SpanContext::new(trace, span, flags, true, state)).filter(SpanContext::is_valid)
    }

    /// Runs `work` with `context` as the current one.
    pub(crate) fn within<F: Future>(context: Context, work: F) -> impl Future<Output = F::Output> {
        work.with_context(context)
    }
}

#[cfg(not(feature = "opentelemetry"))]
mod context {
    use super::Trace;
    use crate::Message;

    pub(crate) struct Context;

    pub(crate) fn current() -> Option<Trace> {
        None
    }

    pub(crate) fn of_messages(_: &[Message]) -> Context {
        Context
    }

    pub(crate) fn within<F: Future>(_: Context, work: F) -> F {
        work
    }
}
