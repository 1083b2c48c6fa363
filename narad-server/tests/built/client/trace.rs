//! The trace context goes from each sender to its message, and from there to the handler.

use std::collections::BTreeMap;

use narad_client::NewMessage;
use opentelemetry::{
    Context, SpanId, TraceFlags, TraceId,
    trace::{FutureExt, SpanContext, TraceContextExt},
};
use tokio::{sync::mpsc, time::timeout};

use super::{DEADLINE, broker_with, text};

fn span(number: u8, flags: TraceFlags, state: &str) -> SpanContext {
    let state = if state.is_empty() { Default::default() } else { state.parse().unwrap() };
    SpanContext::new(TraceId::from_bytes([number; 16]), SpanId::from_bytes([number; 8]), flags, true, state)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_handler_runs_in_the_context_of_its_sender() {
    let (_broker, client) = broker_with(|topic| topic).await;
    let sampled = span(1, TraceFlags::SAMPLED, "vendor=a,other=b");
    let unsampled = span(2, TraceFlags::NOT_SAMPLED, "");
    let own = "00-03030303030303030303030303030303-0303030303030303-01";
    let producer = client.producer("t");
    for (message, span) in [
        (NewMessage::new("sampled"), &sampled),
        (NewMessage::new("unsampled"), &unsampled),
        (NewMessage::new("none"), &SpanContext::NONE),
        (NewMessage::new("own").header("traceparent", own), &sampled),
        (NewMessage::new("malformed").header("traceparent", "00-1-2"), &sampled),
    ] {
        let context = Context::new().with_remote_span_context(span.clone());
        producer.send(message).with_context(context).await.unwrap();
    }
    producer.close().await.unwrap();
    let (report, mut reports) = mpsc::unbounded_channel();

    let worker = client.worker("t", move |message| {
        let report = report.clone();
        async move {
            tokio::task::yield_now().await;
            Ok(report.send((text(&message).to_owned(), Context::current().span().span_context().clone()))?)
        }
    });
    let mut seen = BTreeMap::new();
    let all_seen = async {
        while seen.len() < 5 {
            seen.extend(reports.recv().await);
        }
    };
    timeout(DEADLINE, worker.run_until(all_seen)).await.unwrap().unwrap();

    assert_eq!(seen["sampled"], sampled);
    assert_eq!(seen["unsampled"], unsampled);
    assert_eq!(seen["own"], span(3, TraceFlags::SAMPLED, ""));
    assert!(!seen["none"].is_valid() && !seen["malformed"].is_valid());
}
