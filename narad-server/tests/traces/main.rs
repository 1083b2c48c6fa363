//! The traces of a custom broker. `built/otlp.rs` has those of the stock broker.
#![cfg(all(feature = "otlp", feature = "cluster", feature = "sqs"))]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs, reason = "tests")]

mod alone;
mod brakes;
#[path = "../clean_env/mod.rs"]
mod clean_env;
mod collector;
mod context;
#[path = "../http_support/mod.rs"]
mod http_support;
mod own_subscriber;
mod probe;
#[path = "../../../examples/otel/src/receiver.rs"]
mod receiver;
mod senders;
#[path = "../sim_cluster/mod.rs"]
mod sim_cluster;
mod slow_causes;
mod waits;
