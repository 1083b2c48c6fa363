//! The second step of a rebalance: the leader brings the assignment, and each member gets its part.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use tokio::{sync::oneshot, time::Instant};

use super::{
    Answer, Group, Phase,
    member::{Waiting, ready},
};
use crate::{
    budget::Payer,
    groups::member::{Sender, footprint},
};

/// What a member gets at the end of a rebalance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::groups) struct Synced {
    pub(in crate::groups) protocol_type: String,
    pub(in crate::groups) protocol: String,
    pub(in crate::groups) assignment: Bytes,
}

impl Group {
    /// Answers with the member's assignment, once the leader has brought it. Only the leader's `assignments` count.
    /// `expected` are the protocol type and the protocol, if the request names them.
    pub(in crate::groups) fn sync<'a>(
        &mut self,
        now: Instant,
        sender: Sender<'_>,
        expected: (Option<&str>, Option<&str>),
        assignments: impl Iterator<Item = (&'a str, &'a [u8])>,
    ) -> Answer<Synced, ResponseError> {
        let phase = self.phase;
        let is_expected = expected.0.is_none_or(|name| name == self.protocol_type)
            && expected.1.is_none_or(|name| name == self.protocol);
        let payer = match self.current(sender) {
            Ok(_) if !is_expected => return ready(Err(ResponseError::InconsistentGroupProtocol)),
            Ok(_) if matches!(phase, Phase::Joining(_)) => {
                return ready(Err(ResponseError::RebalanceInProgress));
            }
            Ok(member) => member.client.payer.clone(),
            Err(error) => return ready(Err(error)),
        };
        if phase == Phase::Syncing
            && sender.member_id == self.leader
            && let Err(error) = self.assign(&assignments.collect(), &payer)
        {
            return ready(Err(error));
        }
        let (waiting, answer) = oneshot::channel();
        if let Some(member) = self.members.get_mut(sender.member_id) {
            member.refuse(now, ResponseError::RebalanceInProgress);
            member.waiting = Waiting::Sync(waiting);
            member.sync_by = None;
        }
        if self.phase == Phase::Stable {
            self.answer_syncs(now);
        }
        answer
    }

    /// Gives each member its part and ends the rebalance. Changes nothing unless the leader can pay for all parts.
    fn assign(&mut self, parts: &BTreeMap<&str, &[u8]>, leader: &Payer) -> Result<(), ResponseError> {
        let part_of = |id: &str| parts.get(id).copied().unwrap_or_default();
        let charges = self
            .members
            .iter()
            .map(|(id, one)| leader.pay(footprint(one.size + part_of(id).len()), Some(&one.charge)));
        let charges: Vec<_> = charges.collect::<Result<_, _>>()?;
        for ((id, member), charge) in self.members.iter_mut().zip(charges) {
            member.charge.add(charge);
            // A copy, so that the member does not keep the whole request in memory.
            member.assignment = Bytes::copy_from_slice(part_of(id));
            member.was_assigned = true;
            member.is_stored = false;
        }
        self.phase = Phase::Stable;
        Ok(())
    }

    fn answer_syncs(&mut self, now: Instant) {
        for member in self.members.values_mut() {
            if let Waiting::Sync(answer) = member.end_wait(now) {
                _ = answer.send(Ok(Synced {
                    protocol_type: self.protocol_type.clone(),
                    protocol: self.protocol.clone(),
                    assignment: member.assignment.clone(),
                }));
            }
        }
    }
}
