//! `/v1/users/{user}/keys`: create, list and delete access keys.

use axum::{
    Extension, Json,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use narad_broker::{Session, Token, security::access_key_id};
use schemars::JsonSchema;
use serde::Serialize;

use super::tokens::CreateBody;
use crate::{
    ApiError,
    requests::params::{NamePath, PairPath, optional_json_body},
};

/// An access key, with which clients of SQS sign their requests.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "AccessKey")]
pub(crate) struct KeyObject<'a> {
    access_key_id: String,
    /// It is returned only when the key is created.
    #[serde(skip_serializing_if = "Option::is_none")]
    secret_access_key: Option<&'a str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    description: &'a str,
    created_at_ms: i64,
    /// Absent if the key never expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at_ms: Option<i64>,
}

impl<'a> KeyObject<'a> {
    fn new(user: &str, record: &'a Token, secret_access_key: Option<&'a str>) -> Self {
        Self {
            access_key_id: access_key_id(user, record),
            secret_access_key,
            description: &record.description,
            created_at_ms: record.created_at_ms,
            expires_at_ms: record.expires_at_ms,
        }
    }
}

pub(crate) async fn create(
    Extension(session): Extension<Session>,
    NamePath(user): NamePath,
    body: Bytes,
) -> Result<Response, ApiError> {
    let body: CreateBody = optional_json_body(&body)?;
    let (secret, record) = session.create_access_key(&user, body.into()).await?;
    Ok((StatusCode::CREATED, Json(KeyObject::new(&user, &record, secret.expose_text()))).into_response())
}

pub(crate) async fn list(
    Extension(session): Extension<Session>,
    NamePath(user): NamePath,
) -> Result<Response, ApiError> {
    let keys = session.access_keys(&user).await?;
    let objects: Vec<_> = keys.iter().map(|key| KeyObject::new(&user, key, None)).collect();
    Ok(Json(objects).into_response())
}

pub(crate) async fn delete(
    Extension(session): Extension<Session>,
    PairPath(user, id): PairPath,
) -> Result<StatusCode, ApiError> {
    session.delete_access_key(&user, &id).await?;
    Ok(StatusCode::NO_CONTENT)
}
