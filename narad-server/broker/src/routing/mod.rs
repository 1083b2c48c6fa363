//! Finds the shard of each partition, in this process or on another node, and makes all shards look like one.
//!
//! With one shard, produce, consume and ack go straight to it. Other requests are split into [calls](call::Call), which
//! run here or travel to the shard's owner (`call.rs`). Each file below has the calls for one
//! subject, next to the code that splits a request and joins the answers.

mod call;
mod changes;
mod coordinators;
mod gather;
mod holds;
mod host;
mod keys;
mod leases;
mod local;
mod metadata;
mod moves;
mod owners;
mod places;
mod queues;
mod reads;
mod reports;
mod served;
mod settle;
mod shards;
mod snapshots;
mod status;
mod writes;

pub use self::host::{Leave, ShardHost};
pub(crate) use self::{
    holds::Held,
    reports::{Counts, TopicTotals},
    shards::{OpenDisk, Shards},
    writes::Origin,
};
