//! Move tasks, which take the messages of a dead-letter queue back to their sources or to another queue.
//!
//! The process that starts a task runs it. Its state is in the table of the dead-letter queue, so that each node can list
//! and cancel it.

mod requests;
mod run;
mod tasks;

pub(super) use requests::{cancel, list, start};
