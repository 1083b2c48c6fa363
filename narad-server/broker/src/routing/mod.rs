//! Finds the shard of each partition, in this process or on another node, and makes all shards look like one.
//!
//! With one shard, produce, consume and ack go straight to it. Other requests are split into [calls](call::Call), which
//! run here or travel to the shard's owner (`call.rs`, `answer.rs`). Each file below has the calls for one
//! subject, next to the code that splits a request and joins the answers. `home.rs` has what needs no call.

mod answer;
mod append_at;
mod call;
mod changes;
mod compaction;
mod coordinators;
mod default_group;
mod gather;
mod here;
mod holds;
mod home;
mod keys;
mod leader;
mod leases;
mod leases_here;
pub(crate) mod local;
mod looks;
mod metadata;
mod offset_groups;
mod own_tables;
mod owners;
mod places;
mod queues;
mod reads;
mod reports;
mod restores;
mod seek;
mod served;
mod settle;
mod shards;
mod snapshots;
mod split;
mod summary;
mod totals;
mod trim;
mod writes;

pub(crate) use self::{
    answer::{answer_named, calls},
    call::{At, Call, CallBack, HAND_OVER, RETRY, Routed, TAKEOVER, TopicRef},
    here::Here,
    holds::Lock,
    leader::Sessions,
    metadata::Following,
    offset_groups::is_offset_group,
    places::planned_places,
    restores::Restorer,
    served::{COPIES_WAIT, Served, Tenure},
    shards::Shards,
    split::by_partition,
    summary::Summary,
    totals::{Counts, TopicTotals},
    writes::{KeyState, Origin},
};
pub use self::{
    offset_groups::{GroupPartition, OffsetGroup},
    restores::{NewRestore, RestoreReport},
};
