//! Calls and their answers as bytes. They are MessagePack with named fields, so that a later version can add some.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{NodeTime, Refusal};
use crate::BrokerError;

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
