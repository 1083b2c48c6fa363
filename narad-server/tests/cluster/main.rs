//! The rules of a cluster, on three nodes with a simulated bucket, etcd and network. `broker_histories` mixes them with
//! all other features, and `.ci/cluster` tries them on real processes.
//!
//! The tests run on simulated time: see `sim_cluster/time.rs`. A file whose tests do not says why.
#![cfg(feature = "cluster")]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, missing_docs, reason = "tests")]

mod balance;
mod batch_acks;
mod cancelled_open;
mod changes;
#[path = "../clean_env/mod.rs"]
mod clean_env;
mod clients;
mod compaction;
mod coordinators;
mod copies;
mod cuts;
mod distant_store;
mod etcd_client;
mod etcd_limits;
mod expected_offset;
mod first_messages;
mod fitness;
mod follow;
mod hooks;
mod joining;
mod kafka_groups;
mod keys;
mod late_calls;
mod leases_here;
mod listener;
mod local_commands;
mod local_faults;
mod local_topics;
mod looks;
mod many_leases;
mod many_topics;
mod markers;
mod metadata;
mod move_aborts;
mod move_compacted;
mod move_faults;
mod move_keys;
mod move_races;
mod moves;
mod offset_groups;
mod one_broker;
mod owners;
mod ownership;
mod placement;
mod places;
mod planned_waits;
mod produce_places;
#[path = "../real_etcd/mod.rs"]
mod real_etcd;
mod replaced_reads;
mod restores;
mod retention;
mod seek;
mod sequences;
mod shared_calls;
#[path = "../sim_cluster/mod.rs"]
mod sim_cluster;
mod simulated_time;
mod support;
mod trim;
