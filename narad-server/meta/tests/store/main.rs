//! Tests of the metastore: topics, links, schemas and users, and what survives a crash.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs, reason = "tests")]

mod copies;
mod damage;
mod every_call_fails;
mod full_disk;
mod links;
mod redb;
mod repeats;
mod rewrites;
mod schemas;
mod support;
mod syncs;
mod users;
