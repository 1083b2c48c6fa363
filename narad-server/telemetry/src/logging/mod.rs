//! Writes `tracing` events to standard error as the program's log.

mod lines;
mod output;
pub(super) mod steady;

pub(super) use self::output::{keep_saying, layer};
