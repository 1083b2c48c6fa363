//! Stores a request or a message only once, even if its producer sends it again.

pub(super) mod idempotency;
pub(super) mod key;
pub(super) mod lost_notes;
mod note;
pub(super) mod note_logs;
pub(super) mod once;
pub(super) mod places;
pub(super) mod reach;
pub(super) mod shares;
