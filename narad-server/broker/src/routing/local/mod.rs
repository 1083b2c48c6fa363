//! The `local` topics of a cluster. Their partitions lie in local shards.
//!
//! A local shard is a shard without a bucket, in the directory `shards/local-<number>` of one node. The number is drawn
//! with the directory, and the node announces it. So a node with another name serves the same partitions, and one with an
//! empty disk serves none of them. Calls, moves and backups treat it as any other shard.
//!
//! Only `forget` takes partitions from a local shard that is not there. They then move without their messages. A shard
//! that was forgotten stays closed for as long as one of its topics exists, and none of its files is removed meanwhile.
//!
//! `places.rs` names the node of a local shard, and chooses shards for partitions. `proof.rs` keeps a shard that was
//! forgotten, or a copy of a shard, from accepting messages. `node/local/` opens, empties and forgets local shards.

mod places;
mod proof;

pub(super) use self::proof::Version;
pub(crate) use self::{
    places::{Known, Loads, LocalShards, in_use},
    proof::check_not_forgotten,
};
