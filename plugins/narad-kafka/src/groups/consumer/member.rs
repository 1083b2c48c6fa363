//! A member of a group of KIP-848, and its way to its target.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    time::Duration,
};

use tokio::time::Instant;
use uuid::Uuid;

use super::{Assignor, Heartbeat, Subscription};
use crate::{
    budget::{Charge, size_of_texts},
    groups::{
        classic::{Protocol, size_of_protocols},
        member::Client,
    },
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

/// What only a member of the classic protocol has.
#[derive(Debug)]
pub(super) struct Classic {
    pub(super) protocols: Vec<Protocol>,
    /// It is removed unless it joins, or syncs, by these times.
    pub(super) join_by: Option<Instant>,
    pub(super) sync_by: Option<Instant>,
}

impl Classic {
    pub(super) fn new(protocols: Vec<Protocol>) -> Self {
        Self { protocols, join_by: None, sync_by: None }
    }

    pub(super) fn size(&self) -> usize {
        size_of_protocols(&self.protocols)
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
    /// True if it has its target and nothing else.
    pub(super) is_settled: bool,
    /// True while it may be reading partitions that the group knows nothing of. It must join again.
    pub(super) is_unknown: bool,
    /// False if it has changed since its record was taken.
    pub(super) is_stored: bool,
    pub(super) classic: Option<Classic>,
    pub(super) assignor: Option<Assignor>,
    pub(super) session_timeout: Duration,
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
            is_settled: false,
            is_unknown: false,
            is_stored: false,
            classic: None,
            assignor: None,
            session_timeout: SESSION,
            rebalance_timeout: Duration::ZERO,
            heard_at: now,
            charge: Charge::default(),
        }
    }

    pub(super) fn is_away(&self) -> bool {
        self.epoch == AWAY
    }

    pub(in crate::groups) fn is_classic(&self) -> bool {
        self.classic.is_some()
    }

    /// Returns about how many bytes its texts and lists take, without its subscription and its partitions.
    pub(super) fn size(&self, id: &str) -> usize {
        let texts =
            [&self.client.id, &self.client.host].into_iter().chain(&self.instance_id).chain(&self.rack_id);
        id.len() + size_of_texts(texts) + self.classic.as_ref().map_or(0, Classic::size)
    }

    /// Takes what a heartbeat says about it.
    pub(super) fn update(&mut self, now: Instant, beat: Heartbeat<'_>) {
        self.is_stored &= beat.client.user == self.client.user
            && beat.subscription.as_ref().is_none_or(|new| new.interest == self.subscription.interest)
            && beat.rack_id.is_none_or(|new| Some(new) == self.rack_id.as_deref())
            && beat.rebalance_timeout.is_none_or(|new| new == self.rebalance_timeout)
            && beat.assignor.is_none_or(|new| Some(new) == self.assignor);
        self.heard_at = now;
        self.sent_epoch = beat.sender.epoch;
        self.client = beat.client;
        self.rack_id = beat.rack_id.map(str::to_owned).or(self.rack_id.take());
        self.rebalance_timeout = beat.rebalance_timeout.unwrap_or(self.rebalance_timeout);
        self.assignor = beat.assignor.or(self.assignor);
        if let Some(subscription) = beat.subscription {
            self.subscription = subscription;
        }
    }

    /// Call it after a change of its target or its partitions.
    pub(super) fn compare_with_target(&mut self) {
        self.is_settled = !self.is_unknown && self.revoked.is_empty() && self.assigned == self.target;
    }

    /// Returns when it is removed.
    pub(super) fn deadline(&self) -> Instant {
        let of_classic = self.classic.iter().flat_map(|classic| [classic.join_by, classic.sync_by]).flatten();
        of_classic.chain(self.revoke_by).fold(self.heard_at + self.session_timeout, Instant::min)
    }

    /// Takes an unknown member's word for what it reads. No other member has got a partition since it became unknown.
    pub(super) fn claim(&mut self, owned: &Partitions, held: &mut Held) {
        for &one in owned {
            if let Entry::Vacant(free) = held.entry(one) {
                free.insert(self.epoch);
                self.assigned.insert(one);
            }
        }
        self.target.clone_from(&self.assigned);
        self.is_unknown = false;
        self.compare_with_target();
    }

    /// Returns true if it may be reading `partition`.
    pub(super) fn holds(&self, partition: &Partition) -> bool {
        self.assigned.contains(partition) || self.revoked.contains(partition)
    }

    /// Returns true if it may send `epoch` while it has `owned`.
    pub(super) fn may_send(&self, epoch: i32, owned: Option<&Partitions>) -> bool {
        let is_repeat =
            epoch == self.sent_epoch && owned.is_none_or(|owned| owned.iter().all(|one| self.holds(one)));
        !self.is_away() && !self.is_unknown && (epoch == self.epoch || is_repeat)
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
                self.is_stored = false;
            }
            if !has_let_go(&self.revoked) {
                return false;
            }
            self.revoke_by = None;
            self.is_stored = false;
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
                self.is_stored = false;
            }
        }
    }
}
