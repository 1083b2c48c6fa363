//! The built `narad` with thousands of connections. These tests raise their process's limit of open files, so they are
//! a program of their own.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs, reason = "a test")]

#[path = "../clean_env/mod.rs"]
mod clean_env;
#[path = "../real_broker/mod.rs"]
mod real_broker;

mod full_house;
mod parked_thousand;
