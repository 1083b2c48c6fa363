//! Creates spans with `tracing`, and decodes what a collector would get.

use std::sync::Arc;

use narad_core::internal::trace::Parent;
use opentelemetry::trace::TraceContextExt;
use opentelemetry_proto::tonic::{
    collector::trace::v1::ExportTraceServiceRequest,
    common::v1::any_value::Value,
    resource::v1::Resource,
    trace::v1::{Span, span::SpanKind, status::StatusCode},
};
use opentelemetry_sdk::trace::Sampler as Rule;
use prost::Message;
use tracing::{debug_span, field::Empty, trace_span};
use tracing_subscriber::layer::SubscriberExt;

use super::{Sampler, layer, requests};
use crate::otlp::{gate::Gate, requests::MAX_BYTES};

const OURS: &str = "narad_broker";
const HOUR_NS: i64 = 3_600_000_000_000;

fn sampler(rule: Rule) -> Sampler {
    let mut sampler = Sampler::default();
    sampler.0.sampler = Box::new(rule);
    sampler
}

/// Returns the spans that `work` exports, in the order in which they leave.
fn exported(rule: Rule, work: impl FnOnce(&Gate)) -> Vec<Span> {
    let gate = Gate::new();
    let (layer, mut waiting) = layer(Arc::new(sampler(rule)), gate.clone());
    tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || work(&gate));
    let spans: Vec<_> = std::iter::from_fn(|| waiting.try_recv().ok()).collect();
    let requests = requests(&spans, &Resource::default());
    assert!(requests.iter().all(|request| request.len() <= MAX_BYTES));
    let requests = requests.into_iter().map(|bytes| ExportTraceServiceRequest::decode(bytes).unwrap());
    requests
        .flat_map(|one| one.resource_spans)
        .flat_map(|of| of.scope_spans)
        .flat_map(|of| of.spans)
        .collect()
}

fn names(spans: &[Span]) -> Vec<&str> {
    spans.iter().map(|span| span.name.as_str()).collect()
}

#[test]
fn spans_are_made_while_the_gate_is_open() {
    let spans = exported(Rule::AlwaysOn, |gate| {
        for (name, is_open) in [("a", true), ("b", false), ("c", false), ("d", true)] {
            gate.set(is_open);
            drop(debug_span!(target: OURS, "gated", otel.name = name));
        }
    });

    assert_eq!(names(&spans), ["a", "d"]);
}

#[test]
fn attributes_keep_their_types() {
    let long = "ö".repeat(20_000);

    let spans = exported(Rule::AlwaysOn, |_| {
        let span = debug_span!(target: OURS, "work", a = -1, b = 7u64, c = true, d = 0.5, e = %long, f = u64::MAX, g = Empty);
        span.record("g", "late");
    });

    let values: Vec<_> =
        spans[0].attributes.iter().map(|pair| pair.value.clone().unwrap().value.unwrap()).collect();
    let expected = [
        Value::IntValue(-1),
        Value::IntValue(7),
        Value::BoolValue(true),
        Value::DoubleValue(0.5),
        Value::StringValue(long),
        Value::StringValue(u64::MAX.to_string()),
        Value::StringValue("late".to_owned()),
    ];
    assert!(values == expected);
}

#[test]
fn a_request_continues_the_trace_of_its_parent() {
    let mut current = None;

    let spans = exported(Rule::AlwaysOff, |_| {
        let _request = debug_span!(
            target: OURS,
            "request",
            otel.kind = "server",
            otel.trace_id = 5u128,
            otel.parent_id = 6u64,
            otel.trace_state = "a=b",
        )
        .entered();
        let _send = debug_span!(target: OURS, "send").entered();
        current = Some(opentelemetry::Context::current().span().span_context().clone());
        tracing::error!(target: OURS, bytes = 3, "it failed");
    });

    let [send, request] = &*spans else { panic!("{spans:?}") };
    assert_eq!(
        (&*request.trace_id, &*request.parent_span_id),
        (&5u128.to_be_bytes()[..], &6u64.to_be_bytes()[..])
    );
    assert_eq!((request.kind(), &request.status, request.flags), (SpanKind::Server, &None, 0x301));
    assert_eq!((&send.trace_id, &send.parent_span_id), (&request.trace_id, &request.span_id));
    assert_eq!(
        (send.kind(), &*send.trace_state, &*send.events[0].name),
        (SpanKind::Internal, "a=b", "it failed")
    );
    assert_eq!(send.status.as_ref().unwrap().code(), StatusCode::Error);
    assert_eq!(current.unwrap().span_id().to_bytes(), *send.span_id);
    assert!(!opentelemetry::Context::current().has_active_span());
}

#[test]
fn a_trace_that_is_not_sampled_is_exported_whole_once_a_sampled_span_links_to_it() {
    let spans = exported(Rule::AlwaysOff, |_| {
        let request = debug_span!(target: OURS, "request", otel.trace_id = 5u128);
        let unrelated = debug_span!(target: OURS, "unrelated");
        let commit = debug_span!(target: OURS, "commit");
        drop(debug_span!(target: OURS, parent: &unrelated, "unrelated child"));
        drop(debug_span!(target: OURS, parent: &commit, "before"));
        request.follows_from(&commit);
        drop(debug_span!(target: OURS, parent: &commit, "after"));
    });

    assert_eq!(names(&spans), ["before", "after", "commit", "request"]);
    assert_eq!(spans[3].links[0].span_id, spans[2].span_id);
}

#[test]
fn the_commit_of_requests_that_are_not_traced_is_not_sampled() {
    let spans =
        exported(Rule::AlwaysOn, |_| drop(debug_span!(target: OURS, "commit", otel.only_if_linked = true)));

    assert_eq!(spans, []);
}

#[test]
fn a_step_needs_a_parent_and_must_take_a_while() {
    let spans = exported(Rule::AlwaysOn, |_| {
        drop(trace_span!(target: OURS, "orphan", waited_ns = HOUR_NS));
        let _commit = debug_span!(target: OURS, "commit").entered();
        drop(trace_span!(target: OURS, "slow", waited_ns = HOUR_NS));
        (0..100).for_each(|_| drop(trace_span!(target: OURS, "quick")));
    });

    assert_eq!(spans[0].name, "slow");
    assert!(spans[0].end_time_unix_nano - spans[0].start_time_unix_nano >= HOUR_NS.cast_unsigned());
    // A busy machine can make any step slow.
    let mut quick = spans.iter().filter(|span| span.name == "quick");
    assert!(quick.all(|span| span.end_time_unix_nano - span.start_time_unix_nano >= 100_000));
}

#[test]
fn links_beyond_the_limit_are_counted() {
    let spans = exported(Rule::AlwaysOn, |_| {
        let receive = debug_span!(target: OURS, "receive", otel.link = Empty);
        (0..130).for_each(|_| _ = receive.record("otel.link", &[7u8; 25][..]));
    });

    assert_eq!((spans[0].links.len(), spans[0].dropped_links_count), (128, 2));
}

#[test]
fn a_large_batch_leaves_in_parts_with_every_span_once() {
    let expected: Vec<_> = (0..512).map(|number| format!("{number:>10000}")).collect();

    let spans = exported(Rule::AlwaysOn, |_| {
        expected.iter().for_each(|name| drop(debug_span!(target: OURS, "large", otel.name = name)));
    });

    assert!(names(&spans) == expected);
}

#[test]
fn a_parent_decides_if_the_sampler_says_so() {
    let sampler = sampler(Rule::ParentBased(Box::new(Rule::TraceIdRatioBased(0.0))));
    let with_parent = |is_sampled| sampler.decide(Some(Parent { trace_id: 5, is_sampled }));

    assert_eq!((with_parent(true), with_parent(false)), ((5, true), (5, false)));
    assert!(!sampler.decide(None).1);
}
