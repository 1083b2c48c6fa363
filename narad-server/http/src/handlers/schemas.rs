//! `/v1/topics/{topic}/schema`: lists the versions of a topic's schema, and removes it.

use axum::{
    Extension, Json,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use narad_broker::Session;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::value::RawValue;

use crate::{ApiError, requests::params::NamePath};

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "SchemaVersions")]
pub(crate) struct Versions<'a> {
    topic: &'a str,
    /// The current version; 0 if there is none.
    version: u32,
    versions: Vec<Version>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "SchemaVersion")]
struct Version {
    version: u32,
    /// The schema as it was written.
    #[schemars(with = "serde_json::Value", extend("type" = ["object", "boolean"]))]
    schema: Box<RawValue>,
}

pub(crate) async fn versions(
    Extension(session): Extension<Session>,
    NamePath(topic): NamePath,
) -> Result<Response, ApiError> {
    let (topic, stored) = session.schema_versions(&topic).await?;
    let mut versions = Vec::with_capacity(stored.len());
    for one in &stored {
        versions.push(Version { version: one.version, schema: raw(&one.text)? });
    }
    Ok(Json(Versions { topic: &topic.name, version: topic.schema_version, versions }).into_response())
}

pub(crate) async fn remove(
    Extension(session): Extension<Session>,
    NamePath(topic): NamePath,
) -> Result<StatusCode, ApiError> {
    session.remove_schema(&session.own_topic(&topic).await?).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Wraps a stored schema as raw JSON for a response.
pub(crate) fn raw(text: &str) -> Result<Box<RawValue>, ApiError> {
    RawValue::from_string(text.to_owned()).map_err(|error| {
        ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, format!("the stored schema cannot be read: {error}"))
    })
}
