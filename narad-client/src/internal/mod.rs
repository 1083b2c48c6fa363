//! For Narad's own crates. Not promised: any release can change or remove these items.
//!
//! A thin typed client of `/v1`, with one method per route and one error type. It never retries a request by itself.
//! The command `narad` and the public types of this crate are built on it.

mod api;
pub mod batch;
pub mod cluster;
mod compaction;
pub mod cursor;
pub mod ends;
mod error;
mod http;
mod message;
mod messages;
pub mod model;
mod offsets;
pub mod produce;
mod repeat;
pub mod retry;
mod secret;
mod server;
pub mod signals;
pub mod sizes;
mod tls;
mod tokens;
mod upkeep;
mod users;

use self::api::Result;
pub use self::{
    api::{Client, Credentials, DEFAULT_SERVER, without_secrets},
    compaction::Compacted,
    error::ClientError,
    message::{Message, Run},
    messages::{FoundOffset, Group, Leased, Poll, Settle, Settled, Target},
    repeat::{Prepared, Repeater},
    secret::Secret,
    tls::TlsFiles,
};
