//! The tests of the journal: one fsync for many logs.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs, reason = "a test")]

#[path = "../common/threads.rs"]
mod threads;

mod commits;
mod histories;
mod positions;
mod recovery;
mod rig;
mod store;
mod tails;
