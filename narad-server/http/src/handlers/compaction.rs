//! The setting `compaction`, and the routes `compact` and `erase` of a topic.

use std::sync::Arc;

use axum::{Extension, Json};
use bytes::Bytes;
use narad_broker::{Compacted, Session, TableChange};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::batch::key_of;
use crate::{
    ApiError,
    requests::params::{NamePath, json_body, utf8_body},
};

/// Stands for no policy in a request.
const NONE: &str = "none";

/// Returns the change that the field `compaction` of a request asks for.
pub(super) fn change_of(given: Option<&Value>) -> TableChange {
    let mut change = TableChange::default();
    if let Some(policy) = given {
        change.set_compaction(Some(policy).filter(|policy| **policy != NONE));
    }
    change
}

/// Returns true if a request's body has `"compaction": null`.
pub(super) fn is_null_in(body: &[u8]) -> bool {
    let fields = utf8_body(body).ok().and_then(|body| serde_json::from_str::<Value>(&body).ok());
    fields.is_some_and(|fields| fields.get("compaction").is_some_and(Value::is_null))
}

/// Returns the schema of the field `compaction`.
pub(super) fn policy_schema(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": ["string", "object", "null"],
        "properties": {"name": {"type": "string"}},
        "required": ["name"],
    })
}

/// What compaction has done in all partitions.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Compacted")]
pub(crate) struct Done {
    /// Also counts the replaced messages of other keys than an erased one.
    removed_messages: u64,
    /// The size of the segments that it has replaced.
    replaced_bytes: u64,
    /// The size of the segments that it has written in their place.
    written_bytes: u64,
}

impl From<Compacted> for Done {
    fn from(Compacted { removed_records, replaced_bytes, written_bytes, .. }: Compacted) -> Self {
        Self { removed_messages: removed_records, replaced_bytes, written_bytes }
    }
}

pub(crate) async fn compact(
    Extension(session): Extension<Session>,
    NamePath(topic): NamePath,
) -> Result<Json<Done>, ApiError> {
    let topic = session.own_topic(&topic).await?;
    Ok(Json(session.compact(&topic).await?.into()))
}

/// The key to erase. It is in the body, because proxies log the query.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct EraseBody {
    #[schemars(length(min = 1))]
    key: String,
    #[schemars(extend("enum" = ["base64", "", null]))]
    key_encoding: Option<String>,
}

/// What an erase has done, and where it has not reached.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Erased {
    #[serde(flatten)]
    done: Done,
    /// The parent, if there is one. It keeps its own messages of the key.
    #[schemars(with = "Vec<String>")]
    other_topics: Vec<Arc<str>>,
}

pub(crate) async fn erase(
    Extension(session): Extension<Session>,
    NamePath(topic): NamePath,
    body: Bytes,
) -> Result<Json<Erased>, ApiError> {
    let topic = session.own_topic(&topic).await?;
    let body: EraseBody = json_body(&body)?;
    let key = key_of(body.key, body.key_encoding.as_deref()).map_err(ApiError::bad_request)?;
    let done = session.erase(&topic, key).await?.into();
    Ok(Json(Erased { done, other_topics: topic.parent.map(|link| link.name).into_iter().collect() }))
}
