//! The records of the members of a classic group, and the group that comes back from them (KA-55).
//!
//! A member is stored from its first assignment on. Before that it reads nothing, and can simply join again.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use kafka_protocol::ResponseError;
use tokio::time::Instant;

use super::{
    Group, Member, Phase,
    member::{Waiting, size_of_member},
};
use crate::groups::{
    member::footprint,
    record::{Place, Record, Records, key_of, millis},
};

impl Group {
    /// Returns the number of members to store, unless one has changed since [`take_records`](Self::take_records).
    pub(in crate::groups) fn unchanged_members(&self) -> Option<usize> {
        let mut assigned = self.members.values().filter(|member| member.was_assigned);
        assigned.try_fold(0, |count, member| member.is_stored.then_some(count + 1))
    }

    /// Returns the records of the members that have changed, or of `all`.
    pub(in crate::groups) fn take_records(&mut self, all: bool) -> Records {
        let group_size = (self.phase == Phase::Stable).then_some(self.members.len());
        let mut records = Vec::new();
        for (id, member) in self.members.iter_mut().filter(|(_, member)| member.was_assigned) {
            let record = (all || !member.is_stored).then(|| Record {
                id: id.clone(),
                instance_id: member.instance_id.clone(),
                client: member.client.clone(),
                epoch: member.generation,
                session_ms: millis(member.session_timeout),
                rebalance_ms: millis(member.rebalance_timeout),
                protocol_type: Some(self.protocol_type.clone()),
                protocols: member.protocols.clone(),
                topics: BTreeSet::clone(&member.topics),
                place: Place::Classic {
                    assignment: member.assignment.clone(),
                    is_leader: *id == self.leader,
                    group_size,
                },
                heard_at: Some(member.heard_at),
            });
            member.is_stored = true;
            records.push((key_of(id, member.instance_id.as_deref()), record));
        }
        records
    }

    /// Tells the members that wait to join again, because the group changes its protocol.
    pub(in crate::groups) fn end_waits(&mut self, now: Instant) {
        self.members.values_mut().for_each(|member| member.refuse(now, ResponseError::RebalanceInProgress));
    }

    /// Makes a group of stored members. It goes on as it was if these are all of one generation, and each has its
    /// assignment. Otherwise it waits for all to join again.
    pub(in crate::groups) fn restored(now: Instant, records: Vec<Record>) -> Self {
        let generation = records.iter().map(|record| record.epoch).max().unwrap_or_default();
        let count = records.len();
        let mut group = Self { generation, ..Self::default() };
        let mut is_whole = true;
        for record in records {
            let mut assignment = Bytes::new();
            if let Place::Classic { assignment: stored, is_leader, group_size } = record.place {
                is_whole &= group_size == Some(count) && record.epoch == generation;
                assignment = stored;
                if is_leader {
                    group.leader.clone_from(&record.id);
                }
            } else {
                is_whole = false;
            }
            group.protocol_type = record.protocol_type.unwrap_or_default();
            let ids = [&record.id, &group.protocol_type].into_iter().chain(&record.instance_id);
            let size = size_of_member(ids.chain(&record.topics), &record.client, &record.protocols);
            let member = Member {
                // A member that finds no room stays all the same: it may be reading.
                charge: record.client.payer.pay(footprint(size + assignment.len()), None).unwrap_or_default(),
                instance_id: record.instance_id,
                client: record.client,
                topics: group.shared(record.topics),
                assignment,
                protocols: record.protocols,
                generation: record.epoch,
                session_timeout: Duration::from_millis(record.session_ms),
                rebalance_timeout: Duration::from_millis(record.rebalance_ms),
                heard_at: record.heard_at.unwrap_or(now),
                sync_by: None,
                waiting: Waiting::No,
                was_assigned: true,
                is_stored: false,
                size,
            };
            group.members.insert(record.id, Box::new(member));
        }
        group.protocol = group.vote();
        if !is_whole {
            group.rebalance(now);
        }
        group
    }

    /// Returns `topics`, as the set of a member if one has the same. Each request checks the grants for each set.
    pub(super) fn shared(&self, topics: BTreeSet<String>) -> Arc<BTreeSet<String>> {
        let known = self.members.values().map(|member| &member.topics).find(|known| ***known == topics);
        known.map_or_else(|| Arc::new(topics), Arc::clone)
    }
}
