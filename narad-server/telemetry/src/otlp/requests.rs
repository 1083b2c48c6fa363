//! Encodes the requests of the log, and splits those that are too large for a collector.

use hyper::body::Bytes;
use opentelemetry_proto::tonic::{collector::logs::v1::ExportLogsServiceRequest, logs::v1::LogRecord};
use prost::Message;

/// The largest request, in bytes. By default, collectors take 4 MiB over gRPC, and nginx takes 1 MiB.
pub(super) const MAX_BYTES: usize = 1_000_000;

/// Returns the lists of events, one for each scope.
fn lists(request: &mut ExportLogsServiceRequest) -> impl Iterator<Item = &mut Vec<LogRecord>> {
    request.resource_logs.iter_mut().flat_map(|of| &mut of.scope_logs).map(|scope| &mut scope.log_records)
}

/// Encodes `request` as one or more requests. Only one with a single event can exceed the limit.
pub(super) fn encoded(mut request: ExportLogsServiceRequest) -> Vec<Bytes> {
    let bytes = request.encode_to_vec();
    let items: usize = lists(&mut request).map(|list| list.len()).sum();
    if bytes.len() <= MAX_BYTES || items <= 1 {
        return vec![bytes.into()];
    }
    drop(bytes);
    let (mut second, mut left) = (request.clone(), items / 2);
    for (first, second) in lists(&mut request).zip(lists(&mut second)) {
        first.truncate(left);
        second.drain(..first.len());
        left -= first.len();
    }
    [encoded(request), encoded(second)].concat()
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::logs::v1::{ResourceLogs, ScopeLogs};

    use super::*;

    #[test]
    fn a_large_batch_leaves_in_parts_with_every_event_once() {
        let event =
            |number: usize| LogRecord { severity_text: format!("{number:>10000}"), ..LogRecord::default() };
        let scope = |numbers: std::ops::Range<usize>| ScopeLogs {
            log_records: numbers.map(event).collect(),
            ..ScopeLogs::default()
        };
        let scope_logs = vec![scope(0..1), scope(1..512)];
        let resource_logs = vec![ResourceLogs { scope_logs, ..ResourceLogs::default() }];

        let parts = encoded(ExportLogsServiceRequest { resource_logs });

        assert!(parts.iter().all(|part| part.len() <= MAX_BYTES));
        let mut events = Vec::new();
        for part in parts {
            lists(&mut ExportLogsServiceRequest::decode(part).unwrap()).for_each(|list| events.append(list));
        }
        assert!(events == (0..512).map(event).collect::<Vec<_>>());
    }
}
