//! `/v1/restores`: brings one topic of a backup back, and reports the outcome.

use axum::{
    Extension, Json,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use narad_broker::{
    Session,
    internal::{self, RestoreReport},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    ApiError,
    requests::params::{NamePath, json_body},
};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewRestore {
    /// The URL of the backup, or its absolute path on the machine of a single broker.
    from: String,
    /// The topic's name in the backup.
    topic: String,
    /// Restores a copy under this name.
    #[serde(rename = "as")]
    new_name: Option<String>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "RestoreState")]
enum State {
    Running,
    Done,
    Failed,
}

/// A restore, as clients see it.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Restore")]
pub(crate) struct RestoreObject {
    id: String,
    /// The name that the topic gets.
    topic: String,
    state: State,
    /// Why it failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    /// The segments that were damaged in the backup, once it is done. They are restored as they are. Absent if that
    /// is no longer known.
    #[serde(skip_serializing_if = "Option::is_none")]
    damaged: Option<Vec<String>>,
}

impl From<RestoreReport> for RestoreObject {
    fn from(RestoreReport { id, topic, outcome }: RestoreReport) -> Self {
        let (state, error, damaged) = match outcome {
            None => (State::Running, None, None),
            Some(Ok(damaged)) => (State::Done, None, damaged),
            Some(Err(error)) => (State::Failed, Some(error), None),
        };
        Self { id, topic, state, error, damaged }
    }
}

pub(crate) async fn begin(Extension(session): Extension<Session>, body: Bytes) -> Result<Response, ApiError> {
    let NewRestore { from, topic, new_name } = json_body(&body)?;
    let report = session.begin_restore(internal::NewRestore { from, topic, new_name }).await?;
    Ok((StatusCode::ACCEPTED, Json(RestoreObject::from(report))).into_response())
}

pub(crate) async fn describe(
    Extension(session): Extension<Session>,
    NamePath(id): NamePath,
) -> Result<Response, ApiError> {
    Ok(Json(RestoreObject::from(session.restore_report(id).await?)).into_response())
}
