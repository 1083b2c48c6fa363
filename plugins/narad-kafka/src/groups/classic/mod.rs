//! The coordinator of a classic group: a state machine without I/O (KA-50 to KA-52). It gets the time with each call.
//!
//! A rebalance has two steps. All members join, and the leader gets their metadata. Then they sync, and each gets the
//! part that the leader has assigned to it. This module reads neither.

mod group;
#[cfg(test)]
mod history;
mod join;
mod member;
mod stored;
mod sync;
#[cfg(test)]
pub(super) mod tests;

pub(super) use self::{
    group::{Group, Phase},
    join::{Join, JoinRefusal, Joined},
    member::{Answer, Member, Protocol, offers, ready, size_of_protocols},
    sync::Synced,
};
