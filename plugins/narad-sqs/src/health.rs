//! Answers the health checks of a load balancer. They need no signature, so they say nothing about queues.

use axum::{
    http::{Method, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
};
use narad_broker::Readiness;

use crate::{actions::State, wire};

/// A health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Check {
    Alive,
    Ready,
}

impl Check {
    /// Returns the check that a request asks for. A queue can have the name of a check, so an action comes first.
    pub(crate) fn of(request: &Parts) -> Option<Self> {
        let check = match request.uri.path() {
            "/healthz" => Self::Alive,
            // ElasticMQ has the second path.
            "/readyz" | "/health" => Self::Ready,
            _ => return None,
        };
        let has_action = request.headers.contains_key(wire::TARGET) || wire::has_action_in_url(request);
        (matches!(request.method, Method::GET | Method::HEAD | Method::OPTIONS) && !has_action)
            .then_some(check)
    }

    pub(crate) async fn answer(self, state: &State) -> Response {
        let (status, body) = match self {
            _ if state.stop.has_begun() => {
                (StatusCode::SERVICE_UNAVAILABLE, r#"{"error":"the server is shutting down"}"#)
            }
            Self::Alive => (StatusCode::OK, r#"{"status":"ok"}"#),
            Self::Ready => match state.broker.readiness().await {
                Readiness::Ready { .. } => (StatusCode::OK, r#"{"status":"ready"}"#),
                Readiness::Starting { .. } => (StatusCode::SERVICE_UNAVAILABLE, r#"{"error":"not ready"}"#),
            },
        };
        let headers = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")];
        (status, headers, body).into_response()
    }
}
