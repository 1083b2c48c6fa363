//! Holds the span of a request from its arrival to its answer, in each protocol.

use axum::http::Method;
use narad_core::internal::trace::Scope;
use narad_queue::spans::failed;
use tracing::Span;

use crate::spans;

/// The span of a request without an answer. Dropping it marks the request as cancelled, as when its connection breaks.
#[derive(Debug)]
pub struct RequestSpan(Span);

impl RequestSpan {
    /// Takes a span from [`spans::request`], which got `label` for the `method`.
    pub fn new(span: Span, label: &str, method: &Method) -> Self {
        if !span.is_disabled() && label != method.as_str() {
            span.record("http.request.method_original", method.as_str());
        }
        Self(span)
    }

    /// Returns the scope that the request runs in.
    pub fn scope(&self) -> Scope {
        Scope::of_request(self.0.clone())
    }

    /// See [`spans::routed`].
    pub(crate) fn routed(&self, method: &'static str, route: &str) {
        spans::routed(&self.0, method, route);
    }

    /// Records the status of the answer, and ends the span.
    pub fn answered(&mut self, status: u16) {
        spans::answered(&std::mem::replace(&mut self.0, Span::none()), status);
    }
}

impl Drop for RequestSpan {
    fn drop(&mut self) {
        if !self.0.is_disabled() {
            failed(&self.0, "cancelled");
        }
    }
}
