//! A produce with `expected_offset`: stores its messages only if they begin at that offset.

use axum::{
    Json,
    response::{IntoResponse, Response},
};
use narad_broker::{BrokerError, Message, Offset, Producer};
use schemars::JsonSchema;
use serde::Serialize;

use crate::{ApiError, requests::params::Query};

const EXPECTED_OFFSET: &str = "expected_offset";

/// Where the messages are.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Appended {
    partition: u32,
    /// The offset of the first message.
    offset: u64,
    /// The offset after the last message.
    next_offset: u64,
}

/// Returns the offset that the query expects.
pub(super) fn expected_offset(query: &Query) -> Result<Option<Offset>, ApiError> {
    Ok(query.number(EXPECTED_OFFSET, Offset::MAX.get())?.and_then(Offset::new))
}

/// Stores messages in the partition that they name. An error of one message has its index if `is_batch` is true.
pub(super) async fn append(
    producer: &Producer<'_>,
    expected: Offset,
    messages: Vec<Message>,
    is_batch: bool,
) -> Result<Response, ApiError> {
    let Some(partition) = messages.iter().find_map(|message| message.partition) else {
        return Err(ApiError::bad_request("expected_offset: needs a message with `partition`"));
    };
    let offsets = producer.append_at(partition, expected, messages).await;
    let offsets = if is_batch { offsets } else { offsets.map_err(BrokerError::without_index) }?;
    let appended =
        Appended { partition: partition.0, offset: offsets.start.get(), next_offset: offsets.end.get() };
    Ok(Json(appended).into_response())
}
