//! `/v1/topics/{topic}/groups`: create, list and delete consumer groups.

use axum::{
    Extension, Json,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use narad_broker::{ConsumerGroup, GroupStart, OffsetGroup, Session};
use narad_core::internal::{time, time::TimeError};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, de::Error};
use serde_json::Value;

use crate::{
    ApiError,
    requests::params::{NamePath, PairPath, Query, optional_json_body},
};

/// A group to create.
#[derive(Deserialize, Default, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewGroup {
    /// The first message that the group gets: `latest` if this is absent, or a time in Unix milliseconds or RFC 3339.
    #[serde(default, deserialize_with = "start_in_json")]
    start: Option<GroupStart>,
}

/// A consumer group, as clients see it.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Group")]
pub(crate) struct GroupObject<'a> {
    name: &'a str,
    start: GroupStart,
    /// Messages from the oldest that is not acked to the last that readers get. Absent if that is not known now.
    #[serde(skip_serializing_if = "Option::is_none")]
    lag_messages: Option<u64>,
    /// Present, as false, if `lag_messages` is an upper bound.
    #[serde(skip_serializing_if = "Option::is_none")]
    lag_exact: Option<bool>,
    /// Messages that its consumers hold. Absent if that is not known now.
    #[serde(skip_serializing_if = "Option::is_none")]
    leased_messages: Option<u64>,
    /// Unix seconds.
    last_active_at: i64,
}

impl<'a> GroupObject<'a> {
    fn new(group: &'a ConsumerGroup) -> Self {
        Self {
            name: &group.name,
            start: group.start,
            lag_messages: group.lag,
            lag_exact: exact_field(group.is_lag_exact),
            leased_messages: group.leased,
            last_active_at: group.last_active_ms.div_euclid(1000),
        }
    }
}

/// Returns the field that stands beside a count. Only an upper bound has it.
pub(super) fn exact_field(is_exact: bool) -> Option<bool> {
    (!is_exact).then_some(false)
}

/// The groups of a topic, by name.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Groups")]
pub(crate) struct GroupList<'a> {
    groups: Vec<GroupObject<'a>>,
    /// The groups that read by offset, through another protocol. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    offset_groups: Vec<OffsetGroupObject<'a>>,
}

/// A group that reads by offset.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "OffsetGroup")]
struct OffsetGroupObject<'a> {
    /// Its protocol, a colon, and its name there.
    name: &'a str,
    /// The sum over `partitions`. Absent if that is not known now, or if the group has no position.
    #[serde(skip_serializing_if = "Option::is_none")]
    lag_messages: Option<u64>,
    /// Present, as false, if `lag_messages` is an upper bound.
    #[serde(skip_serializing_if = "Option::is_none")]
    lag_exact: Option<bool>,
    /// Unix seconds.
    last_active_at: i64,
    /// The members that have asked for this topic.
    members: Vec<MemberObject<'a>>,
    /// The partitions in which it has a position.
    partitions: Vec<PositionObject>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "GroupMember")]
struct MemberObject<'a> {
    id: &'a str,
    /// What its program calls itself.
    client: &'a str,
    address: &'a str,
    /// The partitions that it reads.
    partitions: Vec<u32>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "GroupPosition")]
struct PositionObject {
    partition: u32,
    /// The next offset that the group reads.
    offset: u64,
    /// Messages from there to the last that readers get. Absent if that is not known now.
    #[serde(skip_serializing_if = "Option::is_none")]
    lag_messages: Option<u64>,
    /// Present, as false, if `lag_messages` is an upper bound.
    #[serde(skip_serializing_if = "Option::is_none")]
    lag_exact: Option<bool>,
}

impl<'a> OffsetGroupObject<'a> {
    fn new(group: &'a OffsetGroup) -> Self {
        let members = group.members.iter().map(|member| MemberObject {
            id: &member.id,
            client: &member.client,
            address: &member.address,
            partitions: member.topics.values().flatten().map(|partition| partition.0).collect(),
        });
        let partitions = group.partitions.iter().map(|one| PositionObject {
            partition: one.partition.0,
            offset: one.offset.get(),
            lag_messages: one.lag.map(|lag| lag.messages),
            lag_exact: one.lag.and_then(|lag| exact_field(lag.is_exact)),
        });
        Self {
            name: &group.name,
            lag_messages: group.lag(),
            lag_exact: group.unread().and_then(|lag| exact_field(lag.is_exact)),
            last_active_at: group.last_active_ms.div_euclid(1000),
            members: members.collect(),
            partitions: partitions.collect(),
        }
    }
}

pub(crate) async fn create(
    Extension(session): Extension<Session>,
    PairPath(topic, group): PairPath,
    body: Bytes,
) -> Result<Response, ApiError> {
    let consumer = session.consumer(&topic)?;
    let body: NewGroup = optional_json_body(&body)?;
    let (group, is_new) = consumer.create_group(&group, body.start.unwrap_or_default()).await?;
    let status = if is_new { StatusCode::CREATED } else { StatusCode::OK };
    Ok((status, Json(GroupObject::new(&group))).into_response())
}

pub(crate) async fn list(
    Extension(session): Extension<Session>,
    NamePath(topic): NamePath,
) -> Result<Response, ApiError> {
    let consumer = session.consumer(&topic)?;
    let groups = consumer.groups().await?;
    let offset_groups = consumer.offset_groups().await?;
    let list = GroupList {
        groups: groups.iter().map(GroupObject::new).collect(),
        offset_groups: offset_groups.iter().map(OffsetGroupObject::new).collect(),
    };
    Ok(Json(list).into_response())
}

pub(crate) async fn delete(
    Extension(session): Extension<Session>,
    PairPath(topic, group): PairPath,
) -> Result<StatusCode, ApiError> {
    session.consumer(&topic)?.delete_group(&group).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns the group named in the query, and its start position in case it must be created.
pub(crate) fn of_query(query: &Query) -> Result<Option<(&str, GroupStart)>, ApiError> {
    let start = query.text("start")?.map(start_of).transpose();
    let start = start.map_err(|error| ApiError::bad_request(format!("start: {error}")))?.unwrap_or_default();
    Ok(query.text("group")?.map(|group| (group, start)))
}

/// Parses a start position.
fn start_of(text: &str) -> Result<GroupStart, String> {
    match text {
        "latest" => Ok(GroupStart::Latest),
        "earliest" => Ok(GroupStart::Earliest),
        _ => match time::parse(text) {
            // The broker refuses such numbers, but only if the group is new.
            Ok(unix_ms)
            | Err(TimeError::Seconds(unix_ms) | TimeError::TooFine(unix_ms) | TimeError::Date(unix_ms)) => {
                Ok(GroupStart::At(unix_ms))
            }
            Err(error) => Err(format!("neither earliest nor latest, and {error}")),
        },
    }
}

/// Reads a start position in JSON, where a time may be a number or a string.
fn start_in_json<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<GroupStart>, D::Error> {
    let start = match Value::deserialize(deserializer)? {
        Value::Null => return Ok(None),
        Value::String(text) => start_of(&text),
        other => start_of(&other.to_string()),
    };
    start.map(Some).map_err(D::Error::custom)
}
