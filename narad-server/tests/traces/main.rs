//! The traces of a custom broker. `built/otlp.rs` has those of the stock broker.
#![cfg(all(feature = "otlp", feature = "cluster"))]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs, reason = "tests")]

mod brakes;
#[path = "../clean_env/mod.rs"]
mod clean_env;
mod collector;
#[path = "../http_support/mod.rs"]
mod http_support;
mod own_subscriber;
#[path = "../../../examples/otel/src/receiver.rs"]
mod receiver;
#[path = "../sim_cluster/mod.rs"]
mod sim_cluster;
mod slow_causes;
