//! The spans of consumers' calls, and the errors of all calls with messages.

use narad_core::{
    format::Headers,
    internal::trace::{Scope, int, is_traced, is_untraced},
};
use narad_queue::{
    incoming,
    leases::{Amended, Receipt},
    spans,
    spans::Operation,
};
use tracing::Span;

use super::{headers::trace_context, settle::name_of};
use crate::{
    BrokerError, ErrorKind,
    shard::{LeaseChange, LeaseOutcomes},
    topics::TopicEntry,
};

/// The most links of a span for a batch of records.
const MAX_LINKS: usize = 128;

/// Returns the scope of a request whose protocol has no trace context but that in the `headers` of a record. Without
/// one, the request stays in the trace of its front end, or begins its own.
pub(crate) fn request_scope(name: &str, headers: Option<&Headers>) -> Scope {
    let parent = headers.and_then(trace_context).and_then(|(parent, state)| spans::remote(parent, state));
    if parent.is_none() && (is_traced() || is_untraced()) {
        return Scope::current();
    }
    Scope::of_request(incoming(parent, || {
        tracing::debug_span!(
            parent: None,
            "request",
            otel.name = name,
            otel.kind = "server",
        )
    }))
}

/// Links a span to the traces that the `headers` of its records name.
pub(super) fn link_senders<'h>(span: &Span, headers: impl Iterator<Item = &'h Headers>) {
    if !span.is_disabled() {
        let senders =
            headers.filter_map(trace_context).filter_map(|(parent, state)| spans::remote(parent, state));
        senders.take(MAX_LINKS).for_each(|sender| spans::link(span, sender));
    }
}

/// Creates the span of a call that changes leases. It has the name that all changes have, or `settle` if they differ.
pub(super) fn settling(changes: &[(Receipt, LeaseChange)], entry: &TopicEntry, group: Option<&str>) -> Span {
    let mut names = changes.iter().map(|(_, how)| name_of(how));
    let name = names.next().filter(|first| names.all(|name| name == *first)).unwrap_or("settle");
    let span = spans::of_group(Operation::Settle, name, &entry.topic.name, group);
    if changes.len() != 1 {
        span.record("messaging.batch.message_count", int(changes.len()));
    }
    span
}

/// Marks the span as failed, with the kind of the error as `error.type`.
pub(super) fn failed(span: &Span, error: &BrokerError) {
    let kind = match error.kind() {
        ErrorKind::Invalid => "invalid",
        ErrorKind::Forbidden => "forbidden",
        ErrorKind::NotFound => "not_found",
        ErrorKind::Conflict => "conflict",
        ErrorKind::Mismatch => "mismatch",
        ErrorKind::Gone => "gone",
        ErrorKind::TooLarge => "too_large",
        ErrorKind::TooMany => "too_many",
        ErrorKind::Unavailable => "unavailable",
        ErrorKind::Failed => "failed",
    };
    spans::failed(span, kind);
}

/// Marks the span with the first error of `outcomes`, if there is one.
pub(super) fn failed_if_any(span: &Span, outcomes: &LeaseOutcomes) {
    let error = outcomes.iter().find_map(|outcome| match outcome {
        Ok(Amended::LeaseGone) => Some(&BrokerError::LeaseGone),
        outcome => outcome.as_ref().err(),
    });
    error.inspect(|error| failed(span, error));
}
