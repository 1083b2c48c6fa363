//! Share groups: the share group `G` is the `/v1` group `G` of each topic that it subscribes to.
//!
//! The broker's queues own the leases, counts and positions. This module keeps only two things, both in memory:
//!
//! - The coordinator knows the members (`members.rs`, `coordinator.rs`). Each is assigned every partition.
//! - A connection knows the receipts of its share sessions (`session.rs`, `sessions.rs`), because clients acknowledge by
//!   offset. It gives their leases back when it ends.

mod acknowledge;
mod coordinator;
mod describe;
mod fetch;
mod heartbeat;
mod members;
mod name;
mod offsets;
mod session;
mod sessions;
pub(crate) mod settings;

pub(crate) use self::{
    acknowledge::acknowledge, coordinator::Groups, describe::describe, fetch::fetch, heartbeat::heartbeat,
    offsets::describe_offsets, sessions::Sessions,
};
