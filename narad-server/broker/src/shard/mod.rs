//! A shard owns one data directory: its store, produce logs, queues, fan-out and idempotency keys.
//!
//! The rest of the broker calls the methods of [`Shard`], each in the file of its subject. None hands out a log, a queue
//! or the store, so `routing` can pass them on to another node. A call for all partitions of a topic means those that
//! lie in this shard.
//!
//! A shard checks no rights and no quotas. It is never told what has changed in the metadata: it follows them
//! (`follow.rs`).
//!
//! A message is stored in `writes.rs`, leased in `leases.rs`, and read by offset in `reads.rs`.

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

pub use self::{
    health::Readiness,
    idempotency::IdempotencyKey,
    once::Once,
    plugins::check_plugins,
    reads::{ReadRun, Replayed, Run},
    separate::separate_topic,
    stats::{Gauges, PartitionReport, PartitionStatus},
};
pub(crate) use self::{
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
