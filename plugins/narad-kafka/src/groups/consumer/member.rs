//! A member of a group of KIP-848, and its way to its target.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    time::Duration,
};

use tokio::time::Instant;
use uuid::Uuid;

use super::Assignor;
use crate::{
    budget::{Charge, size_of_texts},
    groups::member::Client,
};

/// A member is removed after this long without a heartbeat.
pub(super) const SESSION: Duration = Duration::from_secs(45);
/// The epoch with which a static member leaves for a while.
pub(super) const AWAY: i32 = -2;

/// The id of a topic, and the number of one of its partitions.
type Partition = (Uuid, i32);
pub(in crate::groups) type Partitions = BTreeSet<Partition>;
/// The partitions that members may be reading, each with the epoch in which its member got it.
pub(super) type Held = BTreeMap<Partition, i32>;
pub(in crate::groups) type Topics = BTreeMap<Uuid, Topic>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::groups) struct Topic {
    pub(in crate::groups) name: String,
    pub(in crate::groups) partitions: i32,
}

/// What a member has asked for, and which topics that meant.
#[derive(Debug, Clone, Default)]
pub(in crate::groups) struct Subscription {
    pub(in crate::groups) names: BTreeSet<String>,
    /// Empty if there is none.
    pub(in crate::groups) regex: String,
    pub(in crate::groups) topics: Topics,
    /// The version of the broker's metadata that `topics` come from.
    pub(in crate::groups) version: u64,
}

impl Subscription {
    /// Returns about how many bytes it takes.
    pub(super) fn size(&self) -> usize {
        self.regex.len() + size_of_texts(self.topic_names())
    }

    /// Returns the topics that are named, and those that the regular expression matches. Some may come twice.
    pub(in crate::groups) fn topic_names(&self) -> impl Iterator<Item = &String> {
        self.names.iter().chain(self.topics.values().map(|topic| &topic.name))
    }
}

/// Groups partitions by their topic.
pub(in crate::groups) fn by_topic(partitions: &Partitions) -> BTreeMap<Uuid, Vec<i32>> {
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    for &(id, partition) in partitions {
        topics.entry(id).or_default().push(partition);
    }
    topics
}

#[derive(Debug)]
pub(in crate::groups) struct Member {
    pub(in crate::groups) instance_id: Option<String>,
    pub(in crate::groups) rack_id: Option<String>,
    pub(in crate::groups) client: Client,
    pub(in crate::groups) subscription: Subscription,
    pub(in crate::groups) epoch: i32,
    /// What it should have in the end.
    pub(in crate::groups) target: Partitions,
    /// What it may read now.
    pub(in crate::groups) assigned: Partitions,
    /// What it was told to give up, and may still read.
    pub(super) revoked: Partitions,
    /// It is removed if it has not given `revoked` up by then.
    pub(super) revoke_by: Option<Instant>,
    /// The epoch in its last heartbeat. It sends that again if the answer was lost.
    pub(super) sent_epoch: i32,
    /// True once it has reported that it has `assigned`. Until then each answer repeats that.
    pub(super) has_confirmed: bool,
    pub(super) assignor: Option<Assignor>,
    pub(super) rebalance_timeout: Duration,
    pub(super) heard_at: Instant,
    /// Covers all but its partitions, which the group's charge covers.
    pub(super) charge: Charge,
}

impl Member {
    pub(super) fn new(now: Instant, instance_id: Option<&str>) -> Self {
        Self {
            instance_id: instance_id.map(str::to_owned),
            rack_id: None,
            client: Client::default(),
            subscription: Subscription::default(),
            epoch: 0,
            target: Partitions::new(),
            assigned: Partitions::new(),
            revoked: Partitions::new(),
            revoke_by: None,
            sent_epoch: 0,
            has_confirmed: false,
            assignor: None,
            rebalance_timeout: Duration::ZERO,
            heard_at: now,
            charge: Charge::default(),
        }
    }

    pub(super) fn is_away(&self) -> bool {
        self.epoch == AWAY
    }

    /// Returns true if it has its target and nothing else.
    pub(super) fn is_settled(&self) -> bool {
        self.revoked.is_empty() && self.assigned == self.target
    }

    /// Returns when it is removed.
    pub(super) fn deadline(&self) -> Instant {
        let session_end = self.heard_at + SESSION;
        self.revoke_by.map_or(session_end, |by| by.min(session_end))
    }

    /// Returns true if it may be reading `partition`.
    pub(super) fn holds(&self, partition: &Partition) -> bool {
        self.assigned.contains(partition) || self.revoked.contains(partition)
    }

    /// Returns true if it may send `epoch` while it has `owned`.
    pub(super) fn may_send(&self, epoch: i32, owned: Option<&Partitions>) -> bool {
        let is_repeat =
            epoch == self.sent_epoch && owned.is_none_or(|owned| owned.iter().all(|one| self.holds(one)));
        !self.is_away() && (epoch == self.epoch || is_repeat)
    }

    /// Takes from it what is not in its target. `owned` is what it reports to have, and `held` what all members hold.
    /// Returns true if it has nothing left to give up.
    pub(super) fn release(&mut self, now: Instant, owned: Option<&Partitions>, held: &mut Held) -> bool {
        let has_let_go = |revoked: &Partitions| owned.is_some_and(|owned| owned.is_disjoint(revoked));
        // The running revocation ends before the next one begins.
        for _ in 0..2 {
            if self.revoked.is_empty() {
                self.revoked = self.assigned.difference(&self.target).copied().collect();
                if self.revoked.is_empty() {
                    break;
                }
                self.assigned.retain(|one| self.target.contains(one));
                self.revoke_by = Some(now + self.rebalance_timeout);
                self.has_confirmed = false;
            }
            if !has_let_go(&self.revoked) {
                return false;
            }
            self.revoke_by = None;
            for one in std::mem::take(&mut self.revoked) {
                held.remove(&one);
            }
        }
        true
    }

    /// Gives it the partitions of its target that no member holds.
    pub(super) fn acquire(&mut self, held: &mut Held) {
        for &one in &self.target {
            if let Entry::Vacant(free) = held.entry(one) {
                free.insert(self.epoch);
                self.assigned.insert(one);
                self.has_confirmed = false;
            }
        }
    }
}
