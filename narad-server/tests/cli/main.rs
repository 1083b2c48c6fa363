//! Tests of the `narad` commands, run as processes.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs, reason = "tests")]

#[path = "../clean_env/mod.rs"]
mod clean_env;
#[path = "../http_support/mod.rs"]
mod http_support;
#[path = "../real_broker/mod.rs"]
mod real_broker;
#[path = "../saved/mod.rs"]
mod saved;
#[path = "../secured/mod.rs"]
mod secured;

mod backup;
mod batches;
mod bench;
mod config;
mod groups;
mod input;
mod log;
mod plugin;
mod proxy;
mod publish;
mod self_signed;
mod server;
mod slow_link;
mod stub;
mod subscribe;
mod topic;
mod user;
mod waiting;
