//! `/v1/users/{user}/tokens`: create, list and delete API tokens.

use std::time::Duration;

use axum::{
    Extension, Json,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use narad_broker::{NewToken, Session, Token, UpTo};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    ApiError,
    requests::params::{NamePath, PairPath, optional_json_body},
};

/// 100 years, in milliseconds.
const LONGEST: u64 = 100 * 365 * 24 * 3_600_000;

/// A token or an access key to create.
#[derive(Deserialize, Default, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct CreateBody {
    /// What the token is for; at most 200 bytes.
    #[serde(default)]
    #[schemars(length(max = 200))]
    description: String,
    /// How long the token is valid. If absent, it never expires.
    expires_in_ms: Option<UpTo<LONGEST>>,
}

impl From<CreateBody> for NewToken {
    fn from(CreateBody { description, expires_in_ms }: CreateBody) -> Self {
        Self { description, expires_in: expires_in_ms.map(|ms| Duration::from_millis(ms.into())) }
    }
}

/// A token, as clients see it.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Token")]
pub(crate) struct TokenObject<'a> {
    /// Identifies the token among its user's tokens.
    id: &'a str,
    /// The token itself. It is returned only when the token is created.
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<&'a str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    description: &'a str,
    created_at_ms: i64,
    /// Absent if the token never expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at_ms: Option<i64>,
}

impl<'a> TokenObject<'a> {
    fn new(record: &'a Token, token: Option<&'a str>) -> Self {
        Self {
            id: record.id(),
            token,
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
    let (token, record) = session.create_token(&user, body.into()).await?;
    Ok((StatusCode::CREATED, Json(TokenObject::new(&record, token.expose_text()))).into_response())
}

pub(crate) async fn list(
    Extension(session): Extension<Session>,
    NamePath(user): NamePath,
) -> Result<Response, ApiError> {
    let tokens = session.tokens(&user).await?;
    let objects: Vec<_> = tokens.iter().map(|token| TokenObject::new(token, None)).collect();
    Ok(Json(objects).into_response())
}

pub(crate) async fn delete(
    Extension(session): Extension<Session>,
    PairPath(user, id): PairPath,
) -> Result<StatusCode, ApiError> {
    session.delete_token(&user, &id).await?;
    Ok(StatusCode::NO_CONTENT)
}
