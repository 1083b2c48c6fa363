//! Decides which traces are kept, and chooses their ids.

use narad_core::internal::trace::Parent;
use opentelemetry::{
    Context, SpanId, TraceFlags,
    trace::{SpanContext, SpanKind, TraceContextExt, TraceState},
};
use opentelemetry_sdk::trace::{Config, SamplingDecision};

/// The SDK's settings for traces, which it reads from `OTEL_TRACES_SAMPLER` and other variables.
#[derive(Debug, Default)]
pub(in crate::otlp) struct Sampler(pub(super) Config);

impl Sampler {
    /// Returns the trace id of a span that has no parent in this process, and true if its trace is sampled.
    pub(in crate::otlp) fn decide(&self, parent: Option<Parent>) -> (u128, bool) {
        let id = parent.map_or_else(|| self.0.id_generator.new_trace_id(), |parent| parent.trace_id.into());
        let parent = parent.map(|parent| {
            let flags = TraceFlags::default().with_sampled(parent.is_sampled);
            // No sampler looks at the id of the parent, but it must be valid.
            let span = SpanContext::new(id, SpanId::from(1), flags, true, TraceState::NONE);
            Context::new().with_remote_span_context(span)
        });
        let result = self.0.sampler.should_sample(parent.as_ref(), id, "", &SpanKind::Server, &[], &[]);
        (u128::from_be_bytes(id.to_bytes()), result.decision == SamplingDecision::RecordAndSample)
    }

    pub(super) fn new_span_id(&self) -> SpanId {
        self.0.id_generator.new_span_id()
    }
}
