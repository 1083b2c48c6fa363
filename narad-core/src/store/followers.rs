//! Makes retention take followers into account. Followers are the child topics that a topic's records are copied to.
//! They read its logs in addition to its consumers, and must not lose records that are not copied yet.
//!
//! The store copies nothing itself. It asks for the followers' positions before each sweep, so that a policy that
//! depends on settled offsets keeps what a follower still needs. If the positions are unknown, nothing counts as
//! settled.

use std::{fmt::Debug, sync::Arc};

use parking_lot::RwLock;

use super::{Inner, topic::Topic};
use crate::{
    format::Offset,
    identity::{Incarnation, PartitionId},
};

/// Returns the positions of a topic's followers. Set with [`Store::set_followers`](super::Store::set_followers).
pub trait Followers: Debug + Send + Sync + 'static {
    /// Returns how far a partition's followers have read. Called by the store's background threads, outside every lock
    /// of the store. Must do no I/O and must not block.
    fn followed(&self, topic: &str, incarnation: Incarnation, partition: PartitionId) -> Followed;
}

/// How far the followers of a partition have read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Followed {
    /// The partition has no followers.
    ByNobody,
    /// Every follower has read everything below this offset.
    Below(Offset),
    /// The positions are not known now.
    Unknown,
}

/// The source of follower positions, if one was set.
#[derive(Debug, Default)]
pub(super) struct FollowersSeat(RwLock<Option<Arc<dyn Followers>>>);

impl FollowersSeat {
    pub(super) fn set(&self, followers: Arc<dyn Followers>) {
        *self.0.write() = Some(followers);
    }
}

impl Inner {
    /// Returns the highest offset at and below which the consumers (at `consumers`) and every follower are done.
    ///
    /// The consumers' position must be read first: a follower that joins later starts at or after it.
    pub(super) fn settled_by_all(
        &self,
        topic: &Topic,
        incarnation: Incarnation,
        partition: PartitionId,
        consumers: Option<Offset>,
    ) -> Option<Offset> {
        let consumers = consumers?;
        let Some(followers) = self.followers.0.read().clone() else { return Some(consumers) };
        match followers.followed(topic.name(), incarnation, partition) {
            Followed::ByNobody => Some(consumers),
            Followed::Below(next) => {
                next.get().checked_sub(1).and_then(Offset::new).map(|last| last.min(consumers))
            }
            Followed::Unknown => None,
        }
    }
}
