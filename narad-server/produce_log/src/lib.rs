//! The produce log: a write-ahead log that takes messages from producers, and the lanes that move them to their
//! partitions.
//!
//! A message is acknowledged once it is synced in the produce log. All topics share this log, so messages that arrive
//! during one fsync share the next. Each message then enters the lane of its partition, which commits it there.
//! The checkpoint is the first record that is neither in its partition nor parked, and a restart resumes there. Messages
//! are parked in a second log while their partition is stuck. A crash loses no acknowledged message. It repeats at most
//! the messages between the checkpoint on disk and the last commit.
//!
//! Three kinds of requests skip the produce log, as the running commit of an empty lane: a lone message on an idle
//! broker, a large request for one partition, and an append, whose caller needs the offsets. `pace/mod.rs`
//! says which way a request takes, and how long a lane waits.
//!
//! The produce log's own codec stores records unchanged. A message whose topic encrypts is encoded with the topic's
//! codec before it gets there.
//!
//! A restart rarely repeats a message: `log/commit_notes.rs` says how.
//!
//! Three rules hold everywhere here. No message is acknowledged before an fsync of the produce log or of its partition.
//! The checkpoint never passes a record before it is durable in its partition, or parked. A failing partition never
//! holds up another one.
//!
//! Only the example of this crate's README is promised.

mod checkpoint_task;
mod error;
mod handle;
mod lanes;
mod log;
mod options;
mod pace;
pub mod partitioner;
pub mod partitions;
pub mod spans;
mod staged;
mod thread_lender;
mod trace_context;

pub use crate::{
    handle::{append_at, clear_of_all_working, count_waiting, finish_topic},
    lanes::Waiting,
    trace_context::incoming,
};
pub use error::ProduceLogError;
pub use handle::ProduceLog;
pub use lanes::FailingPartition;
pub use log::dispatched::Dispatched;
pub use options::ProduceLogOptions;
pub use staged::Staged;
pub use thread_lender::ThreadLender;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
