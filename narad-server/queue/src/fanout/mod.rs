//! Copies a parent topic's messages to its children.
//!
//! Each pair of a parent's partition and a child has a cursor. A pass reads committed records from the parent's log at
//! the cursor, commits those that are due to the child's partitions, and only then writes the cursor to disk. So a
//! crash may repeat a batch but never loses one. If a child's commits fail, only that child is retried, once a second.
//!
//! An idle fan-out costs nothing: a commit to a parent's log starts a task for each of its cursors, which ends when
//! nothing is left to copy.
//!
//! The fan-out does not decide which topics are linked. It keeps no unused log open, and copies no message before it is
//! due.

mod ages;
mod certainty;
mod copy;
mod cursor;
pub(crate) mod engine;
mod followers;
mod lag;
mod link;
mod linked;
pub mod settings;
mod shared;
mod stats;
mod task;

pub use certainty::Linking;
pub use engine::Fanout;
pub use followers::NotKnownYet;
pub use linked::Link;
pub use stats::{Lag, LinkStats, PartitionLag};

pub use crate::signals::Signals;
