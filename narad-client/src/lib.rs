#![doc = include_str!("../README.md")]

mod client;
mod error;
#[doc(hidden)]
pub mod internal;
mod message;
mod producer;
mod replay;
mod start;
mod topics;
mod trace;
mod worker;

pub use self::{
    client::{Client, ClientBuilder},
    error::{Error, ErrorKind},
    message::Message,
    producer::{NewMessage, Producer, Sent},
    replay::Replay,
    start::Start,
    topics::{Topic, TopicSettings},
    worker::{Failure, Worker},
};
