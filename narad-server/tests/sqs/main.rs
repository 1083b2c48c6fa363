//! The SQS front end, on the simulated disk and the manual clock. `.ci/sqs` tries it with clients that others wrote.
#![cfg(all(feature = "sqs", feature = "cluster"))]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs, reason = "tests")]

#[path = "../busy/mod.rs"]
mod busy;
#[path = "../clean_env/mod.rs"]
mod clean_env;
mod cluster;
mod compaction;
mod dead_letters;
mod endpoints;
mod fifo;
mod histories;
mod large_bodies;
mod markers;
mod message_check;
mod messages;
mod moves;
mod protocol;
mod queues;
mod sections;
mod security;
mod sent_on;
#[path = "../sim_cluster/mod.rs"]
mod sim_cluster;
mod support;
mod unsent;
