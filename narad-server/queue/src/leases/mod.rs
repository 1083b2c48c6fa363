//! Hands records to consumers under a lease, and tracks which are settled.
//!
//! A consumer takes a place in its topic's line. Each event that may free records (a consume call, a settled or expired
//! lease, a commit) triggers the hand-out. It gives the available records to the consumers in line, first come, first
//! served, under the topic's lock and without I/O. Each consumer then reads its records in its own task. So each record
//! goes to exactly one consumer, no record is missed between looking and waiting, and an idle topic costs nothing.
//!
//! Each consumer group has a queue of its own. Nothing here waits for a disk under a lock, or speaks HTTP. Leases
//! survive a restart only through [`Queues::hand_over`].

mod active;
mod amend;
mod assign;
pub(crate) mod backlog;
mod consume;
mod dead_letters;
mod deadlines;
mod deliver;
mod details;
pub(crate) mod due;
mod error;
mod group;
mod group_stats;
mod hand_over;
mod hold;
pub(crate) mod look;
mod offset_set;
mod open;
mod opening;
mod partition;
mod pick;
mod pump;
mod queues;
mod receipt;
mod removed;
mod requests;
mod runs;
pub(crate) mod seek;
mod shared;
mod topic;
mod waiter;
mod waiters;

pub use amend::{Amend, Amended, Proof};
pub use backlog::Backlog;
pub use dead_letters::{DeadLetter, DeadLetters};
pub use error::QueueError;
pub use group::Group;
pub use hold::KEPT_AFTER_DUE;
pub use offset_set::OffsetSet;
pub use queues::{Blocked, QueueStats, Queues};
pub use receipt::{Receipt, ReceiptError};
pub use requests::{Consume, Delivery, QueueTopic, Settle};
pub use runs::Runs;
