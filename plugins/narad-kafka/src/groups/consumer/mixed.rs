//! Classic members in a group of KIP-848, while a service changes its protocol (KA-93).
//!
//! The coordinator assigns for them too, so none is a leader. A JoinGroup says what a member still has, and the
//! SyncGroup after it what the member may have. A heartbeat tells it to join again when that has changed.

use bytes::Bytes;
use kafka_protocol::ResponseError;
use tokio::time::Instant;

use super::{Group, Heartbeat, Member, Partitions, Subscription, by_topic, member::Classic};
use crate::groups::{
    classic::{Join, JoinRefusal, Joined, Protocol, Synced, offers},
    embedded,
    member::Sender,
};

impl Group {
    /// Returns true if a member speaks the protocol of KIP-848.
    pub(in crate::groups) fn has_own_members(&self) -> bool {
        self.members.values().any(|member| member.classic.is_none())
    }

    /// Takes a JoinGroup. `owned` is what the member goes on reading meanwhile.
    pub(in crate::groups) fn join(
        &mut self,
        now: Instant,
        join: Join,
        subscription: Subscription,
        mut owned: Partitions,
    ) -> Result<Joined, JoinRefusal> {
        let is_new = join.member_id.is_empty();
        let id = if is_new { join.new_id } else { join.member_id };
        let sender = Sender::new(&id, join.instance_id.as_deref(), 0);
        let protocol = self.protocol_for(sender, &join.protocol_type, &join.protocols)?;
        if is_new && join.instance_id.is_none() && join.version >= 4 {
            return Err(JoinRefusal::IdRequired(id));
        }
        match self.known(sender).map(|member| member.classic.is_some()) {
            _ if is_new => owned.clear(),
            Ok(true) => {}
            // The id was just given out, or its member was removed and reads nothing.
            Err(ResponseError::UnknownMemberId) if join.instance_id.is_none() && owned.is_empty() => {}
            Ok(false) => return Err(ResponseError::UnknownMemberId.into()),
            Err(error) => return Err(error.into()),
        }
        let beat = Heartbeat {
            sender,
            client: join.client,
            rack_id: None,
            rebalance_timeout: Some(join.rebalance_timeout),
            subscription: Some(subscription),
            assignor: None,
            owned: Some(owned),
        };
        let classic = Classic { sync_by: Some(now + join.rebalance_timeout), ..Classic::new(join.protocols) };
        let generation = self.take(now, beat, Some(classic))?.epoch;
        self.known(sender)?.session_timeout = join.session_timeout;
        Ok(Joined { member_id: id, generation, protocol, ..Joined::default() })
    }

    /// Takes a SyncGroup. `expected` are the protocol type and the protocol, if the request names them.
    pub(in crate::groups) fn sync(
        &mut self,
        now: Instant,
        sender: Sender<'_>,
        expected: (Option<&str>, Option<&str>),
    ) -> Result<Synced, ResponseError> {
        let member = self.classic_member(now, sender)?;
        let Some(classic) = member.classic.as_mut().filter(|_| !member.is_unknown) else {
            return Err(ResponseError::RebalanceInProgress);
        };
        let protocol = classic.protocols.first().map(|first| first.name.clone()).unwrap_or_default();
        if expected.0.is_some_and(|name| name != embedded::CONSUMER)
            || expected.1.is_some_and(|name| name != protocol)
        {
            return Err(ResponseError::InconsistentGroupProtocol);
        }
        classic.sync_by = None;
        Ok(Synced { protocol_type: embedded::CONSUMER.to_owned(), protocol, assignment: member.assignment() })
    }

    /// Takes a Heartbeat. A member that is told to join again is removed unless it does so in time.
    pub(in crate::groups) fn classic_heartbeat(
        &mut self,
        now: Instant,
        sender: Sender<'_>,
    ) -> Result<(), ResponseError> {
        self.classic_member(now, sender)?;
        let member = self.members.get_mut(sender.member_id).ok_or(ResponseError::UnknownMemberId)?;
        let must_join = !member.is_settled
            && (member.is_unknown
                || !member.revoked.is_empty()
                || !member.assigned.is_subset(&member.target)
                || member.target.iter().any(|one| !self.held.contains_key(one)));
        if let Some(classic) = &mut member.classic {
            classic.join_by = must_join.then(|| classic.join_by.unwrap_or(now + member.rebalance_timeout));
        }
        if must_join { Err(ResponseError::RebalanceInProgress) } else { Ok(()) }
    }

    /// Takes a LeaveGroup, and returns the outcome for each of its members.
    pub(in crate::groups) fn classic_leave(&mut self, all: &[Sender<'_>]) -> Vec<Result<(), ResponseError>> {
        let outcomes: Vec<_> = all.iter().map(|&one| self.remove_named(one)).collect();
        if outcomes.iter().any(Result::is_ok) {
            self.assign();
        }
        outcomes
    }

    /// Tools name a static member of either protocol by its instance id alone.
    fn remove_named(&mut self, one: Sender<'_>) -> Result<(), ResponseError> {
        let named = self.of_instance(one).filter(|_| one.member_id.is_empty());
        let id = named.map_or(one.member_id, |(id, _)| id).to_owned();
        self.known(Sender::new(&id, one.instance_id, 0))?;
        self.remove(&id);
        Ok(())
    }

    /// Returns the classic member that has sent a request, if it knows its generation. That counts as a heartbeat.
    pub(super) fn classic_member(
        &mut self,
        now: Instant,
        sender: Sender<'_>,
    ) -> Result<&mut Member, ResponseError> {
        let member = self.known(sender)?;
        if member.classic.is_none() {
            return Err(ResponseError::UnknownMemberId);
        }
        if member.epoch != sender.epoch {
            return Err(ResponseError::IllegalGeneration);
        }
        member.heard_at = now;
        Ok(member)
    }

    /// Returns the first protocol of a member. It must share one with the others, since the group may become classic.
    fn protocol_for(
        &self,
        sender: Sender<'_>,
        kind: &str,
        protocols: &[Protocol],
    ) -> Result<String, ResponseError> {
        let former = self.of_instance(sender).map_or(sender.member_id, |(id, _)| id);
        let others = || self.members.iter().filter(|(id, _)| *id != former).flat_map(|(_, one)| &one.classic);
        let is_shared = |one: &Protocol| others().all(|other| offers(&other.protocols, &one.name));
        let first =
            protocols.first().filter(|_| kind == embedded::CONSUMER && protocols.iter().any(is_shared));
        first.map(|first| first.name.clone()).ok_or(ResponseError::InconsistentGroupProtocol)
    }
}

impl Member {
    /// Returns what it may read, as a classic leader would write it.
    fn assignment(&self) -> Bytes {
        let name_of = |id| self.subscription.topics.get(&id).map(|topic| topic.name.as_str());
        let topics = by_topic(&self.assigned).into_iter().filter_map(|(id, all)| Some((name_of(id)?, all)));
        embedded::assignment_of(&topics.collect::<Vec<_>>())
    }
}
