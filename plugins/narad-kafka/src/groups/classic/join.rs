//! The first step of a rebalance: members join, and the group begins a generation.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use kafka_protocol::ResponseError;
use tokio::{sync::oneshot, time::Instant};

use super::{
    Answer, Group, Member, Phase, Protocol,
    member::{Waiting, offers, ready, size_of_member},
};
use crate::{
    budget::{Charge, MEMBER_BYTES},
    groups::member::{Client, MAX_MEMBERS, footprint, next_epoch},
};

/// A request to join.
#[derive(Debug, Clone)]
pub(in crate::groups) struct Join {
    /// Empty for a new member, and for a static one that has started again.
    pub(in crate::groups) member_id: String,
    /// The id that it gets if it has none.
    pub(in crate::groups) new_id: String,
    pub(in crate::groups) instance_id: Option<String>,
    pub(in crate::groups) client: Client,
    pub(in crate::groups) session_timeout: Duration,
    pub(in crate::groups) rebalance_timeout: Duration,
    pub(in crate::groups) protocol_type: String,
    pub(in crate::groups) protocols: Vec<Protocol>,
    pub(in crate::groups) topics: BTreeSet<String>,
    /// The version of JoinGroup.
    pub(in crate::groups) version: i16,
}

impl Join {
    /// Returns about how many bytes the group keeps of it.
    fn size(&self) -> usize {
        let id = if self.member_id.is_empty() { &self.new_id } else { &self.member_id };
        let texts = [id, &self.protocol_type].into_iter().chain(&self.instance_id).chain(&self.topics);
        size_of_member(texts, &self.client, &self.protocols)
    }
}

/// What a member learns when it has joined.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::groups) struct Joined {
    pub(in crate::groups) member_id: String,
    pub(in crate::groups) generation: i32,
    pub(in crate::groups) protocol: String,
    pub(in crate::groups) leader: String,
    /// The id, the instance id and the metadata of each member. Only the leader gets them.
    pub(in crate::groups) members: Vec<(String, Option<String>, Bytes)>,
    /// True for a leader whose group has its assignment already.
    pub(in crate::groups) skips_assignment: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::groups) enum JoinRefusal {
    /// The member must join again with this id. So a client that gives up leaves no member behind.
    IdRequired(String),
    Error(ResponseError),
}

impl From<ResponseError> for JoinRefusal {
    fn from(error: ResponseError) -> Self {
        Self::Error(error)
    }
}

impl Group {
    pub(in crate::groups) fn join(&mut self, now: Instant, join: Join) -> Answer<Joined, JoinRefusal> {
        self.try_join(now, join).unwrap_or_else(|refusal| ready(Err(refusal)))
    }

    fn try_join(&mut self, now: Instant, join: Join) -> Result<Answer<Joined, JoinRefusal>, JoinRefusal> {
        let former_id = self.former_id(&join)?;
        self.check_protocols(&join, former_id.as_deref())?;
        if former_id.is_none() && self.members.len() >= MAX_MEMBERS {
            return Err(ResponseError::GroupMaxSizeReached.into());
        }
        if join.member_id.is_empty() && join.instance_id.is_none() && join.version >= 4 {
            let charge = join.client.payer.pay(MEMBER_BYTES + join.new_id.len(), None)?;
            self.offer(join.new_id.clone(), now + join.session_timeout, charge);
            return Err(JoinRefusal::IdRequired(join.new_id));
        }
        let size = join.size();
        let known = former_id.as_ref().and_then(|id| self.members.get(id));
        let bytes = footprint(size + known.map_or(0, |known| known.assignment.len()));
        let mut charge = join.client.payer.pay(bytes, known.map(|known| &known.charge))?;
        let is_restart = former_id.is_some() && join.member_id.is_empty();
        let id = if join.member_id.is_empty() { join.new_id } else { join.member_id };
        let topics = self.shared(join.topics);
        let mut former = former_id.as_ref().and_then(|id| self.members.remove(id));
        if let Some(former) = &mut former {
            let error =
                if is_restart { ResponseError::FencedInstanceId } else { ResponseError::RebalanceInProgress };
            former.refuse(now, error);
            charge.add(std::mem::take(&mut former.charge));
        }
        let member = Member {
            instance_id: join.instance_id.or_else(|| former.as_ref()?.instance_id.clone()),
            client: join.client,
            topics,
            assignment: former.as_ref().map(|former| former.assignment.clone()).unwrap_or_default(),
            protocols: join.protocols,
            generation: former.as_ref().map_or(self.generation, |former| former.generation),
            session_timeout: join.session_timeout,
            rebalance_timeout: join.rebalance_timeout,
            heard_at: now,
            sync_by: former.as_ref().and_then(|former| former.sync_by),
            waiting: Waiting::No,
            was_assigned: former.as_ref().is_some_and(|former| former.was_assigned),
            // A rebalance is stored at its end. Until then, the last assignment says what each member may be reading.
            is_stored: !is_restart && former.as_ref().is_some_and(|former| former.is_stored),
            size,
            charge,
        };
        let has_same_topics = former.as_ref().is_some_and(|former| former.topics == member.topics);
        let is_unchanged = former.as_ref().is_some_and(|former| former.protocols == member.protocols);
        let former_leader = self.leader.clone();
        if former_id.as_ref() == Some(&self.leader) {
            self.leader.clone_from(&id);
        }
        self.offered.remove(&id);
        self.protocol_type = join.protocol_type;
        self.members.insert(id.clone(), Box::new(member));
        let keeps_generation = match self.phase {
            Phase::Joining(_) => false,
            // The leader would assign to the predecessor's id.
            Phase::Syncing => is_unchanged && !is_restart,
            Phase::Stable if is_restart => has_same_topics && self.vote() == self.protocol,
            // The leader joins again to assign anew, for example after a topic has grown.
            Phase::Stable => is_unchanged && id != self.leader,
        };
        if !keeps_generation {
            let (sender, answer) = oneshot::channel();
            self.members.entry(id).and_modify(|member| member.waiting = Waiting::Join(sender));
            self.rebalance(now);
            return Ok(answer);
        }
        let mut joined = self.joined(&id);
        if is_restart && id == self.leader {
            // Before version 9, only the name of another leader keeps a client from assigning.
            joined = match join.version {
                9.. => Joined { skips_assignment: true, ..joined },
                _ => Joined { leader: former_leader, members: Vec::new(), ..joined },
            };
        }
        Ok(ready(Ok(joined)))
    }

    /// Returns the id under which the group knows the sender of `join`, or its predecessor.
    fn former_id(&mut self, join: &Join) -> Result<Option<String>, ResponseError> {
        let instance_id = join.instance_id.as_deref();
        if join.member_id.is_empty() {
            return Ok(instance_id.and_then(|id| self.id_of_instance(id)).map(str::to_owned));
        }
        if instance_id.is_none() && self.offered.contains_key(&join.member_id) {
            return Ok(None);
        }
        self.known(&join.member_id, instance_id).map(|_| Some(join.member_id.clone()))
    }

    /// Fails unless all other members offer one of the protocols of `join`.
    fn check_protocols(&self, join: &Join, former_id: Option<&str>) -> Result<(), ResponseError> {
        let others = || self.members.iter().filter(|(id, _)| Some(id.as_str()) != former_id);
        let is_shared =
            |protocol: &Protocol| others().all(|(_, other)| offers(&other.protocols, &protocol.name));
        let has_type = self.members.is_empty() || join.protocol_type == self.protocol_type;
        if has_type && !join.protocol_type.is_empty() && join.protocols.iter().any(is_shared) {
            return Ok(());
        }
        Err(ResponseError::InconsistentGroupProtocol)
    }

    fn offer(&mut self, id: String, until: Instant, charge: Charge) {
        if self.offered.len() >= MAX_MEMBERS
            && let Some(first) =
                self.offered.iter().min_by_key(|(_, (until, _))| *until).map(|(id, _)| id.clone())
        {
            self.offered.remove(&first);
        }
        self.offered.insert(id, (until, charge));
    }

    /// Returns the protocol that most members prefer, among those that all offer.
    pub(super) fn vote(&self) -> String {
        let any = self.members.values().take(1).flat_map(|member| &member.protocols);
        let shared =
            any.filter(|one| self.members.values().all(|member| member.metadata(&one.name).is_some()));
        let mut votes: BTreeMap<&str, usize> = shared.map(|one| (&*one.name, 0)).collect();
        for member in self.members.values() {
            if let Some(first) = member.protocols.iter().find(|one| votes.contains_key(&*one.name)) {
                votes.entry(&first.name).and_modify(|count| *count += 1);
            }
        }
        votes.into_iter().max_by_key(|&(_, count)| count).map(|(name, _)| name.to_owned()).unwrap_or_default()
    }

    /// Ends the joining, and answers the members that wait.
    pub(super) fn begin_generation(&mut self, now: Instant) {
        self.generation = next_epoch(self.generation);
        self.phase = if self.members.is_empty() { Phase::Stable } else { Phase::Syncing };
        self.protocol = self.vote();
        if !self.members.get(&self.leader).is_some_and(|leader| leader.has_joined()) {
            let first = self.members.iter().find(|(_, member)| member.has_joined());
            self.leader = first.map(|(id, _)| id.clone()).unwrap_or_default();
        }
        let sync_by = now + self.rebalance_timeout();
        let answers: Vec<_> = self.members.keys().map(|id| self.joined(id)).collect();
        for (member, joined) in self.members.values_mut().zip(answers) {
            member.assignment = Bytes::new();
            member.generation = self.generation;
            member.sync_by = Some(sync_by);
            if let Waiting::Join(answer) = member.end_wait(now) {
                _ = answer.send(Ok(joined));
            }
        }
    }

    fn joined(&self, member_id: &str) -> Joined {
        let for_leader = |id: &str, member: &Member| {
            let metadata = member.metadata(&self.protocol).cloned().unwrap_or_default();
            (id.to_owned(), member.instance_id.clone(), metadata)
        };
        Joined {
            member_id: member_id.to_owned(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            members: if member_id == self.leader {
                self.members.iter().map(|(id, member)| for_leader(id, member)).collect()
            } else {
                Vec::new()
            },
            skips_assignment: false,
        }
    }
}
