//! The topics that a shard hosts: their records and groups, and what their messages wait for.

pub(super) mod catalog;
pub(super) mod follow;
pub(super) mod group_expiry;
pub(super) mod groups;
mod held_up;
mod hidden;
pub(super) mod hosted;
pub(super) mod links;
pub(super) mod readers;
pub(super) mod retention;
pub(super) mod reused_offsets;
mod room;
pub(super) mod waiting;
