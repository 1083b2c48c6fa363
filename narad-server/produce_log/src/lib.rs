//! The produce log: a write-ahead log that takes messages from producers, and the dispatcher that moves them to their
//! partitions.
//!
//! A message is acknowledged once it is synced in the produce log. All topics share this log, so messages that arrive
//! during one fsync share the next. The dispatcher then commits each message to its partition. The checkpoint is the
//! first record that is not yet dispatched, and a restart resumes there. A crash loses no acknowledged message. It
//! repeats at most the messages between the checkpoint on disk and the last commit.
//!
//! Two kinds of requests skip the produce log and are committed to their partition at once: a lone message on an idle
//! broker, and a large request for one partition.
//!
//! The produce log's own codec stores records unchanged. A message whose topic encrypts is encoded
//! with the topic's codec before it gets there, and decoded before it goes to its partition.
//!
//! A restart rarely repeats a message: `commit_notes.rs` says how.
//!
//! Three rules hold everywhere here. No message is acknowledged before an fsync of the produce log or of its partition.
//! The checkpoint never passes a record whose partition commit has not succeeded. A failing partition never holds up
//! another one.

mod backlog;
mod bulk;
mod checkpoint_task;
mod dispatcher;
mod encryption;
mod error;
mod handle;
mod job;
mod lanes;
mod log;
mod options;
pub mod partitioner;
pub mod partitions;
mod progress;
mod reads;
pub mod spans;
mod staged;
mod trace_contexts;
mod unfinished;

pub use error::ProduceLogError;
pub use handle::ProduceLog;
pub use lanes::failing::FailingPartition;
#[doc(hidden)]
pub use log::dispatched::Dispatched;
pub use options::ProduceLogOptions;
pub use staged::Staged;
