//! The 202 of a produce, which says where its messages are.

use std::io::Cursor;

use axum::{
    Json,
    body::Body,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use narad_broker::Place;
use schemars::JsonSchema;
use serde::Serialize;

use crate::requests::form::Form;

/// Where the message is. Both fields are absent for a repeat whose first answer the broker no longer knows.
#[derive(Serialize, JsonSchema)]
pub(crate) struct StoredMessage {
    #[serde(skip_serializing_if = "Option::is_none")]
    partition: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    offset: Option<u64>,
}

/// How many messages were accepted, and where they are.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Accepted {
    accepted: usize,
    /// In the order of the messages. Absent for a repeat whose first answer the broker no longer knows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    stored: Vec<StoredRun>,
}

/// Messages that follow each other in the batch and in one partition.
#[derive(Serialize, JsonSchema)]
struct StoredRun {
    partition: u32,
    /// The offset of the first message.
    offset: u64,
    count: usize,
}

/// Returns the answer to the produce of one message.
pub(super) fn of_message(place: Option<&Place>) -> Response {
    let stored = StoredMessage {
        partition: place.map(|place| place.partition.0),
        offset: place.map(|place| place.offset.get()),
    };
    // The longest body has 54 bytes, so the write cannot fail. A copy of the exact size takes one allocation.
    let mut text = Cursor::new([0; 64]);
    _ = serde_json::to_writer(&mut text, &stored);
    let body = Bytes::copy_from_slice(text.get_ref().get(..text.position() as usize).unwrap_or_default());
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = StatusCode::ACCEPTED;
    response.headers_mut().insert(header::CONTENT_TYPE, Form::Json.content_type());
    response
}

/// Returns the answer to a batch of `accepted` messages.
pub(super) fn of_batch(accepted: usize, places: &[Place]) -> Response {
    let follows = |one: &Place, next: &Place| {
        one.partition == next.partition && one.offset.saturating_add(1) == next.offset
    };
    let runs = places.chunk_by(follows).filter_map(|run| {
        let first = run.first()?;
        Some(StoredRun { partition: first.partition.0, offset: first.offset.get(), count: run.len() })
    });
    (StatusCode::ACCEPTED, Json(Accepted { accepted, stored: runs.collect() })).into_response()
}
