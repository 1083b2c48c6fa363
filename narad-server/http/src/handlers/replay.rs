//! Replay: reads messages by offset and finds them by time, without leases.

use std::time::Duration;

use axum::{
    Extension, Json,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use narad_broker::{Consumer, OffsetAt, PartitionId, ReadRun, Replayed, Session};
use narad_core::format::Offset;
use schemars::JsonSchema;
use serde::Serialize;

use super::{
    message_json::Object,
    message_list::{self, List, RunEnd},
    messages,
};
use crate::{
    ApiError, App, Link,
    requests::{
        form::Form,
        params::{NamePath, Query},
    },
};

/// The maximum number of messages in one read.
const MAX_RUN: u64 = 1000;

/// Answers `consume?partition=&offset=`: with `max` a list, otherwise one message.
pub(crate) async fn read(
    app: &App,
    link: &Link,
    session: &Session,
    consumer: &Consumer<'_>,
    topic: &str,
    query: &Query,
    form: Form,
) -> Result<Response, ApiError> {
    let partition = partition(query, "offset")?;
    let offset = query.number("offset", Offset::MAX.get())?.and_then(Offset::new).unwrap_or_default();
    if let Some(max) = query.number_from("max", 1, MAX_RUN)? {
        let (wait, clamped) = messages::wait(query, app.0.settings.max_consume_wait.0)?;
        let max = usize::try_from(max).unwrap_or(1);
        let max_bytes = message_list::bytes_to_read(session);
        let request = ReadRun { partition, from: offset, max, max_bytes, wait };
        let mut response = read_run(link, session, consumer, topic, request, form).await?;
        messages::say_clamped(&mut response, clamped);
        return Ok(response);
    }
    match consumer.replay(partition, offset).await? {
        Replayed::Record(record) => {
            let object = Object { topic, partition, record: &record, lease: None };
            Ok(message_list::response(session, Form::Json, object.encode()?))
        }
        Replayed::PastTheEnd => Ok(StatusCode::NO_CONTENT.into_response()),
    }
}

async fn read_run(
    link: &Link,
    session: &Session,
    consumer: &Consumer<'_>,
    topic: &str,
    request: ReadRun,
    form: Form,
) -> Result<Response, ApiError> {
    let run = tokio::select! {
        run = consumer.read_run(request) => run?,
        // The client has closed its side, but may still wait for the response. Return what is available now.
        () = link.left() => consumer.read_run(ReadRun { wait: Duration::ZERO, ..request }).await?,
    };
    let objects =
        run.records.iter().map(|record| Object { topic, partition: request.partition, record, lease: None });
    let list = List::new(session, form, objects)?;
    // The next read begins with the first message that did not fit.
    let next = run.records.get(list.taken).map_or(run.next, |record| record.offset);
    Ok(list.into_response(session, Some(RunEnd { next, is_compacted: run.is_compacted(request.from) })))
}

/// The place of the first message since a time, or the end of the partition.
#[derive(Serialize, JsonSchema)]
pub(crate) struct FoundOffset {
    partition: u32,
    offset: u64,
    /// The commit time of the message, in Unix milliseconds; absent at the end of the partition.
    #[serde(skip_serializing_if = "Option::is_none")]
    timestamp_ms: Option<i64>,
}

/// Answers `offsets?partition=&time=`.
pub(crate) async fn offset_at(
    Extension(session): Extension<Session>,
    NamePath(topic): NamePath,
    query: Query,
) -> Result<Json<FoundOffset>, ApiError> {
    let consumer = session.consumer(&topic)?;
    let partition = partition(&query, "time")?;
    let time = query.unix_ms("time")?;
    let time = time.ok_or_else(|| ApiError::bad_request("time: needed, in Unix milliseconds"))?;
    let OffsetAt { offset, committed_at_ms, .. } = consumer.offset_at(partition, time).await?;
    Ok(Json(FoundOffset { partition: partition.0, offset: offset.get(), timestamp_ms: committed_at_ms }))
}

/// Returns the partition in the query, which is required if the parameter `with` is given.
fn partition(query: &Query, with: &str) -> Result<PartitionId, ApiError> {
    query.partition()?.ok_or_else(|| ApiError::bad_request(format!("partition: needed together with {with}")))
}
