//! A span that has not ended, and the fate of its trace.
//!
//! A commit cannot know if a sampled request will come and wait for it. So a trace that is not sampled holds its spans
//! until it ends, and is exported after all if it gets linked with a sampled one. Requests that are not sampled create
//! no spans, so they do not pay for this.

use std::sync::Arc;

use narad_core::internal::trace::QUICK;
use opentelemetry::{
    Context, SpanId,
    trace::{SpanContext, TraceContextExt},
};
use opentelemetry_proto::tonic::trace::v1::{SpanFlags, span::SpanKind, status::StatusCode};
use opentelemetry_sdk::trace::SpanLimits;
use parking_lot::Mutex;

use super::{
    encode::{Encoded, span},
    fields::{Fields, Link},
};
use crate::otlp::queue::Queue;

/// The most spans that a trace holds while it is not sampled.
const MOST_HELD: usize = 256;

/// Says if the spans of a trace are exported. Clones share it.
#[derive(Debug, Clone)]
pub(super) enum Fate {
    Sampled,
    /// Has the spans that have ended, or `None` once the trace is kept.
    Undecided(Arc<Mutex<Option<Vec<Encoded>>>>),
}

impl Fate {
    pub(super) fn new(is_sampled: bool) -> Self {
        if is_sampled { Self::Sampled } else { Self::Undecided(Arc::new(Mutex::new(Some(Vec::new())))) }
    }

    pub(super) fn is_kept(&self) -> bool {
        match self {
            Self::Sampled => true,
            Self::Undecided(held) => held.lock().is_none(),
        }
    }

    /// Exports the spans of the trace, including those that have ended.
    pub(super) fn keep(&self, queue: &Queue<Encoded>) {
        if let Self::Undecided(held) = self {
            held.lock().take().into_iter().flatten().for_each(|span| queue.offer(span));
        }
    }

    fn offer(&self, span: Encoded, queue: &Queue<Encoded>) {
        if let Self::Undecided(held) = self
            && let Some(held) = &mut *held.lock()
        {
            if held.len() < MOST_HELD {
                held.push(span);
            }
            return;
        }
        queue.offer(span);
    }
}

/// A span that has not ended. Times are nanoseconds since 1970.
#[derive(Debug)]
pub(super) struct Open {
    pub(super) fields: Fields,
    /// Has the ids. It is the current context while the span is entered.
    pub(super) context: Context,
    pub(super) fate: Fate,
    /// True for a step without children and links, which is left out if it is quick.
    pub(super) is_optional: bool,
    /// When the span was left for the last time. Others may hold on to it for longer.
    pub(super) left_at: Option<u64>,
    began_at: u64,
    links: u32,
    events: u32,
}

impl Open {
    /// Begins a span. `parent` is its parent in this process.
    pub(super) fn new(
        mut fields: Fields,
        ids: SpanContext,
        parent: Option<SpanId>,
        fate: Fate,
        now: u64,
    ) -> Self {
        let encoded = &mut fields.encoded;
        encoded.bytes(span::TRACE_ID, &ids.trace_id().to_bytes());
        encoded.bytes(span::SPAN_ID, &ids.span_id().to_bytes());
        if let Some(parent) = parent.or(fields.parent_id) {
            encoded.bytes(span::PARENT_ID, &parent.to_bytes());
        }
        let state = ids.trace_state().header();
        if !state.is_empty() {
            encoded.bytes(span::TRACE_STATE, state.as_bytes());
        }
        Self {
            context: Context::new().with_remote_span_context(ids),
            fate,
            is_optional: false,
            left_at: None,
            began_at: now.saturating_sub(fields.waited_ns),
            links: 0,
            events: 0,
            fields,
        }
    }

    /// Returns a link to this span.
    pub(super) fn as_link(&self) -> Link {
        let span = self.context.span();
        let ids = span.span_context();
        Link { trace_id: ids.trace_id(), span_id: ids.span_id(), is_kept: self.fate.is_kept() }
    }

    pub(super) fn add_link(&mut self, to: Link, limits: &SpanLimits, queue: &Queue<Encoded>) {
        self.is_optional = false;
        self.links = self.links.saturating_add(1);
        if self.links <= limits.max_links_per_span {
            self.fields.encoded.nested(span::LINK, |link| {
                link.bytes(span::TRACE_ID, &to.trace_id.to_bytes());
                link.bytes(span::SPAN_ID, &to.span_id.to_bytes());
            });
        }
        if to.is_kept {
            self.fate.keep(queue);
        }
    }

    pub(super) fn add_event(&mut self, event: &Encoded, limits: &SpanLimits) {
        self.is_optional = false;
        self.events = self.events.saturating_add(1);
        if self.events <= limits.max_events_per_span {
            self.fields.encoded.bytes(span::EVENT, &event.0);
        }
    }

    /// Ends the span, and passes it on. It gets `name` unless a field has named it.
    pub(super) fn end(self, name: &str, at: u64, limits: &SpanLimits, queue: &Queue<Encoded>) {
        if self.is_optional && u128::from(at.saturating_sub(self.began_at)) < QUICK.as_nanos() {
            return;
        }
        let Fields { mut encoded, has_name, kind, has_failed, parent_id, .. } = self.fields;
        if !has_name {
            encoded.bytes(span::NAME, name.as_bytes());
        }
        encoded.number(span::KIND, kind.unwrap_or(SpanKind::Internal) as u64);
        encoded.fixed64(span::START, self.began_at);
        encoded.fixed64(span::END, at.max(self.began_at));
        // The lowest bit says that the span is sampled.
        let is_remote = parent_id.map_or(0, |_| SpanFlags::ContextIsRemoteMask as u32);
        encoded.fixed32(span::FLAGS, 1 | SpanFlags::ContextHasIsRemoteMask as u32 | is_remote);
        if has_failed {
            encoded.nested(span::STATUS, |status| status.number(3, StatusCode::Error as u64));
        }
        for (field, dropped) in [
            (span::DROPPED_LINKS, self.links.saturating_sub(limits.max_links_per_span)),
            (span::DROPPED_EVENTS, self.events.saturating_sub(limits.max_events_per_span)),
        ] {
            if dropped > 0 {
                encoded.number(field, dropped.into());
            }
        }
        self.fate.offer(encoded, queue);
    }
}
