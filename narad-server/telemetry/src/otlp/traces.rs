//! Passes the spans of `tracing` to OpenTelemetry's SDK. Lets a request ask the sampler before it creates a span.

use std::{cell::Cell, time::Duration};

use narad_core::internal::trace::{Parent, QUICK, set_sampler};
use opentelemetry::{
    Context, InstrumentationScope, SpanId, TraceFlags, TraceId, Value,
    trace::{SpanContext, SpanKind, TraceContextExt, TraceState, TracerProvider},
};
use opentelemetry_sdk::{
    Resource,
    error::OTelSdkResult,
    trace::{
        BatchSpanProcessor, Config, IdGenerator, RandomIdGenerator, SamplingDecision, SdkTracerProvider,
        Span, SpanData, SpanExporter, SpanProcessor,
    },
};
use tracing::{Level, Subscriber};
use tracing_subscriber::{Layer, filter::Targets, registry::LookupSpan};

thread_local! {
    /// The id for which the sampler has just said yes. The next trace of this thread gets it, so the SDK says yes too.
    static CHOSEN: Cell<Option<TraceId>> = const { Cell::new(None) };
}

/// Creates the provider that samples, batches and exports spans as the `OTEL_` variables say.
pub(super) fn provider(exporter: impl SpanExporter + 'static, resource: Resource) -> SdkTracerProvider {
    SdkTracerProvider::builder()
        .with_span_processor(Steps(BatchSpanProcessor::builder(exporter).build()))
        .with_id_generator(ChosenIds)
        .with_resource(resource)
        .build()
}

/// Creates the layer that collects all spans of this project's crates, and those of others from INFO on.
pub(super) fn layer<S>(provider: &SdkTracerProvider) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'a> LookupSpan<'a> + Send + Sync,
{
    let scope = InstrumentationScope::builder("narad").with_version(env!("CARGO_PKG_VERSION")).build();
    tracing_opentelemetry::layer()
        .with_tracer(provider.tracer_with_scope(scope))
        .with_level(true)
        .with_location(false)
        .with_target(false)
        .with_threads(false)
        .with_tracked_inactivity(false)
        .with_filter(Targets::new().with_default(Level::INFO).with_target("narad", Level::TRACE))
        .boxed()
}

/// Lets requests ask the sampler, because even a span that is not sampled costs much of a produce.
pub(super) fn sample_requests() {
    let sampler = Config::default().sampler;
    set_sampler(Box::new(move |parent: Option<Parent>| {
        let id = parent
            .map_or_else(|| RandomIdGenerator::default().new_trace_id(), |parent| parent.trace_id.into());
        let context = parent.map(|parent| {
            let flags = TraceFlags::default().with_sampled(parent.is_sampled);
            // No sampler looks at the id of the parent, but it must be valid.
            let span = SpanContext::new(id, SpanId::from(1), flags, true, TraceState::NONE);
            Context::new().with_remote_span_context(span)
        });
        let result = sampler.should_sample(context.as_ref(), id, "", &SpanKind::Server, &[], &[]);
        let is_sampled = result.decision == SamplingDecision::RecordAndSample;
        CHOSEN.set((is_sampled && parent.is_none()).then_some(id));
        is_sampled
    }));
}

/// Random ids, except for the trace that the sampler has chosen.
#[derive(Debug)]
struct ChosenIds;

impl IdGenerator for ChosenIds {
    fn new_trace_id(&self) -> TraceId {
        CHOSEN.take().unwrap_or_else(|| RandomIdGenerator::default().new_trace_id())
    }

    fn new_span_id(&self) -> SpanId {
        RandomIdGenerator::default().new_span_id()
    }
}

/// Lets a span begin `waited_ns` before it was created, and leaves out the steps that were quick.
#[derive(Debug)]
struct Steps(BatchSpanProcessor);

impl SpanProcessor for Steps {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    fn on_end(&self, mut span: SpanData) {
        let mut is_step = false;
        span.attributes.retain(|attribute| {
            match (attribute.key.as_str(), &attribute.value) {
                ("level", level) => is_step = level.as_str() == Level::TRACE.as_str(),
                ("waited_ns", Value::I64(nanos)) => {
                    span.start_time -= Duration::from_nanos(nanos.unsigned_abs())
                }
                _ => return true,
            }
            false
        });
        let is_quick = span.end_time < span.start_time + QUICK;
        if !(is_step && is_quick && span.links.is_empty() && span.events.is_empty()) {
            self.0.on_end(span);
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.0.force_flush()
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.0.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.0.set_resource(resource);
    }
}
