//! A thin typed client of `/v1`, with one method per route and one error type.
//!
//! It never retries a request by itself, and prints nothing.

mod answer;
mod api;
pub(super) mod cluster;
mod compaction;
mod error;
mod http;
mod message;
mod messages;
pub(super) mod model;
mod offsets;
mod repeat;
mod server;
mod tls;
mod tokens;
mod users;

pub(crate) use self::api::{Client, Credentials, DEFAULT_SERVER};
use self::api::{Result, present};
pub(super) use self::{
    compaction::Compacted,
    error::ClientError,
    message::{Message, PayloadType, Run},
    messages::{Group, Leased, Poll, Replayed, Settle, Target},
    repeat::{Prepared, Repeater},
    tls::TlsFiles,
};
