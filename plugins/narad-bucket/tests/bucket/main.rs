//! The tests of the public interface. They are one program, so that the generic code is compiled once.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs, reason = "a test")]

mod conditions;
mod directory;
mod histories;
mod old_messages;
mod slow_store;
mod snapshot;
mod take_over;
