#![doc = include_str!("../README.md")]

mod client;
mod error;
#[allow(missing_docs, reason = "its types mirror those of the API, which has their description")]
pub mod internal;
mod message;
mod producer;
mod replay;
mod start;
mod topics;
mod trace;
mod upkeep;
mod worker;

pub use self::{
    client::{Client, ClientBuilder},
    error::{Error, ErrorKind},
    internal::batch::Place,
    message::Message,
    producer::{NewMessage, Producer, Sent},
    replay::Replay,
    start::Start,
    topics::{Topic, TopicSettings},
    upkeep::{Redrive, Seek, Sought},
    worker::{Failure, Worker},
};
