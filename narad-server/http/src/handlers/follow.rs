//! `/v1/topics/{topic}/follow`: tells a replay which partitions have more messages, with one wait for all of them.

use std::time::Duration;

use axum::{
    Extension, Json,
    extract::State,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use narad_broker::Session;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::messages;
use crate::{
    ApiError, App, Link,
    requests::params::{GivenOffset, NamePath, Query, json_body, offset_of},
};

/// How far a reader has come.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct FollowBody {
    /// The next offset to read in each partition. `null` leaves a partition out, and those beyond the list count as 0.
    offsets: Vec<Option<GivenOffset>>,
}

/// The partitions that do not end at the reader's offset.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Followed {
    /// The topic's `id`. If it changes, the reader's offsets belong to a deleted topic.
    id: String,
    partitions: Vec<PartitionEnd>,
}

#[derive(Serialize, JsonSchema)]
struct PartitionEnd {
    partition: u32,
    high_watermark: u64,
}

pub(crate) async fn follow(
    State(app): State<App>,
    Extension(session): Extension<Session>,
    link: Link,
    NamePath(topic): NamePath,
    query: Query,
    body: Bytes,
) -> Result<Response, ApiError> {
    let consumer = session.consumer(&topic)?;
    let (wait, clamped) = messages::wait(&query, app.0.settings.max_consume_wait.0)?;
    let FollowBody { offsets } = json_body(&body)?;
    let known: Vec<_> = offsets.into_iter().map(|given| given.map(offset_of)).collect();
    let (topic, ends) = tokio::select! {
        biased;
        found = consumer.wait_for_more(known.clone(), wait) => found?,
        // The client has closed its side, but may still wait for the response. Return what is known now.
        () = link.left(), if !wait.is_zero() => consumer.wait_for_more(known, Duration::ZERO).await?,
    };
    let partitions = ends
        .into_iter()
        .map(|(partition, end)| PartitionEnd { partition: partition.0, high_watermark: end.get() });
    let mut response =
        Json(Followed { id: topic.id.to_string(), partitions: partitions.collect() }).into_response();
    messages::say_clamped(&mut response, clamped);
    Ok(response)
}
