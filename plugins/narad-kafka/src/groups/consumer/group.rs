//! The state of a group of KIP-848, and its heartbeats.

use std::{collections::BTreeMap, time::Duration};

use kafka_protocol::ResponseError;
use tokio::time::Instant;

use super::{
    Assignor, Member, Partitions, Subscription,
    assign::Wish,
    member::{AWAY, Held},
};
use crate::{
    budget::{Charge, MEMBER_BYTES, size_of_texts},
    groups::member::{Client, MAX_MEMBERS, Sender, next_epoch},
};

/// The pause between two heartbeats.
const INTERVAL: Duration = Duration::from_secs(3);
/// The pause between two heartbeats while partitions change hands.
const SHORT_INTERVAL: Duration = Duration::from_millis(500);
/// About what a partition takes in the sets of its group and its members, in bytes.
const PARTITION_BYTES: usize = 96;

/// A heartbeat. `None` means that a value is as before.
#[derive(Debug, Clone)]
pub(in crate::groups) struct Heartbeat<'a> {
    /// Epoch 0 joins, -1 leaves, and -2 leaves for a while.
    pub(in crate::groups) sender: Sender<'a>,
    pub(in crate::groups) client: Client,
    pub(in crate::groups) rack_id: Option<&'a str>,
    pub(in crate::groups) rebalance_timeout: Option<Duration>,
    pub(in crate::groups) subscription: Option<Subscription>,
    pub(in crate::groups) assignor: Option<Assignor>,
    /// The partitions that the member has.
    pub(in crate::groups) owned: Option<Partitions>,
}

/// The answer to a heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::groups) struct Reply {
    pub(in crate::groups) epoch: i32,
    pub(in crate::groups) interval: Duration,
    /// `None` if the member is known to have it.
    pub(in crate::groups) assignment: Option<Partitions>,
}

#[derive(Debug, Default)]
pub(in crate::groups) struct Group {
    pub(in crate::groups) members: BTreeMap<String, Member>,
    /// Grows with each computation of the targets.
    pub(in crate::groups) epoch: i32,
    /// Each of these is assigned to one member, or revoked from it.
    pub(super) held: Held,
    /// Covers the partitions of all subscribed topics.
    charge: Charge,
}

impl Group {
    /// Returns when [`expire`](Self::expire) has something to do. `None` means that the group is empty.
    pub(in crate::groups) fn deadline(&self) -> Option<Instant> {
        self.members.values().map(Member::deadline).min()
    }

    /// Removes the members whose time is over.
    pub(in crate::groups) fn expire(&mut self, now: Instant) {
        let late = self.members.iter().filter(|(_, member)| member.deadline() <= now);
        let late: Vec<_> = late.map(|(id, _)| id.clone()).collect();
        if !late.is_empty() {
            late.iter().for_each(|id| self.remove(id));
            self.assign();
        }
    }

    /// Returns true if each member has its target, and knows the group's epoch.
    pub(in crate::groups) fn is_stable(&self) -> bool {
        self.members.values().all(|one| one.is_away() || (one.epoch == self.epoch && one.is_settled()))
    }

    /// Returns the assignor that most members have asked for.
    pub(in crate::groups) fn assignor(&self) -> Assignor {
        let votes =
            |assignor| self.members.values().filter(|member| member.assignor == Some(assignor)).count();
        if votes(Assignor::Range) > votes(Assignor::Uniform) { Assignor::Range } else { Assignor::Uniform }
    }

    /// Checks that `sender` is a member that knows its epoch.
    pub(in crate::groups) fn check_epoch(&self, sender: Sender<'_>) -> Result<(), ResponseError> {
        let member = self.members.get(sender.member_id).ok_or(ResponseError::UnknownMemberId)?;
        if sender.epoch == member.epoch && !member.is_away() {
            Ok(())
        } else {
            Err(ResponseError::StaleMemberEpoch)
        }
    }

    /// Checks that `sender` may commit for `partitions`, each with the name of its topic.
    ///
    /// A commit can cross the answer that brings a new epoch, and Java does not repeat it. So an older epoch is enough for
    /// partitions that the member has held ever since (KIP-1251).
    pub(in crate::groups) fn check_commit<'a>(
        &self,
        sender: Sender<'_>,
        mut partitions: impl Iterator<Item = (&'a str, i32)>,
    ) -> Result<(), ResponseError> {
        if let Some(member) = self.members.get(sender.member_id)
            && (1..member.epoch).contains(&sender.epoch)
        {
            let topics = member.subscription.topics.iter();
            let ids: BTreeMap<_, _> = topics.map(|(id, topic)| (&*topic.name, *id)).collect();
            let has_held =
                |one| member.holds(&one) && self.held.get(&one).is_some_and(|since| *since <= sender.epoch);
            if partitions.all(|(topic, index)| ids.get(topic).is_some_and(|&id| has_held((id, index)))) {
                return Ok(());
            }
        }
        self.check_epoch(sender)
    }

    pub(in crate::groups) fn heartbeat(
        &mut self,
        now: Instant,
        beat: Heartbeat<'_>,
    ) -> Result<Reply, ResponseError> {
        let sender = beat.sender;
        match sender.epoch {
            ..0 => return self.leave(now, sender),
            0 => {}
            1.. => _ = self.known(sender)?,
        }
        let for_member = self.pay_for_member(&beat)?;
        let for_partitions = self.pay_for_partitions(&beat)?;
        let is_new = sender.epoch == 0 && self.admit(now, sender)?;
        let assignor = beat.assignor.map(|_| self.assignor());
        let member = self.known(sender)?;
        // A member that joins has nothing, whatever it had before.
        let owned = if sender.epoch == 0 { Some(Partitions::new()) } else { beat.owned };
        if sender.epoch > 0 && !member.may_send(sender.epoch, owned.as_ref()) {
            return Err(ResponseError::FencedMemberEpoch);
        }
        let has_other_topics =
            beat.subscription.as_ref().is_some_and(|new| new.topics != member.subscription.topics);
        member.heard_at = now;
        member.sent_epoch = sender.epoch;
        member.client = beat.client;
        member.rack_id = beat.rack_id.map(str::to_owned).or(member.rack_id.take());
        member.rebalance_timeout = beat.rebalance_timeout.unwrap_or(member.rebalance_timeout);
        member.assignor = beat.assignor.or(member.assignor);
        if let Some(subscription) = beat.subscription {
            member.subscription = subscription;
        }
        member.charge.add(for_member);
        self.charge.add(for_partitions);
        if is_new || has_other_topics || assignor.is_some_and(|before| before != self.assignor()) {
            self.assign();
        }
        let member = self.members.get_mut(sender.member_id).ok_or(ResponseError::UnknownMemberId)?;
        // The epoch stays while the member gives partitions up, so that it can commit their offsets.
        if member.release(now, owned.as_ref(), &mut self.held) {
            member.epoch = self.epoch;
            member.acquire(&mut self.held);
        }
        if let Some(owned) = &owned {
            member.has_confirmed = *owned == member.assigned;
        }
        let epoch = member.epoch;
        let assignment = (!member.has_confirmed || epoch != sender.epoch).then(|| member.assigned.clone());
        let is_calm = self.members.values().all(|member| member.is_away() || member.is_settled());
        Ok(Reply { epoch, interval: if is_calm { INTERVAL } else { SHORT_INTERVAL }, assignment })
    }

    /// Takes the memory that the sender needs in addition after `beat`.
    fn pay_for_member(&self, beat: &Heartbeat<'_>) -> Result<Charge, ResponseError> {
        let Heartbeat { sender, client, .. } = beat;
        let known = self.of_instance(*sender).map(|(_, member)| member);
        let known = known.or_else(|| self.members.get(sender.member_id));
        let instance_id = sender.instance_id.or_else(|| known?.instance_id.as_deref());
        let rack_id = beat.rack_id.or_else(|| known?.rack_id.as_deref());
        let texts =
            [sender.member_id, &client.id, &client.host].into_iter().chain(instance_id).chain(rack_id);
        let subscription = beat.subscription.as_ref().or(known.map(|known| &known.subscription));
        let bytes = MEMBER_BYTES + size_of_texts(texts) + subscription.map_or(0, Subscription::size);
        client.payer.pay(bytes, known.map(|known| &known.charge))
    }

    /// Takes the memory for the partitions that `beat` brings into the group.
    fn pay_for_partitions(&self, beat: &Heartbeat<'_>) -> Result<Charge, ResponseError> {
        let known = self.members.get(beat.sender.member_id).map(|member| &member.subscription.topics);
        let Some(new) = beat.subscription.as_ref().filter(|new| Some(&new.topics) != known) else {
            return Ok(Charge::default());
        };
        let mut counts = BTreeMap::new();
        for subscription in self.members.values().map(|member| &member.subscription).chain([new]) {
            counts.extend(subscription.topics.iter().map(|(id, topic)| (id, topic.partitions)));
        }
        let partitions: usize = counts.into_values().map(|count| usize::try_from(count).unwrap_or(0)).sum();
        beat.client.payer.pay(partitions * PARTITION_BYTES, Some(&self.charge))
    }

    /// Makes the sender a member. Returns true unless it was one, or takes the place of a static member.
    fn admit(&mut self, now: Instant, sender: Sender<'_>) -> Result<bool, ResponseError> {
        let predecessor = self.of_instance(sender).filter(|(id, _)| *id != sender.member_id);
        if let Some((id, member)) = predecessor {
            if !member.is_away() {
                return Err(ResponseError::UnreleasedInstanceId);
            }
            let id = id.to_owned();
            let had_place = self.members.contains_key(sender.member_id);
            self.remove(sender.member_id);
            if let Some(member) = self.members.remove(&id) {
                self.members.insert(sender.member_id.to_owned(), member);
            }
            return Ok(had_place);
        }
        if let Some(member) = self.members.get_mut(sender.member_id) {
            member.instance_id = sender.instance_id.map(str::to_owned);
            return Ok(false);
        }
        if self.members.len() >= MAX_MEMBERS {
            return Err(ResponseError::GroupMaxSizeReached);
        }
        self.members.insert(sender.member_id.to_owned(), Member::new(now, sender.instance_id));
        Ok(true)
    }

    fn leave(&mut self, now: Instant, sender: Sender<'_>) -> Result<Reply, ResponseError> {
        let member = self.known(sender)?;
        if sender.epoch == AWAY && member.instance_id.is_some() {
            member.epoch = AWAY;
            member.heard_at = now;
            self.release_for_absent();
        } else {
            self.remove(sender.member_id);
            self.assign();
        }
        Ok(Reply { epoch: sender.epoch, interval: Duration::ZERO, assignment: None })
    }

    fn remove(&mut self, id: &str) {
        if let Some(member) = self.members.remove(id) {
            for one in member.assigned.union(&member.revoked) {
                self.held.remove(one);
            }
        }
    }

    /// Computes the targets anew.
    fn assign(&mut self) {
        self.epoch = next_epoch(self.epoch);
        let assignor = self.assignor();
        // By instance id, so that a static member keeps its range when it starts again.
        let mut members: Vec<_> = self.members.values_mut().collect();
        members.sort_by(|one, other| one.instance_id.cmp(&other.instance_id));
        let wishes = members.iter().map(|one| Wish { topics: &one.subscription.topics, former: &one.target });
        let targets = assignor.assign(&wishes.collect::<Vec<_>>());
        for (member, target) in members.into_iter().zip(targets) {
            member.target = target;
        }
        self.release_for_absent();
    }

    /// A member that is away reads nothing, so others need not wait for it.
    fn release_for_absent(&mut self) {
        for member in self.members.values_mut().filter(|member| member.is_away()) {
            member.release(member.heard_at, Some(&Partitions::new()), &mut self.held);
        }
    }

    fn of_instance(&self, sender: Sender<'_>) -> Option<(&str, &Member)> {
        let instance_id = sender.instance_id?;
        let found =
            self.members.iter().find(|(_, member)| member.instance_id.as_deref() == Some(instance_id));
        found.map(|(id, member)| (&**id, member))
    }

    /// Returns the sender, unless it is a stranger or was replaced.
    fn known(&mut self, sender: Sender<'_>) -> Result<&mut Member, ResponseError> {
        if self.of_instance(sender).is_some_and(|(id, _)| id != sender.member_id) {
            return Err(ResponseError::FencedInstanceId);
        }
        self.members.get_mut(sender.member_id).ok_or(ResponseError::UnknownMemberId)
    }
}
