//! Tracing spans for operations on messages, named after OpenTelemetry's messaging conventions.
//!
//! All spans are at level DEBUG, so without a collector a span costs one read of a static. Keys, payloads and receipts
//! never become attributes.

use narad_core::{
    Error,
    format::Offset,
    internal::trace::{int, is_untraced},
};
use opentelemetry::trace::SpanContext;
use tracing::{
    Span,
    field::{Empty, display},
};

use crate::trace_context::incoming;
pub use crate::trace_context::{context_of, current, link, remote, traceparent};

/// An operation on messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// A producer's messages are checked and stored.
    Send,
    /// Messages are committed to their partitions.
    Commit,
    /// A consumer receives messages.
    Receive,
    /// A consumer acks, renews, releases or rejects a lease.
    Settle,
}

impl Operation {
    const fn name(self) -> &'static str {
        match self {
            Self::Send => "send",
            Self::Commit => "commit",
            Self::Receive => "receive",
            Self::Settle => "settle",
        }
    }

    const fn kind(self) -> &'static str {
        match self {
            Self::Commit => "process",
            other => other.name(),
        }
    }

    /// Returns the kind of its span.
    const fn span_kind(self) -> &'static str {
        match self {
            Self::Send => "producer",
            Self::Receive => "consumer",
            Self::Commit | Self::Settle => "internal",
        }
    }
}

/// Creates the span of an operation on messages of `topic`. It is disabled within a request that is not traced.
pub fn messaging(operation: Operation, topic: &str) -> Span {
    of_group(operation, operation.name(), topic, None)
}

/// Like [`messaging`], with the operation's own `name` and a consumer group.
pub fn of_group(operation: Operation, name: &str, topic: &str, group: Option<&str>) -> Span {
    if is_untraced() { Span::none() } else { create(operation, name, topic, group) }
}

/// Creates the span of a send in the trace of `sender`, or in a new one. It is disabled unless that trace is sampled.
pub fn send_of(sender: Option<SpanContext>, topic: &str) -> Span {
    incoming(sender, || create(Operation::Send, Operation::Send.name(), topic, None))
}

fn create(operation: Operation, name: &str, topic: &str, group: Option<&str>) -> Span {
    tracing::debug_span!(
        "messaging",
        otel.name = format_args!("{} {topic}", operation.name()),
        otel.kind = operation.span_kind(),
        otel.status_code = Empty,
        messaging.system = "narad",
        messaging.destination.name = topic,
        messaging.operation.name = name,
        "messaging.operation.type" = operation.kind(),
        messaging.consumer.group.name = group,
        messaging.destination.partition.id = Empty,
        messaging.message.body.size = Empty,
        messaging.batch.message_count = Empty,
        messaging.narad.offset = Empty,
        "error.type" = Empty,
    )
}

/// Marks the span as failed. `kind` comes from a small set.
pub fn failed(span: &Span, kind: &str) {
    span.record("error.type", kind).record("otel.status_code", "ERROR");
}

/// Marks the span of a commit as failed. A closed log is no failure: its messages are committed once it is open again.
pub fn commit_failed(span: &Span, error: &Error) {
    match error {
        Error::Closed => {}
        Error::Conflict { .. } => failed(span, "conflict"),
        _ => failed(span, "failed"),
    }
}

/// Adds the messages to the span: their number, the partition if they share one, and the size if there is only one.
pub fn messages(span: &Span, messages: impl IntoIterator<Item = (u32, usize)>) {
    if span.is_disabled() {
        return;
    }
    let (mut partition, mut is_one, mut bytes, mut count) = (None, true, 0usize, 0u64);
    for (of, size) in messages {
        is_one &= partition.is_none_or(|before| before == of);
        partition = Some(of);
        (bytes, count) = (bytes.saturating_add(size), count.saturating_add(1));
    }
    if let Some(partition) = partition.filter(|_| is_one) {
        span.record("messaging.destination.partition.id", display(partition));
    }
    if count == 1 {
        span.record("messaging.message.body.size", int(bytes));
    }
    span.record("messaging.batch.message_count", int(count));
}

/// Adds the offset of the first message.
pub fn offset(span: &Span, first: Offset) {
    span.record("messaging.narad.offset", int(first.get()));
}

/// Creates the span of a call that the node `from` has made within the span `traceparent`.
pub fn call_of_node(call: &str, from: &str, traceparent: &str) -> Span {
    incoming(remote(traceparent, None), || {
        tracing::debug_span!(
            parent: None,
            "call",
            otel.name = call,
            otel.kind = "server",
            narad.caller = from,
        )
    })
}
