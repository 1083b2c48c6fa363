//! `/healthz`, `/readyz` and `/metrics`.

use axum::{
    Extension, Json,
    extract::State,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use narad_broker::{Readiness, Session, security::Access};
use schemars::JsonSchema;
use serde::Serialize;

use crate::{ApiError, App, exposition};

/// The answer of `/healthz`.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Alive {
    status: &'static str,
}

/// The answer of `/readyz`.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Ready {
    status: &'static str,
    /// What does not work, although the server is ready. Topics and groups are named only to a user with a grant.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    degraded: Vec<String>,
}

/// Answers 200 until the shutdown begins.
pub(crate) async fn alive(State(app): State<App>) -> Result<Response, ApiError> {
    if app.0.stop.has_begun() {
        return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "the server is shutting down"));
    }
    Ok(Json(Alive { status: "ok" }).into_response())
}

/// Answers 200 once every partition was opened or found to be damaged, unless clients should go elsewhere.
pub(crate) async fn ready(
    State(app): State<App>,
    Extension(session): Extension<Session>,
) -> Result<Response, ApiError> {
    let is_stranger = app.broker().access() == Access::Users && session.caller().name().is_none();
    let readiness =
        if is_stranger { app.broker().public_readiness().await } else { session.readiness().await };
    match readiness {
        Readiness::Starting { reason } => {
            Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {reason}")).retry_after(1))
        }
        Readiness::Ready { degraded } => Ok(Json(Ready { status: "ready", degraded }).into_response()),
    }
}

/// Answers with the metrics as Prometheus text.
pub(crate) async fn metrics(Extension(session): Extension<Session>) -> Response {
    let text = exposition::metrics_text(&session.metrics().await);
    ([(header::CONTENT_TYPE, exposition::CONTENT_TYPE)], text).into_response()
}
