//! The members of a share group: a state machine without I/O (KA-61). It gets the time with each call.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use kafka_protocol::ResponseError;
use tokio::time::Instant;
use uuid::Uuid;

use super::member::{Client, MAX_MEMBERS, next_epoch};
use crate::{
    budget::{Charge, FULL_REASON, MEMBER_BYTES, size_of_texts},
    fault::{Fault, Result},
};

/// The epoch of a heartbeat that joins.
pub(super) const JOIN: i32 = 0;
/// The epoch of a heartbeat that leaves.
pub(super) const LEAVE: i32 = -1;
/// A member is removed after this time without a heartbeat.
const SESSION: Duration = Duration::from_secs(45);

/// The id and the number of partitions of each topic, by its name.
pub(super) type Assignment = BTreeMap<Arc<str>, (Uuid, u32)>;

#[derive(Debug, Default)]
pub(super) struct Group {
    /// Grows when a member comes or goes, and when an assignment changes.
    pub(super) epoch: i32,
    pub(super) members: BTreeMap<String, Box<Member>>,
}

#[derive(Debug)]
pub(super) struct Member {
    pub(super) epoch: i32,
    /// The member still has this epoch if it has missed an answer.
    previous_epoch: i32,
    expires_at: Instant,
    pub(super) profile: Profile,
    charge: Charge,
}

/// What the coordinator knows of a member after a heartbeat.
#[derive(Debug, Clone, Default)]
pub(super) struct Profile {
    pub(super) client: Client,
    pub(super) rack: Option<String>,
    pub(super) topics: BTreeSet<String>,
    pub(super) assignment: Assignment,
}

impl Profile {
    /// Returns about how many bytes the member `id` takes.
    fn size(&self, id: &str) -> usize {
        let texts = [id, &self.client.id, &self.client.host].into_iter().chain(self.rack.as_deref());
        // The assignment names the topics again, and the first nodes of both take as much as the member itself.
        2 * MEMBER_BYTES + size_of_texts(texts) + 2 * size_of_texts(&self.topics)
    }
}

impl Group {
    /// Returns the member that has sent a heartbeat with `epoch`.
    pub(super) fn get(&self, id: &str, epoch: i32) -> Result<&Member> {
        let member = self.members.get(id).ok_or_else(unknown_member)?;
        if epoch == member.epoch || epoch == member.previous_epoch {
            return Ok(member);
        }
        let reason = format!("the member has the epoch {}, not {epoch}", member.epoch);
        Err(Fault::new(ResponseError::FencedMemberEpoch, reason))
    }

    /// Takes a heartbeat, which may join. Returns the member's epoch from now on.
    pub(super) fn beat(&mut self, id: &str, epoch: i32, profile: Profile, now: Instant) -> Result<i32> {
        let known = if epoch == JOIN { None } else { Some(self.get(id, epoch)?) };
        let paid =
            profile.client.payer.pay(profile.size(id), self.members.get(id).map(|former| &former.charge));
        let charge = paid.map_err(|error| Fault::new(error, FULL_REASON))?;
        let mut member = Member { epoch, previous_epoch: epoch, expires_at: now + SESSION, profile, charge };
        if let Some(known) = known.filter(|known| known.profile.assignment == member.profile.assignment) {
            member.epoch = known.epoch;
        } else if self.members.len() < MAX_MEMBERS || self.members.contains_key(id) {
            self.epoch = next_epoch(self.epoch);
            member.epoch = self.epoch;
        } else {
            let reason = format!("a share group has at most {MAX_MEMBERS} members");
            return Err(Fault::new(ResponseError::GroupMaxSizeReached, reason));
        }
        let epoch = member.epoch;
        member.charge.add(self.members.remove(id).map(|former| former.charge).unwrap_or_default());
        self.members.insert(id.to_owned(), Box::new(member));
        Ok(epoch)
    }

    pub(super) fn leave(&mut self, id: &str) {
        if self.members.remove(id).is_some() {
            self.epoch = next_epoch(self.epoch);
        }
    }

    /// Returns when [`expire`](Self::expire) has something to do. `None` means that the group is empty.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.members.values().map(|member| member.expires_at).min()
    }

    /// Removes the members whose session has ended.
    pub(super) fn expire(&mut self, now: Instant) {
        if self.members.extract_if(.., |_, member| member.expires_at <= now).count() > 0 {
            self.epoch = next_epoch(self.epoch);
        }
    }
}

/// Clients join again after this error, also if the whole group is unknown after a restart.
pub(super) fn unknown_member() -> Fault {
    Fault::new(ResponseError::UnknownMemberId, "the share group does not have this member")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_partitions(count: u32) -> Profile {
        Profile { assignment: [("t".into(), (Uuid::nil(), count))].into(), ..Profile::default() }
    }

    #[test]
    fn ka_61_a_member_that_has_missed_an_answer_gets_its_epoch_again() {
        let now = Instant::now();
        let mut group = Group::default();
        let first = group.beat("m", 0, with_partitions(1), now).unwrap();

        let grown = group.beat("m", first, with_partitions(2), now).unwrap();

        assert!(grown > first);
        assert_eq!(group.beat("m", first, with_partitions(2), now), Ok(grown));
        assert_eq!(group.beat("m", grown, with_partitions(2), now), Ok(grown));
        for wrong in [first, grown + 1] {
            assert_eq!(group.get("m", wrong).unwrap_err().error, ResponseError::FencedMemberEpoch);
        }
    }

    #[test]
    fn ka_61_a_silent_member_is_removed_after_its_session() {
        let begun = Instant::now();
        let mut group = Group::default();
        let silent = group.beat("silent", 0, Profile::default(), begun).unwrap();
        let alive = group.beat("alive", 0, Profile::default(), begun).unwrap();
        group.beat("alive", alive, Profile::default(), begun + SESSION / 2).unwrap();

        group.expire(begun + SESSION);

        assert_eq!(group.deadline(), Some(begun + SESSION / 2 + SESSION));
        assert_eq!(group.get("silent", silent).unwrap_err(), unknown_member());
    }

    #[test]
    fn ka_56_a_full_group_takes_only_its_members() {
        let now = Instant::now();
        let mut group = Group::default();
        for id in 0..MAX_MEMBERS {
            group.beat(&id.to_string(), 0, Profile::default(), now).unwrap();
        }

        let refusal = group.beat("new", 0, Profile::default(), now).unwrap_err();

        assert_eq!(refusal.error, ResponseError::GroupMaxSizeReached);
        assert!(group.beat("7", 0, Profile::default(), now).is_ok());
    }
}
