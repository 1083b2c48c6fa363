//! Sends messages in batches, and repeats a batch without storing it twice.
//!
//! `handle` is what the caller holds. It writes each message into a `batch` of the `queue`. A `driver` takes batches from
//! there for its `lane`, which has one request in flight. `append` sends its messages by itself.

mod append;
mod batch;
mod driver;
mod handle;
mod lane;
mod new_message;
mod queue;
mod sent;

pub use self::{handle::Producer, new_message::NewMessage, sent::Sent};
