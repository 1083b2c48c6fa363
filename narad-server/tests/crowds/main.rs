//! The built `narad` with thousands of connections. These tests raise their process's limit of open files, so they are
//! a program of their own.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs, reason = "a test")]

mod full_house;
mod parked_thousand;
