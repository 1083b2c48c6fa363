//! `/v1/topics/{topic}/redrive`: moves messages back out of a dead-letter topic.

use axum::{Extension, Json};
use bytes::Bytes;
use narad_broker::{Offset, Redrive, Session};
use narad_meta::UpTo;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    ApiError,
    requests::params::{NamePath, optional_json_body},
};

/// The maximum number of messages that one request moves.
const MAX_MOVED: u64 = 1000;

/// Which messages to move where.
#[derive(Deserialize, Default, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RedriveBody {
    /// The topic that gets them. Without it, each goes back to the topic and the group in which it died.
    to: Option<String>,
    /// The maximum number of messages to move: 1000 if absent.
    #[schemars(range(min = 1))]
    max: Option<UpTo<MAX_MOVED>>,
    /// An offset for each partition: only messages below it move. Give the high watermarks from before the first
    /// request, so that a message which dies again is not moved again.
    before: Option<Vec<u64>>,
    /// The `next` of the last answer, so that the search goes on there.
    from: Option<Vec<u64>>,
    /// Moves only messages that died in this group. The empty name stands for the default group.
    #[schemars(regex(pattern = "^[A-Za-z0-9._-]{0,64}$"), extend("not" = {"enum": [".", ".."]}))]
    group: Option<String>,
    /// Moves only messages whose `narad-dead-reason` contains this text.
    #[schemars(length(min = 1))]
    reason: Option<String>,
}

/// How many messages were moved.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Moved {
    moved: usize,
    /// With `group` or `reason`: the `from` for the next request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    next: Vec<u64>,
    /// Why chosen messages have stayed, as text for people: one cause for each destination, and at most 10.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    stayed: Vec<String>,
}

pub(crate) async fn redrive(
    Extension(session): Extension<Session>,
    NamePath(topic): NamePath,
    body: Bytes,
) -> Result<Json<Moved>, ApiError> {
    let consumer = session.consumer(&topic)?;
    let body: RedriveBody = optional_json_body(&body)?;
    let max = body.max.map_or(MAX_MOVED, u64::from);
    if max == 0 {
        return Err(ApiError::bad_request(format!("max: 1 to {MAX_MOVED}, not 0")));
    }
    let offset = |value| Offset::new(value).unwrap_or(Offset::MAX);
    let before = body.before.map(|before| before.into_iter().map(offset).collect());
    let from = body.from.into_iter().flatten().map(offset).collect();
    let max = usize::try_from(max).unwrap_or(usize::MAX);
    let request =
        Redrive { to: body.to, before, from, group: body.group, reason: body.reason, ..Redrive::up_to(max) };
    let done = consumer.redrive_step(request).await?;
    let next = done.next.into_iter().map(Offset::get).collect();
    Ok(Json(Moved { moved: done.moved, next, stayed: done.stayed }))
}
