//! Collects the spans of this project's crates only: the exporter must not trace itself.

use std::{
    cell::RefCell,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use opentelemetry::{
    ContextGuard, TraceFlags,
    trace::{SpanContext, TraceContextExt},
};
use tokio::sync::mpsc;
use tracing::{
    Event, Level, Subscriber,
    span::{Attributes, Id, Record},
};
use tracing_subscriber::{
    Layer,
    filter::{LevelFilter, Targets},
    layer::Context,
    registry::{LookupSpan, SpanRef},
};

use super::{
    encode::Encoded,
    fields::{self, Fields},
    open::{Fate, Open},
    sampler::Sampler,
};
use crate::otlp::{
    gate::{Gate, Gated},
    queue::Queue,
};

/// The most spans that wait for the collector. At the highest rate, they are made in about 50 ms.
const WAITING: usize = 8192;
/// The bytes of a usual span.
const SPAN_BYTES: usize = 512;

thread_local! {
    /// The entered spans. Log lines, links and calls to other nodes find their ids in OpenTelemetry's current context.
    static ENTERED: RefCell<Vec<(Id, ContextGuard)>> = const { RefCell::new(Vec::new()) };
}

/// Creates the layer that collects spans while `gate` is open, and the queue of finished spans.
pub(in crate::otlp) fn layer<S>(
    sampler: Arc<Sampler>,
    gate: Gate,
) -> (Box<dyn Layer<S> + Send + Sync>, mpsc::Receiver<Encoded>)
where
    S: Subscriber + for<'a> LookupSpan<'a> + Send + Sync,
{
    let (queue, waiting) = Queue::new("spans_dropped", WAITING);
    let targets = Targets::new()
        // All crates of the project.
        .with_target("narad", Level::TRACE)
        // A report that spans cannot be delivered must not create another span.
        .with_target("narad_telemetry::otlp", LevelFilter::OFF);
    (Spans { sampler, queue }.with_filter(Gated { targets, gate }).boxed(), waiting)
}

struct Spans {
    sampler: Arc<Sampler>,
    queue: Queue<Encoded>,
}

impl Spans {
    /// Begins a span that has no parent in this process.
    fn root(&self, mut fields: Fields) -> Open {
        let (trace_id, is_sampled) = match fields.trace_id {
            Some(chosen) => (chosen, true),
            None => {
                let (id, is_sampled) = self.sampler.decide(None);
                (id.into(), is_sampled && !fields.only_if_linked)
            }
        };
        let flags = TraceFlags::default().with_sampled(is_sampled);
        let state = fields.trace_state.take().unwrap_or_default();
        let ids = SpanContext::new(trace_id, self.sampler.new_span_id(), flags, false, state);
        Open::new(fields, ids, None, Fate::new(is_sampled), now())
    }

    fn child(&self, fields: Fields, parent: &mut Open) -> Open {
        parent.is_optional = false;
        let span = parent.context.span();
        let of = span.span_context();
        let state = of.trace_state().clone();
        let ids = SpanContext::new(of.trace_id(), self.sampler.new_span_id(), of.trace_flags(), false, state);
        Open::new(fields, ids, Some(of.span_id()), parent.fate.clone(), now())
    }
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Spans {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let Some(span) = context.span(id) else { return };
        let is_step = *attributes.metadata().level() == Level::TRACE;
        let mut fields = Fields { encoded: Encoded(Vec::with_capacity(SPAN_BYTES)), ..Fields::default() };
        attributes.record(&mut fields);
        let open = match span.parent() {
            Some(parent) => change(Some(parent), |parent| self.child(fields, parent)),
            None => (!is_step).then(|| self.root(fields)),
        };
        if let Some(mut open) = open {
            open.is_optional = is_step;
            span.extensions_mut().insert(open);
        }
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, S>) {
        change(context.span(id), |open| {
            values.record(&mut open.fields);
            if let Some(link) = open.fields.link.take() {
                open.add_link(link, &self.sampler.0.span_limits, &self.queue);
            }
        });
    }

    fn on_follows_from(&self, id: &Id, target: &Id, context: Context<'_, S>) {
        let Some((link, fate)) = change(context.span(target), |open| (open.as_link(), open.fate.clone()))
        else {
            return;
        };
        change(context.span(id), |open| {
            open.add_link(link, &self.sampler.0.span_limits, &self.queue);
            if !link.is_kept && open.fate.is_kept() {
                fate.keep(&self.queue);
            }
        });
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let Some(span) = context.event_span(event) else { return };
        // Outside the span's lock, because a value can log while it is formatted.
        let encoded = fields::event(event, now());
        change(Some(span), |open| {
            open.add_event(&encoded, &self.sampler.0.span_limits);
            open.fields.has_failed |= *event.metadata().level() == Level::ERROR;
        });
    }

    fn on_enter(&self, id: &Id, context: Context<'_, S>) {
        if let Some(ids) = change(context.span(id), |open| open.context.clone()) {
            // This fails only while the thread ends.
            _ = ENTERED.try_with(|entered| entered.borrow_mut().push((id.clone(), ids.attach())));
        }
    }

    fn on_exit(&self, id: &Id, context: Context<'_, S>) {
        change(context.span(id), |open| open.left_at = Some(now()));
        _ = ENTERED.try_with(|entered| {
            let mut entered = entered.borrow_mut();
            entered.iter().rposition(|(other, _)| other == id).map(|at| entered.remove(at))
        });
    }

    fn on_close(&self, id: Id, context: Context<'_, S>) {
        let Some(span) = context.span(&id) else { return };
        let Some(open) = span.extensions_mut().remove::<Open>() else { return };
        let at = open.left_at.unwrap_or_else(now);
        open.end(span.name(), at, &self.sampler.0.span_limits, &self.queue);
    }
}

/// Calls `work` with the span, if it is recorded.
fn change<'a, S: LookupSpan<'a>, T>(
    span: Option<SpanRef<'a, S>>,
    work: impl FnOnce(&mut Open) -> T,
) -> Option<T> {
    let span = span?;
    let mut extensions = span.extensions_mut();
    extensions.get_mut().map(work)
}

/// Returns the nanoseconds since 1970.
fn now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    since.as_nanos().try_into().unwrap_or(u64::MAX)
}
