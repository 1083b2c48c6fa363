//! `/v1/backups`: starts and cancels backups, and reports their progress.

use axum::{
    Extension, Json,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use narad_broker::{
    BrokerError, Session,
    internal::backup::{BackupReport, BackupState},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    ApiError,
    requests::params::{NamePath, json_body},
};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewBackup {
    /// A directory on the broker's machine that is empty or does not exist, as an absolute path, or the URL of an object store.
    to: String,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "BackupState")]
enum State {
    Running,
    Done,
    Failed,
}

/// A backup, as clients see it.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Backup")]
pub(crate) struct BackupObject {
    id: String,
    to: String,
    state: State,
    /// Why it failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    begun_at_ms: i64,
    /// How long it has taken.
    took_ms: u64,
    /// The number of topics, once it is done.
    #[serde(skip_serializing_if = "Option::is_none")]
    topics: Option<usize>,
    /// The number of links and other entries that are not in it, once it is done. `backup.json` names them.
    #[serde(skip_serializing_if = "Option::is_none")]
    left_out: Option<usize>,
    files: u64,
    /// The bytes of all files.
    total_bytes: u64,
    /// The bytes of files that are linked instead of copied.
    linked_bytes: u64,
    /// The bytes that are copied so far.
    copied_bytes: u64,
    /// How long the broker's writes had to wait, in microseconds, once it is done.
    #[serde(skip_serializing_if = "Option::is_none")]
    paused_us: Option<u64>,
}

impl From<BackupReport> for BackupObject {
    fn from(report: BackupReport) -> Self {
        let number = |number: u128| u64::try_from(number).unwrap_or(u64::MAX);
        let (mut error, mut done) = (None, None);
        let state = match report.state {
            BackupState::Running => State::Running,
            BackupState::Done { topics, left_out, paused } => {
                done = Some((topics, left_out, paused));
                State::Done
            }
            BackupState::Failed { error: reason } => {
                error = Some(reason);
                State::Failed
            }
        };
        Self {
            id: report.id,
            to: report.to,
            state,
            error,
            begun_at_ms: report.begun_at_ms,
            took_ms: number(report.took.as_millis()),
            topics: done.map(|(topics, ..)| topics),
            left_out: done.map(|(_, left_out, _)| left_out),
            files: report.files,
            total_bytes: report.total_bytes,
            linked_bytes: report.linked_bytes,
            copied_bytes: report.copied_bytes,
            paused_us: done.map(|(.., paused)| number(paused.as_micros())),
        }
    }
}

/// Backups since the broker has started, the newest first.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Backups")]
pub(crate) struct BackupList {
    backups: Vec<BackupObject>,
}

pub(crate) async fn begin(Extension(session): Extension<Session>, body: Bytes) -> Result<Response, ApiError> {
    let NewBackup { to } = json_body(&body)?;
    let backup = BackupObject::from(session.begin_backup(&to).await?);
    Ok((StatusCode::ACCEPTED, Json(backup)).into_response())
}

pub(crate) async fn list(Extension(session): Extension<Session>) -> Result<Response, ApiError> {
    let backups = session.backups()?.into_iter().map(BackupObject::from).collect();
    Ok(Json(BackupList { backups }).into_response())
}

pub(crate) async fn describe(
    Extension(session): Extension<Session>,
    NamePath(id): NamePath,
) -> Result<Response, ApiError> {
    match session.backups()?.into_iter().find(|backup| backup.id == id) {
        Some(backup) => Ok(Json(BackupObject::from(backup)).into_response()),
        None => Err(BrokerError::NoBackup(id).into()),
    }
}

pub(crate) async fn cancel(
    Extension(session): Extension<Session>,
    NamePath(id): NamePath,
) -> Result<Response, ApiError> {
    Ok(Json(BackupObject::from(session.cancel_backup(&id).await?)).into_response())
}
