//! Calls and their answers as bytes. They are MessagePack with named fields, so that a later version can add some.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use narad_core::format::Offset;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::clocks::NodeTime;
use crate::{BrokerError, ErrorKind};

/// What comes before the arguments of a call.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Header {
    pub(crate) call: String,
    /// `None` if the call is for the node itself.
    pub(crate) shard: Option<u32>,
    pub(crate) from: String,
    /// The caller's version of the metadata.
    pub(crate) version: u64,
    pub(crate) traceparent: Option<String>,
    /// The call must begin before this time, or not at all.
    pub(crate) deadline: Option<NodeTime>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Reply<T> {
    /// The version of the metadata at the node that answers.
    pub(crate) version: u64,
    /// The time at that node.
    pub(crate) time: NodeTime,
    /// `None` if the node does not serve the shard.
    pub(crate) outcome: Option<Result<T, Refusal>>,
    /// Without an outcome: the owner of the shard, as far as the node knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) owner: Option<Arc<str>>,
    /// Without an outcome: true if the shard is being handed over, or a move has paused it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_planned: bool,
}

/// The name of [`Ping`].
pub(crate) const PING: &str = "ping";

/// Does nothing. Like each call, it makes the node catch up with the caller's metadata.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Ping {}

/// A [`BrokerError`] on its way. It keeps its variant only if the calling broker looks at that.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Refusal {
    NoTopic(String),
    NoGroup { topic: String, group: String },
    KeyReused(String),
    LeaseGone,
    Expired { offset: Offset, oldest: Offset },
    WrongOffset { expected: Offset, next: Offset },
    Overloaded,
    DiskFull,
    ReplicaAway,
    Unconfirmed,
    Missing(String),
    Waiting(String),
    Away(String),
    Moved(u32),
    Late,
    InDoubt(String),
    Other { text: String, kind: ErrorKind, retry_after: Option<Duration> },
}

impl From<BrokerError> for Refusal {
    fn from(error: BrokerError) -> Self {
        match error {
            BrokerError::NoTopic(topic) => Self::NoTopic(topic),
            BrokerError::NoGroup { topic, group } => Self::NoGroup { topic: topic.to_string(), group },
            BrokerError::KeyReused(key) => Self::KeyReused(key),
            BrokerError::LeaseGone => Self::LeaseGone,
            BrokerError::Expired { offset, oldest } => Self::Expired { offset, oldest },
            BrokerError::WrongOffset { expected, next } => Self::WrongOffset { expected, next },
            BrokerError::Overloaded => Self::Overloaded,
            BrokerError::DiskFull => Self::DiskFull,
            BrokerError::ReplicaAway => Self::ReplicaAway,
            BrokerError::Unconfirmed => Self::Unconfirmed,
            BrokerError::Missing(topic) => Self::Missing(topic.to_string()),
            BrokerError::Waiting(text) => Self::Waiting(text),
            BrokerError::Away(text) => Self::Away(text),
            BrokerError::Moved(shard) => Self::Moved(shard),
            BrokerError::InDoubt(text) => Self::InDoubt(text),
            BrokerError::ShuttingDown => Self::Away("the owner of the shard is closing it".to_owned()),
            other => {
                Self::Other { text: other.to_string(), kind: other.kind(), retry_after: other.retry_after() }
            }
        }
    }
}

impl From<Refusal> for BrokerError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::NoTopic(topic) => Self::NoTopic(topic),
            Refusal::NoGroup { topic, group } => Self::NoGroup { topic: topic.into(), group },
            Refusal::KeyReused(key) => Self::KeyReused(key),
            Refusal::LeaseGone => Self::LeaseGone,
            Refusal::Expired { offset, oldest } => Self::Expired { offset, oldest },
            Refusal::WrongOffset { expected, next } => Self::WrongOffset { expected, next },
            Refusal::Overloaded => Self::Overloaded,
            Refusal::DiskFull => Self::DiskFull,
            Refusal::ReplicaAway => Self::ReplicaAway,
            Refusal::Unconfirmed => Self::Unconfirmed,
            Refusal::Missing(topic) => Self::Missing(topic.into()),
            Refusal::Waiting(text) => Self::Waiting(text),
            Refusal::Away(text) => Self::Away(text),
            Refusal::Moved(shard) => Self::Moved(shard),
            Refusal::Late => Self::Away("the call did not reach the other node in time".to_owned()),
            Refusal::InDoubt(text) => Self::InDoubt(text),
            Refusal::Other { text, kind, retry_after } => Self::Remote { text, kind, retry_after },
        }
    }
}

pub(crate) fn request(header: &Header, arguments: &impl Serialize) -> Result<Bytes, BrokerError> {
    let mut bytes = rmp_serde::to_vec_named(header).map_err(unreadable)?;
    rmp_serde::encode::write_named(&mut bytes, arguments).map_err(unreadable)?;
    Ok(bytes.into())
}

/// Returns the header of a request, and the bytes of its arguments.
pub(crate) fn split_request(mut request: &[u8]) -> Result<(Header, &[u8]), BrokerError> {
    Ok((rmp_serde::from_read(&mut request).map_err(unreadable)?, request))
}

/// Returns the bytes of a reply. If there are none, the caller says that it cannot read the answer.
pub(crate) fn reply<T: Serialize>(reply: &Reply<T>) -> Bytes {
    rmp_serde::to_vec_named(reply).unwrap_or_default().into()
}

/// Returns the reply to a request that this node cannot read.
pub(crate) fn not_understood(error: BrokerError) -> Bytes {
    reply::<()>(&Reply {
        version: 0,
        time: NodeTime::default(),
        outcome: Some(Err(error.into())),
        owner: None,
        is_planned: false,
    })
}

pub(crate) fn write(value: &impl Serialize) -> Result<Bytes, BrokerError> {
    Ok(rmp_serde::to_vec_named(value).map_err(unreadable)?.into())
}

pub(crate) fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, BrokerError> {
    rmp_serde::from_slice(bytes).map_err(unreadable)
}

pub(crate) fn unreadable(why: impl std::fmt::Display) -> BrokerError {
    BrokerError::InDoubt(format!("two nodes do not understand each other; check their versions: {why}"))
}
