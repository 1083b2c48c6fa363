//! Sends messages in batches, and repeats a batch without storing it twice.
//!
//! `handle` is what the caller holds. It writes each message into a `batch` of the `queue`. A `lane` takes batches from
//! there, and has one request in flight.

mod batch;
mod handle;
mod lane;
mod new_message;
mod queue;
mod sent;

pub use self::{handle::Producer, new_message::NewMessage, sent::Sent};
