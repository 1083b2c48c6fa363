//! Measures what the spans of a produce cost while tracing is off.
#![allow(missing_docs, reason = "a benchmark")]

use axum::http::HeaderMap;
use criterion::{Criterion, criterion_group, criterion_main};
use narad_http::spans::{answered, request};
use narad_queue::spans::{Operation, current, messages, messaging};

fn untraced_produce(criterion: &mut Criterion) {
    let headers = HeaderMap::new();
    criterion.bench_function("the spans of a produce without tracing", |bencher| {
        bencher.iter(|| {
            let span =
                request("POST", Some("/v1/topics/{topic}/produce"), "http", "/v1/topics/t/produce", &headers);
            let send = messaging(Operation::Send, "t");
            messages(&send, [(0, 256)]);
            assert!(current().is_none());
            answered(&span, 202);
        });
    });
}

criterion_group!(benches, untraced_produce);
criterion_main!(benches);
