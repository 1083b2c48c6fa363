//! A group of any kind. A group of consumers is one of KIP-848 while a member speaks that protocol, and otherwise classic
//! (KA-93). Only a group without members becomes a share group, or stops being one (KA-60).

use std::{collections::BTreeSet, mem, sync::Arc};

use kafka_protocol::ResponseError;
use narad_broker::{GroupMember, PartitionId, security::Caller};
use tokio::time::Instant;

use super::{
    classic::{self, Phase},
    consumer, embedded,
    member::{Client, MAX_MEMBERS, Sender},
    record::{Record, Records},
    share,
};

/// These assignors need no user data in an assignment, but librdkafka copies that of the subscription there.
const STICKY: [&str; 2] = ["sticky", "cooperative-sticky"];

#[derive(Debug)]
pub(super) enum Group {
    Classic(classic::Group),
    Consumer(consumer::Group),
    Share(share::Group),
}

impl Default for Group {
    fn default() -> Self {
        Self::Classic(classic::Group::default())
    }
}

impl Group {
    /// Makes a group of stored members.
    pub(super) fn restored(now: Instant, records: Vec<Record>) -> Self {
        if records.iter().all(|record| record.protocol_type.is_some()) {
            Self::Classic(classic::Group::restored(now, records))
        } else {
            Self::Consumer(consumer::Group::restored(now, records))
        }
    }

    pub(super) fn as_consumer(&self) -> Option<&consumer::Group> {
        if let Self::Consumer(group) = self { Some(group) } else { None }
    }

    /// Takes a heartbeat of KIP-848. One that joins a classic group of consumers changes the group's protocol.
    pub(super) fn heartbeat(
        &mut self,
        now: Instant,
        beat: consumer::Heartbeat<'_>,
    ) -> Result<consumer::Reply, ResponseError> {
        let has_consumers = self.protocol_type() == embedded::CONSUMER;
        if let Self::Classic(group) = self {
            if beat.sender.epoch != 0 {
                return Err(ResponseError::UnknownMemberId);
            }
            let has_own_data = !STICKY.contains(&&*group.protocol)
                && group.members.values().any(|one| embedded::has_user_data(&one.assignment));
            if !has_consumers || has_own_data {
                return Err(ResponseError::GroupIdNotFound);
            }
            if !group.members.is_empty() {
                // A member that is refused must not cause a rebalance with each attempt.
                let replaces = beat.sender.instance_id.is_some_and(|id| group.id_of_instance(id).is_some());
                if group.members.len() >= MAX_MEMBERS && !replaces {
                    return Err(ResponseError::GroupMaxSizeReached);
                }
                consumer::Group::default().heartbeat(now, beat.clone())?;
            }
            group.end_waits(now);
            let members = self.take_members();
            *self = Self::Consumer(consumer::Group::restored(now, members));
        }
        match self {
            Self::Consumer(group) => group.heartbeat(now, beat),
            _ => Err(ResponseError::GroupIdNotFound),
        }
    }

    /// Takes a LeaveGroup, and returns the outcome for each of its members.
    pub(super) fn leave(&mut self, now: Instant, all: &[Sender<'_>]) -> Vec<Result<(), ResponseError>> {
        match self {
            Self::Classic(group) => {
                all.iter().map(|one| group.leave(now, one.member_id, one.instance_id)).collect()
            }
            Self::Consumer(group) => group.classic_leave(all),
            Self::Share(_) => vec![Err(ResponseError::UnknownMemberId); all.len()],
        }
    }

    /// Makes it a classic group again if it has lost the last member of another kind. Call it after each change.
    pub(super) fn settle(&mut self, now: Instant) {
        let keeps_kind = match self {
            Self::Classic(_) => true,
            Self::Consumer(group) => group.has_own_members(),
            Self::Share(group) => !group.members.is_empty(),
        };
        if !keeps_kind {
            let members = self.take_members();
            *self = Self::restored(now, members);
        }
    }

    /// Leaves an empty group, so that the members do not count twice against the budget.
    fn take_members(&mut self) -> Vec<Record> {
        mem::take(self).take_records(true).into_iter().filter_map(|(_, record)| record).collect()
    }

    /// Returns the number of members to store, unless one has changed since [`take_records`](Self::take_records).
    /// Those of a share group own no partition, and are not stored.
    pub(super) fn unchanged_members(&self) -> Option<usize> {
        match self {
            Self::Classic(group) => group.unchanged_members(),
            Self::Consumer(group) => group.unchanged_members(),
            Self::Share(_) => Some(0),
        }
    }

    /// Returns the records of the members that have changed, or of `all`.
    pub(super) fn take_records(&mut self, all: bool) -> Records {
        match self {
            Self::Classic(group) => group.take_records(all),
            Self::Consumer(group) => group.take_records(all),
            Self::Share(_) => Vec::new(),
        }
    }

    /// Returns the share group. An empty group becomes one.
    pub(super) fn share(&mut self) -> Option<&mut share::Group> {
        if !self.has_members() {
            *self = Self::Share(share::Group::default());
        }
        if let Self::Share(group) = self { Some(group) } else { None }
    }

    pub(super) fn has_members(&self) -> bool {
        match self {
            Self::Classic(group) => !group.members.is_empty(),
            Self::Consumer(group) => !group.members.is_empty(),
            Self::Share(group) => !group.members.is_empty(),
        }
    }

    /// Returns when [`expire`](Self::expire) has something to do. `None` means that nothing is left of the group.
    pub(super) fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Classic(group) => group.deadline(),
            Self::Consumer(group) => group.deadline(),
            Self::Share(group) => group.deadline(),
        }
    }

    pub(super) fn expire(&mut self, now: Instant) {
        match self {
            Self::Classic(group) => group.expire(now),
            Self::Consumer(group) => group.expire(now),
            Self::Share(group) => group.expire(now),
        }
    }

    /// Checks that `sender` may commit for `partitions`. A client that is no member may commit only to an empty group.
    pub(super) fn check_commit<'a>(
        &mut self,
        now: Instant,
        sender: Sender<'_>,
        partitions: impl Iterator<Item = (&'a str, i32)>,
    ) -> Result<(), ResponseError> {
        match self {
            _ if sender.epoch < 0 && !self.has_members() => Ok(()),
            Self::Classic(group) => group.check_commit(now, sender),
            Self::Consumer(group) => group.check_commit(now, sender, partitions),
            Self::Share(_) => Err(ResponseError::GroupIdNotFound),
        }
    }

    /// Returns the topics that members have asked for.
    pub(super) fn topics(&self) -> BTreeSet<&String> {
        match self {
            Self::Classic(group) => {
                let mut seen = BTreeSet::new();
                let sets = group.members.values().filter(|one| seen.insert(Arc::as_ptr(&one.topics)));
                sets.flat_map(|one| one.topics.iter()).collect()
            }
            Self::Consumer(group) => group.subscriptions().flat_map(|one| one.topic_names()).collect(),
            Self::Share(group) => group.members.values().flat_map(|one| &one.profile.topics).collect(),
        }
    }

    /// Returns true if each member reads topics, unlike a worker of Connect, and is logged in as `caller`.
    pub(super) fn has_only_consumers_of(&self, caller: &Caller) -> bool {
        let is_callers = |client: &Client| client.user.as_ref() == caller.name();
        match self {
            Self::Classic(group) => {
                self.protocol_type() == embedded::CONSUMER
                    && group.members.values().all(|one| is_callers(&one.client))
            }
            Self::Consumer(group) => group.members.values().all(|one| is_callers(&one.client)),
            Self::Share(group) => group.members.values().all(|one| is_callers(&one.profile.client)),
        }
    }

    /// Returns its kind as Kafka's tools call it.
    pub(super) fn kind(&self) -> &'static str {
        match self {
            Self::Classic(_) => "classic",
            Self::Consumer(_) => "consumer",
            Self::Share(_) => "share",
        }
    }

    pub(super) fn protocol_type(&self) -> &str {
        match self {
            Self::Classic(group) if !group.members.is_empty() => &group.protocol_type,
            Self::Share(_) => "share",
            _ => embedded::CONSUMER,
        }
    }

    /// Returns its state as Kafka's tools call it.
    pub(super) fn state(&self) -> &'static str {
        match self {
            _ if !self.has_members() => "Empty",
            Self::Classic(group) => match group.phase {
                Phase::Joining(_) => "PreparingRebalance",
                Phase::Syncing => "CompletingRebalance",
                Phase::Stable => "Stable",
            },
            Self::Consumer(group) if !group.is_stable() => "Reconciling",
            Self::Consumer(_) | Self::Share(_) => "Stable",
        }
    }

    /// Lists the members that read by offset, for the broker's reports.
    pub(super) fn members(&self) -> Vec<GroupMember> {
        match self {
            Self::Classic(group) => group.members.iter().map(|(id, one)| of_classic(id, one)).collect(),
            Self::Consumer(group) => group.members.iter().map(|(id, one)| of_consumer(id, one)).collect(),
            Self::Share(_) => Vec::new(),
        }
    }
}

fn of_classic(id: &str, member: &classic::Member) -> GroupMember {
    let mut shown = reported(id, &member.client, member.topics.iter());
    for (topic, partitions) in embedded::assigned_partitions(&member.assignment) {
        if let Some(read) = shown.topics.get_mut(topic) {
            read.extend(partitions.into_iter().map(PartitionId));
        }
    }
    shown
}

fn of_consumer(id: &str, member: &consumer::Member) -> GroupMember {
    let mut shown = reported(id, &member.client, member.subscription.topic_names());
    for (id, partition) in &member.assigned {
        if let Some(read) =
            member.subscription.topics.get(id).and_then(|topic| shown.topics.get_mut(&topic.name))
        {
            read.push(PartitionId(partition.cast_unsigned()));
        }
    }
    shown
}

fn reported<'a>(id: &str, client: &Client, topics: impl Iterator<Item = &'a String>) -> GroupMember {
    let mut member = GroupMember::default();
    member.id = id.to_owned();
    member.client.clone_from(&client.id);
    member.address.clone_from(&client.host);
    member.topics = topics.map(|topic| (topic.clone(), Vec::new())).collect();
    member
}
