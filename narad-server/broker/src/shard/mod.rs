//! A shard owns one data directory: its store, produce logs, queues, fan-out and idempotency keys.
//!
//! The rest of the broker calls [`ShardApi`]. Nothing else of a [`Shard`] is visible outside this folder, except its
//! role, its metadata, its files for a move, the tables of its coordinators, and how to open and close it. A shard checks no rights and no quotas. It is never told
//! what has changed in the metadata: it follows them (`follow.rs`).
//!
//! A message is stored in `writes.rs`, leased in `leases.rs`, and read by offset in `reads.rs`.

mod api;
mod bucket;
mod catalog;
mod data_dir;
mod demand;
mod directories;
mod durability;
mod follow;
mod former_codecs;
mod group_expiry;
mod groups;
mod health;
mod hosted;
mod idempotency;
mod keys;
mod leases;
mod local;
mod loss;
mod metadata;
mod new_keys;
mod once;
mod open;
mod others;
mod parcel;
mod partition_gauges;
mod pause;
mod plugins;
mod produce_logs;
mod reach;
mod reads;
mod retention;
mod reused_offsets;
mod room;
mod running_calls;
mod separate;
mod startup;
mod state;
mod stats;
mod table_file;
mod tables;
mod transfer;
mod upgrade;
mod waiting;
mod writes;

pub(crate) use self::{
    api::ShardApi,
    hosted::Hosted,
    idempotency::FirstRun,
    leases::Outcomes,
    metadata::Metadata,
    once::PURGE,
    open::{Common, Role},
    others::OtherShards,
    parcel::Parcel,
    partition_gauges::{GroupGauges, PartitionGauges},
    running_calls::RunningCalls,
    state::Shard,
    stats::{Usage, total_lag},
    tables::{Scope, Tables},
    transfer::{Listed, ShardFiles},
};
pub use self::{
    health::Readiness,
    idempotency::IdempotencyKey,
    once::Once,
    plugins::check_plugins,
    reads::{ReadRun, Replayed, Run},
    separate::separate_topic,
    stats::{Gauges, PartitionReport, PartitionStatus},
};
