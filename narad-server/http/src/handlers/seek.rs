//! `/v1/topics/{topic}/seek` and `/purge`: move a consumer group, and delete all messages of a topic.

use axum::{Extension, Json};
use bytes::Bytes;
use narad_broker::{GroupStart, PartitionId, Seek, SeekTo, Session, Sought, internal};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::groups::exact_field;
use crate::{
    ApiError,
    requests::params::{GivenOffset, NamePath, Ordinal, json_body, offset_of, optional_json_body},
};

/// Where a group goes on. It needs either `to`, or `offset` with `partition`.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SeekBody {
    /// The group; the default one if absent.
    group: Option<String>,
    /// `earliest`, `latest`, or a time in Unix milliseconds or RFC 3339.
    #[schemars(with = "Option<GroupStart>")]
    to: Option<Value>,
    /// The next offset to deliver: from the partition's oldest offset to its high watermark.
    offset: Option<GivenOffset>,
    /// The only partition to move in; all if absent.
    partition: Option<Ordinal>,
    /// True to change nothing, and only count.
    #[serde(default)]
    dry_run: bool,
}

/// What a seek has done, or would do.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Seek")]
pub(crate) struct SeekAnswer {
    dry_run: bool,
    /// Messages that were not acked, and that the group no longer gets.
    skipped_messages: u64,
    /// Messages that were acked or skipped, and that the group gets again.
    repeated_messages: u64,
    /// Present, as false, if these two are upper bounds.
    #[serde(skip_serializing_if = "Option::is_none")]
    exact: Option<bool>,
    ended_leases: u64,
    partitions: Vec<SeekInPartition>,
}

#[derive(Serialize, JsonSchema)]
struct SeekInPartition {
    partition: u32,
    /// The oldest offset that was not acked before.
    from_offset: u64,
    /// The next offset that the group gets.
    to_offset: u64,
}

pub(crate) async fn seek(
    Extension(session): Extension<Session>,
    NamePath(topic): NamePath,
    body: Bytes,
) -> Result<Json<SeekAnswer>, ApiError> {
    let SeekBody { group, to, offset, partition, dry_run } = json_body(&body)?;
    let to = match (to, offset) {
        (Some(Value::String(text)), None) => place_of(&text)?,
        (Some(other), None) => place_of(&other.to_string())?,
        (None, Some(offset)) => SeekTo::Offset(offset_of(offset)),
        _ => return Err(ApiError::bad_request("body: exactly one of to and offset is needed")),
    };
    let partition = partition.map(|number| PartitionId(number.into()));
    let sought = session.seek(&topic, Seek { group, partition, to, is_dry_run: dry_run }).await?;
    let sum = |of: fn(&Sought) -> u64| sought.iter().map(of).fold(0, u64::saturating_add);
    let shown = |one: &Sought| SeekInPartition {
        partition: one.partition.0,
        from_offset: one.from.get(),
        to_offset: one.to.get(),
    };
    Ok(Json(SeekAnswer {
        dry_run,
        skipped_messages: sum(|one| one.skipped),
        repeated_messages: sum(|one| one.repeated),
        exact: exact_field(sought.iter().all(|one| one.is_exact)),
        ended_leases: sum(|one| one.leases),
        partitions: sought.iter().map(shown).collect(),
    }))
}

fn place_of(text: &str) -> Result<SeekTo, ApiError> {
    match internal::parse_start(text) {
        Ok(GroupStart::Earliest) => Ok(SeekTo::Earliest),
        Ok(GroupStart::Latest) => Ok(SeekTo::Latest),
        Ok(GroupStart::At(unix_ms)) => Ok(SeekTo::Time(unix_ms)),
        Err(reason) => {
            Err(ApiError::bad_request(format!("to: {reason}. For an offset, use the field offset")))
        }
    }
}

/// How to purge.
#[derive(Deserialize, Default, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct PurgeBody {
    /// True to change nothing, and only count.
    #[serde(default)]
    dry_run: bool,
}

/// What a purge has deleted, or would delete.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Purged {
    dry_run: bool,
    deleted_messages: u64,
    /// Present, as false, if that is an upper bound.
    #[serde(skip_serializing_if = "Option::is_none")]
    exact: Option<bool>,
}

pub(crate) async fn purge(
    Extension(session): Extension<Session>,
    NamePath(topic): NamePath,
    body: Bytes,
) -> Result<Json<Purged>, ApiError> {
    let topic = session.own_topic(&topic).await?;
    let PurgeBody { dry_run } = optional_json_body(&body)?;
    let deleted = session.purge_topic(&topic, dry_run).await?;
    Ok(Json(Purged { dry_run, deleted_messages: deleted.messages, exact: exact_field(deleted.is_exact) }))
}
