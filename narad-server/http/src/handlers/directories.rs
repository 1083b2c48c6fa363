//! `/v1/directories`: lists directories that belong to no topic, and adopts them as topics.

use axum::{
    Extension, Json,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use narad_broker::Session;
use schemars::JsonSchema;
use serde::Serialize;

use super::topics::TopicObject;
use crate::{
    ApiError,
    requests::params::{NamePath, optional_json_body},
};

/// A directory, as clients see it.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Directory")]
struct DirectoryObject {
    directory: String,
    topic: String,
    /// Absent if the directory does not say which topic it belongs to.
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    partitions: u32,
    quarantined: bool,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Directories {
    directories: Vec<DirectoryObject>,
}

pub(crate) async fn list(Extension(session): Extension<Session>) -> Result<Response, ApiError> {
    let directories = session.directories().await?.into_iter().map(|found| DirectoryObject {
        directory: found.entry,
        topic: found.topic.as_ref().to_owned(),
        id: found.incarnation.map(|id| id.to_string()),
        partitions: found.partitions,
        quarantined: found.quarantined,
    });
    Ok(Json(Directories { directories: directories.collect() }).into_response())
}

pub(crate) async fn adopt(
    Extension(session): Extension<Session>,
    NamePath(directory): NamePath,
    body: Bytes,
) -> Result<Response, ApiError> {
    let settings = optional_json_body(&body)?;
    let topic = session.adopt_topic(&directory, settings).await?;
    Ok((StatusCode::CREATED, Json(TopicObject::new(&topic))).into_response())
}
