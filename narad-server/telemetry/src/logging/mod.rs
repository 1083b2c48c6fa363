//! Writes `tracing` events to standard error as the program's log.

pub(super) mod backlog;
mod lines;
mod output;
pub(super) mod steady;

pub(super) use self::output::{keep_saying, layer};
