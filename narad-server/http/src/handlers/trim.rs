//! `/v1/topics/{topic}/trim`: deletes the messages of a partition below an offset.

use axum::{Extension, Json};
use bytes::Bytes;
use narad_broker::{PartitionId, Session};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    ApiError,
    requests::params::{GivenOffset, NamePath, Ordinal, json_body, offset_of},
};

/// Which messages to delete.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct TrimBody {
    partition: Ordinal,
    /// The messages below this offset are deleted. At most the high watermark.
    before: GivenOffset,
}

/// Where the partition begins now.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Trimmed {
    partition: u32,
    /// Above `before` if the partition began there already.
    oldest_offset: u64,
}

pub(crate) async fn trim(
    Extension(session): Extension<Session>,
    NamePath(topic): NamePath,
    body: Bytes,
) -> Result<Json<Trimmed>, ApiError> {
    let topic = session.own_topic(&topic).await?;
    let TrimBody { partition, before } = json_body(&body)?;
    let partition = u32::from(partition);
    let oldest = session.trim(&topic, PartitionId(partition), offset_of(before)).await?;
    Ok(Json(Trimmed { partition, oldest_offset: oldest.get() }))
}
