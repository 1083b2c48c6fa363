//! Remembers which records of a store's log cannot be read, until they are read again, are deleted, or an operator
//! accepts their loss.
//!
//! A consumer that has skipped such records never meets them again. So the file `damage` has them before the read
//! returns. Nothing here changes what a read returns, and a failure to write the file fails no read.

mod file;
mod known;
mod tracker;

pub use self::tracker::{accept_damage, accepted_losses, behind_accepted_loss, pending_damage};
pub(super) use self::{file::is_damage_file, tracker::Tracker};
