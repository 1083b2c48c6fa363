//! The state of a group of KIP-848, and its heartbeats.

use std::{collections::BTreeMap, time::Duration};

use kafka_protocol::ResponseError;
use tokio::time::Instant;

use super::{
    Assignor, Member, Partitions, Subscription,
    assign::Wish,
    member::{AWAY, Classic, Held, SESSION},
};
use crate::{
    budget::{Charge, size_of_texts},
    groups::member::{Client, MAX_MEMBERS, Sender, footprint, next_epoch},
};

/// The pause between two heartbeats.
const INTERVAL: Duration = Duration::from_secs(3);
/// The pause between two heartbeats while partitions change hands.
const SHORT_INTERVAL: Duration = Duration::from_millis(500);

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
    pub(in crate::groups) members: BTreeMap<String, Box<Member>>,
    /// Grows with each computation of the targets.
    pub(in crate::groups) epoch: i32,
    /// Each of these is assigned to one member, or revoked from it.
    pub(super) held: Held,
    /// Covers the subscribed topics and their partitions.
    pub(super) charge: Charge,
}

impl Group {
    /// Returns when [`expire`](Self::expire) has something to do. `None` means that the group is empty.
    pub(in crate::groups) fn deadline(&self) -> Option<Instant> {
        self.members.values().map(|member| member.deadline()).min()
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
        // A classic member hears of a new epoch only when its partitions change.
        let is_current = |one: &Member| one.epoch == self.epoch || one.is_classic();
        self.members.values().all(|one| one.is_away() || (is_current(one) && one.is_settled))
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
        &mut self,
        now: Instant,
        sender: Sender<'_>,
        mut partitions: impl Iterator<Item = (&'a str, i32)>,
    ) -> Result<(), ResponseError> {
        // A static member that was replaced learns that from its instance id.
        if self.known(sender)?.is_classic() {
            return self.classic_member(now, sender).map(drop);
        }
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
        mut beat: Heartbeat<'_>,
    ) -> Result<Reply, ResponseError> {
        let sender = beat.sender;
        if sender.epoch == 0 {
            // A member that joins has nothing, whatever it had before.
            beat.owned = Some(Partitions::new());
            return self.take(now, beat, None);
        }
        let member = self.known(sender)?;
        match sender.epoch {
            _ if member.is_classic() => Err(ResponseError::UnknownMemberId),
            ..0 => self.leave(now, sender),
            epoch if member.may_send(epoch, beat.owned.as_ref()) => self.take(now, beat, None),
            _ => Err(ResponseError::FencedMemberEpoch),
        }
    }

    /// Takes the request of a member that joins, or whose epoch is right. It comes a step nearer to its target.
    pub(super) fn take(
        &mut self,
        now: Instant,
        mut beat: Heartbeat<'_>,
        classic: Option<Classic>,
    ) -> Result<Reply, ResponseError> {
        let sender = beat.sender;
        let for_member = self.pay_for_member(&beat, classic.as_ref())?;
        let mut for_topics = Charge::default();
        if let Some(new) = &mut beat.subscription {
            self.share(new);
            for_topics = self.pay_for_topics([&new.topics].into_iter(), &beat.client.payer)?;
        }
        let is_new = sender.epoch == 0 && self.admit(now, sender, classic.is_some())?;
        let assignor = beat.assignor.map(|_| self.assignor());
        let member = self.members.get_mut(sender.member_id).ok_or(ResponseError::UnknownMemberId)?;
        let owned = beat.owned.take();
        let has_other_topics = member.is_unknown
            || beat.subscription.as_ref().is_some_and(|new| new.topics != member.subscription.topics);
        if let Some(owned) = owned.as_ref().filter(|_| member.is_unknown) {
            member.claim(owned, &mut self.held);
        }
        if sender.epoch == 0 {
            member.classic = classic;
            member.session_timeout = SESSION;
            member.is_stored = false;
        }
        member.update(now, beat);
        member.charge.add(for_member);
        self.charge.add(for_topics);
        if is_new || has_other_topics || assignor.is_some_and(|before| before != self.assignor()) {
            self.assign();
        }
        let member = self.members.get_mut(sender.member_id).ok_or(ResponseError::UnknownMemberId)?;
        // The epoch stays while the member gives partitions up, so that it can commit their offsets.
        if member.is_settled || member.release(now, owned.as_ref(), &mut self.held) {
            member.is_stored &= member.epoch == self.epoch;
            member.epoch = self.epoch;
            if !member.is_settled {
                member.acquire(&mut self.held);
                member.compare_with_target();
            }
        }
        if let Some(owned) = &owned {
            member.has_confirmed = *owned == member.assigned;
        }
        let epoch = member.epoch;
        let assignment = (!member.has_confirmed || epoch != sender.epoch).then(|| member.assigned.clone());
        let is_calm = self.members.values().all(|member| member.is_away() || member.is_settled);
        Ok(Reply { epoch, interval: if is_calm { INTERVAL } else { SHORT_INTERVAL }, assignment })
    }

    /// Takes the memory that the sender needs in addition after `beat`.
    fn pay_for_member(
        &self,
        beat: &Heartbeat<'_>,
        classic: Option<&Classic>,
    ) -> Result<Charge, ResponseError> {
        let Heartbeat { sender, client, .. } = beat;
        let known = self.of_instance(*sender).map(|(_, member)| member);
        let known = known.or_else(|| self.members.get(sender.member_id).map(Box::as_ref));
        let instance_id = sender.instance_id.or_else(|| known?.instance_id.as_deref());
        let rack_id = beat.rack_id.or_else(|| known?.rack_id.as_deref());
        let texts = [client.id.as_str(), &client.host].into_iter().chain(instance_id).chain(rack_id);
        let subscription = beat.subscription.as_ref().or(known.map(|known| &known.subscription));
        let lists = subscription.map_or(0, |one| one.interest.size()) + classic.map_or(0, Classic::size);
        let bytes = footprint(sender.member_id.len() + size_of_texts(texts) + lists);
        client.payer.pay(bytes, known.map(|known| &known.charge))
    }

    /// Makes the sender a member. Returns true unless it was one, or takes the place of a static member.
    fn admit(&mut self, now: Instant, sender: Sender<'_>, is_classic: bool) -> Result<bool, ResponseError> {
        let predecessor = self.of_instance(sender).filter(|(id, _)| *id != sender.member_id);
        if let Some((id, member)) = predecessor {
            // In the classic protocol, a static member does not leave: its successor fences it.
            if !member.is_away() && !member.is_classic() && !is_classic {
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
        self.members.insert(sender.member_id.to_owned(), Box::new(Member::new(now, sender.instance_id)));
        Ok(true)
    }

    fn leave(&mut self, now: Instant, sender: Sender<'_>) -> Result<Reply, ResponseError> {
        let member = self.known(sender)?;
        if sender.epoch == AWAY && member.instance_id.is_some() {
            member.epoch = AWAY;
            member.heard_at = now;
            member.is_stored = false;
            if std::mem::take(&mut member.is_unknown) {
                self.assign();
            }
            self.release_for_absent();
        } else {
            self.remove(sender.member_id);
            self.assign();
        }
        Ok(Reply { epoch: sender.epoch, interval: Duration::ZERO, assignment: None })
    }

    pub(super) fn remove(&mut self, id: &str) {
        if let Some(member) = self.members.remove(id) {
            for one in member.assigned.union(&member.revoked) {
                self.held.remove(one);
            }
        }
    }

    /// Computes the targets anew. While the partitions of a member are unknown, each member only keeps what it has.
    pub(super) fn assign(&mut self) {
        self.epoch = next_epoch(self.epoch);
        if self.members.values().any(|member| member.is_unknown) {
            return;
        }
        let assignor = self.assignor();
        // By instance id, so that a static member keeps its range when it starts again.
        let mut members: Vec<_> = self.members.values_mut().collect();
        members.sort_by(|one, other| one.instance_id.cmp(&other.instance_id));
        let wishes = members.iter().map(|one| Wish { topics: &one.subscription.topics, former: &one.target });
        let targets = assignor.assign(&wishes.collect::<Vec<_>>());
        for (member, target) in members.into_iter().zip(targets) {
            member.target = target;
            member.compare_with_target();
        }
        self.release_for_absent();
    }

    /// A member that is away reads nothing, so others need not wait for it.
    fn release_for_absent(&mut self) {
        for member in self.members.values_mut().filter(|member| member.is_away()) {
            member.release(member.heard_at, Some(&Partitions::new()), &mut self.held);
            member.compare_with_target();
        }
    }

    pub(super) fn of_instance(&self, sender: Sender<'_>) -> Option<(&str, &Member)> {
        let instance_id = sender.instance_id?;
        let found =
            self.members.iter().find(|(_, member)| member.instance_id.as_deref() == Some(instance_id));
        found.map(|(id, member)| (&**id, &**member))
    }

    /// Returns the sender, unless it is a stranger or was replaced.
    pub(super) fn known(&mut self, sender: Sender<'_>) -> Result<&mut Member, ResponseError> {
        if self.of_instance(sender).is_some_and(|(id, _)| id != sender.member_id) {
            return Err(ResponseError::FencedInstanceId);
        }
        self.members.get_mut(sender.member_id).map(Box::as_mut).ok_or(ResponseError::UnknownMemberId)
    }
}
