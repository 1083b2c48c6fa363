//! The crate's tests. They are one program, so that shared code is compiled once.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs, reason = "a test")]

mod bad_zstd;
mod conformance;
mod reference;
mod registry;
