//! Holds the span of a request in a protocol other than HTTP. Its name and fields follow the conventions for RPC in
//! version 1.44.0 of OpenTelemetry's semantic conventions.

use narad_core::internal::trace::Scope;
use narad_queue::{incoming, spans::failed};
use tracing::{Level, Span, field::Empty, level_filters::LevelFilter};

/// The span of a request without an answer. Dropping it marks the request as cancelled.
#[derive(Debug)]
pub struct CallSpan(Span);

impl CallSpan {
    /// Begins the span of the request `method` of the protocol `system`. It is disabled if the request is not sampled.
    pub fn new(system: &'static str, method: &'static str) -> Self {
        if LevelFilter::current() < Level::DEBUG {
            return Self(Span::none());
        }
        Self(incoming(None, || {
            tracing::debug_span!(
                parent: None,
                "request",
                otel.name = %method,
                otel.kind = "server",
                otel.status_code = Empty,
                rpc.system.name = system,
                rpc.method = method,
                rpc.response.status_code = Empty,
                "error.type" = Empty,
            )
        }))
    }

    /// Runs `work` as a part of the request.
    pub fn run<F: Future + Unpin>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        Scope::of_request(self.0.clone()).run(work)
    }

    /// Records the code of the answer, and ends the span. `has_failed` is true if the server is at fault.
    pub fn answered(mut self, code: &str, has_failed: bool) {
        let span = std::mem::replace(&mut self.0, Span::none());
        span.record("rpc.response.status_code", code);
        if has_failed {
            failed(&span, code);
        }
    }
}

impl Drop for CallSpan {
    fn drop(&mut self) {
        if !self.0.is_disabled() {
            failed(&self.0, "cancelled");
        }
    }
}
