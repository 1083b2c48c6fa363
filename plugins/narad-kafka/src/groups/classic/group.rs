//! The state of a classic group, and all that happens outside JoinGroup and SyncGroup.

use std::{collections::BTreeMap, time::Duration};

use kafka_protocol::ResponseError;
use tokio::time::Instant;

use super::Member;
use crate::{budget::Charge, groups::member::Sender};

/// How far a rebalance has come.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::groups) enum Phase {
    /// The group waits until all members have joined, or until this time.
    Joining(Instant),
    /// The group waits for the leader's assignment.
    Syncing,
    /// No rebalance runs. An empty group is in this phase too.
    #[default]
    Stable,
}

#[derive(Debug, Default)]
pub(in crate::groups) struct Group {
    pub(in crate::groups) phase: Phase,
    pub(in crate::groups) protocol_type: String,
    /// The protocol of this generation.
    pub(in crate::groups) protocol: String,
    /// In boxes, because a map has room for eleven values from the first one on.
    pub(in crate::groups) members: BTreeMap<String, Box<Member>>,
    pub(super) generation: i32,
    pub(super) leader: String,
    /// The ids that were given out and have not joined yet, each with the time at which it ends.
    pub(super) offered: BTreeMap<String, (Instant, Charge)>,
}

impl Group {
    /// Returns when [`expire`](Self::expire) has something to do. `None` means that nothing is left of the group.
    pub(in crate::groups) fn deadline(&self) -> Option<Instant> {
        let members = self.members.values().filter_map(|member| member.deadline());
        let joining = if let Phase::Joining(until) = self.phase { Some(until) } else { None };
        members.chain(self.offered.values().map(|(until, _)| *until)).chain(joining).min()
    }

    /// Removes the members whose time is over, and ends a rebalance that has timed out.
    pub(in crate::groups) fn expire(&mut self, now: Instant) {
        self.offered.retain(|_, (until, _)| *until > now);
        let count = self.members.len();
        self.members.retain(|_, member| member.deadline().is_none_or(|deadline| deadline > now));
        if self.members.len() < count {
            self.rebalance(now);
        }
        if matches!(self.phase, Phase::Joining(until) if until <= now) {
            // A static member keeps its place for its whole session, as long as another member can lead.
            let has_leader = self.members.values().any(|member| member.has_joined());
            let keeps_place = |member: &Member| member.instance_id.is_some() && !member.protocols.is_empty();
            self.members.retain(|_, member| member.has_joined() || (has_leader && keeps_place(member)));
            self.begin_generation(now);
        }
    }

    pub(in crate::groups) fn heartbeat(
        &mut self,
        now: Instant,
        sender: Sender<'_>,
    ) -> Result<(), ResponseError> {
        self.current(sender)?.heard_at = now;
        match self.phase {
            Phase::Joining(_) => Err(ResponseError::RebalanceInProgress),
            Phase::Syncing | Phase::Stable => Ok(()),
        }
    }

    /// Checks that `sender` may commit offsets. A commit counts as a heartbeat.
    pub(in crate::groups) fn check_commit(
        &mut self,
        now: Instant,
        sender: Sender<'_>,
    ) -> Result<(), ResponseError> {
        self.current(sender)?.heard_at = now;
        match self.phase {
            Phase::Syncing => Err(ResponseError::RebalanceInProgress),
            Phase::Joining(_) | Phase::Stable => Ok(()),
        }
    }

    /// Removes a member. Tools name a static member by its instance id alone.
    pub(in crate::groups) fn leave(
        &mut self,
        now: Instant,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<(), ResponseError> {
        if self.offered.remove(member_id).is_some() {
            return Ok(());
        }
        let of_instance = instance_id.filter(|_| member_id.is_empty()).and_then(|id| self.id_of_instance(id));
        let member_id = of_instance.unwrap_or(member_id).to_owned();
        self.known(&member_id, instance_id)?.refuse(now, ResponseError::UnknownMemberId);
        self.members.remove(&member_id);
        self.rebalance(now);
        Ok(())
    }

    /// Begins a rebalance, unless members are joining already. Ends that step if all have joined.
    pub(super) fn rebalance(&mut self, now: Instant) {
        if !matches!(self.phase, Phase::Joining(_)) {
            self.phase = Phase::Joining(now + self.rebalance_timeout());
            for member in self.members.values_mut() {
                member.sync_by = None;
                if !member.has_joined() {
                    member.refuse(now, ResponseError::RebalanceInProgress);
                }
            }
        }
        if self.members.values().all(|member| member.has_joined()) {
            self.begin_generation(now);
        }
    }

    pub(super) fn rebalance_timeout(&self) -> Duration {
        self.members.values().map(|member| member.rebalance_timeout).max().unwrap_or_default()
    }

    pub(in crate::groups) fn id_of_instance(&self, instance_id: &str) -> Option<&str> {
        let mut members = self.members.iter();
        members.find(|(_, member)| member.instance_id.as_deref() == Some(instance_id)).map(|(id, _)| &**id)
    }

    /// Returns a member, unless it is a stranger or was replaced.
    pub(super) fn known(
        &mut self,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<&mut Member, ResponseError> {
        if let Some(instance_id) = instance_id
            && self.id_of_instance(instance_id).ok_or(ResponseError::UnknownMemberId)? != member_id
        {
            return Err(ResponseError::FencedInstanceId);
        }
        self.members.get_mut(member_id).map(Box::as_mut).ok_or(ResponseError::UnknownMemberId)
    }

    /// Returns the member that has sent a request, if it knows this generation.
    pub(super) fn current(&mut self, sender: Sender<'_>) -> Result<&mut Member, ResponseError> {
        let member = self.known(sender.member_id, sender.instance_id)?;
        if sender.epoch == member.generation { Ok(member) } else { Err(ResponseError::IllegalGeneration) }
    }
}
