//! Encodes requests, and splits those that are too large for a collector.

use hyper::body::Bytes;
use opentelemetry_proto::tonic::collector::{
    logs::v1::ExportLogsServiceRequest, trace::v1::ExportTraceServiceRequest,
};
use prost::Message;

/// The largest request, in bytes. By default, collectors take 4 MiB over gRPC, and nginx takes 1 MiB.
const MAX_BYTES: usize = 1_000_000;

/// A request with lists of items that can be sent apart.
pub(super) trait Divisible: Message + Clone {
    /// A span or a log event.
    type Item;

    /// Returns the lists of items, one for each scope.
    fn lists(&mut self) -> impl Iterator<Item = &mut Vec<Self::Item>>;
}

impl Divisible for ExportTraceServiceRequest {
    type Item = opentelemetry_proto::tonic::trace::v1::Span;

    fn lists(&mut self) -> impl Iterator<Item = &mut Vec<Self::Item>> {
        self.resource_spans.iter_mut().flat_map(|of| &mut of.scope_spans).map(|scope| &mut scope.spans)
    }
}

impl Divisible for ExportLogsServiceRequest {
    type Item = opentelemetry_proto::tonic::logs::v1::LogRecord;

    fn lists(&mut self) -> impl Iterator<Item = &mut Vec<Self::Item>> {
        self.resource_logs.iter_mut().flat_map(|of| &mut of.scope_logs).map(|scope| &mut scope.log_records)
    }
}

/// Encodes `request` as one or more requests. Only one with a single item can exceed the limit.
pub(super) fn encoded<R: Divisible>(mut request: R) -> Vec<Bytes> {
    let bytes = request.encode_to_vec();
    let items: usize = request.lists().map(|list| list.len()).sum();
    if bytes.len() <= MAX_BYTES || items <= 1 {
        return vec![bytes.into()];
    }
    drop(bytes);
    let (mut second, mut left) = (request.clone(), items / 2);
    for (first, second) in request.lists().zip(second.lists()) {
        first.truncate(left);
        second.drain(..first.len());
        left -= first.len();
    }
    [encoded(request), encoded(second)].concat()
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span};

    use super::*;

    #[test]
    fn a_large_batch_leaves_in_parts_with_every_span_once() {
        let span = |number: usize| Span { name: format!("{number:>10000}"), ..Span::default() };
        let scope = |numbers: std::ops::Range<usize>| ScopeSpans {
            spans: numbers.map(span).collect(),
            ..ScopeSpans::default()
        };
        let scope_spans = vec![scope(0..1), scope(1..512)];
        let resource_spans = vec![ResourceSpans { scope_spans, ..ResourceSpans::default() }];

        let parts = encoded(ExportTraceServiceRequest { resource_spans });

        assert!(parts.iter().all(|part| part.len() <= MAX_BYTES));
        let mut spans = Vec::new();
        for part in parts {
            ExportTraceServiceRequest::decode(part).unwrap().lists().for_each(|list| spans.append(list));
        }
        assert!(spans == (0..512).map(span).collect::<Vec<_>>());
    }
}
