//! One journal for many logs: one fsync makes commits to any of them durable and visible.
//!
//! | file | job |
//! | --- | --- |
//! | `handle.rs` | `Journal`, and the state that its logs share |
//! | `route.rs` | sends a commit to the journal or straight to its segment, and holds it back until it may go |
//! | `cycle.rs` | gives offsets, writes one frame to the journal, and fills the tails |
//! | `entry.rs` | the bytes of an entry |
//! | `tail.rs` | the committed records of a log that are not in its segments yet |
//! | `flush.rs` | moves a tail to its segment, with the steps of any commit |
//! | `plan.rs` | says when a checkpoint is due, and tries again what has failed |
//! | `checkpoint.rs` | flushes the tails, and deletes the journal's older segments |
//! | `accounts.rs` | knows which entries each log still needs |
//! | `floor.rs` | voids the entries of records that a log has removed |
//! | `replay.rs` | gives a log that opens its entries |
//!
//! No segment gets a frame that is not synced at once. So the files of a log are an ordinary log that is a little behind.
//!
//! Lock order: the `writer` of a log, `passing`, the `writer` of the journal, `held`, `accounts`, then a tail or `plan`.

mod accounts;
mod checkpoint;
mod cycle;
mod entry;
mod floor;
mod flush;
mod handle;
mod plan;
mod replay;
mod route;
mod tail;

pub use self::{
    entry::{JournalEntry, journal_entries},
    handle::{Journal, JournalOptions},
};
pub(super) use self::{
    handle::{Member, Shared},
    route::{Busy, Ticket, other_journal},
};
