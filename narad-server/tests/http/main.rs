//! Tests of the HTTP API, with a broker in this process.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs, reason = "tests")]

#[path = "../clean_env/mod.rs"]
mod clean_env;
#[path = "../documented/mod.rs"]
mod documented;
#[path = "../http_support/mod.rs"]
mod http_support;
#[path = "../saved/mod.rs"]
mod saved;
#[path = "../secured/mod.rs"]
mod secured;

mod activity;
mod apply;
mod audit;
mod auth;
mod binary;
#[path = "../busy/mod.rs"]
mod busy;
mod children;
mod children_users;
mod cleartext;
mod compaction;
mod console;
mod dead_letters;
mod directories;
mod edges;
mod encoded;
mod encrypted_copies;
mod erase;
mod expected_offset;
mod follow;
mod full_disk;
mod groups;
mod headers;
mod idempotency;
mod input;
mod kept_connections;
mod leases;
mod leaving;
mod lifecycle;
mod manners;
mod manual;
mod messages;
mod misplaced;
mod missing;
mod names;
mod nesting;
mod offset_groups;
mod openapi;
mod places;
mod quotas;
mod reads;
mod redrive;
mod requests;
mod schemas;
mod seek;
mod small_messages;
mod tokens;
mod topics;
mod trim;
mod unsent;
mod users;
