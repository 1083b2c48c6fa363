//! The records of the members of a group of KIP-848, and the group that comes back from them (KA-55).
//!
//! Targets are not stored: the assignors leave a group at rest as it is.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;
use uuid::Uuid;

use super::{
    Answers, Group, Interest, Member, Partitions,
    member::{Classic, Held},
};
use crate::groups::{
    embedded,
    member::footprint,
    record::{HeldByTopic, Place, Record, Records, key_of, millis},
};

impl Group {
    /// Returns the number of members, unless one has changed since [`take_records`](Self::take_records).
    pub(in crate::groups) fn unchanged_members(&self) -> Option<usize> {
        self.members.values().all(|member| member.is_stored).then_some(self.members.len())
    }

    /// Returns the records of the members that have changed, or of `all`.
    pub(in crate::groups) fn take_records(&mut self, all: bool) -> Records {
        let mut records = Vec::new();
        for (id, member) in &mut self.members {
            let record = (all || !member.is_stored).then(|| member.record(id, &self.held));
            member.is_stored = true;
            records.push((key_of(id, member.instance_id.as_deref()), record));
        }
        records
    }

    /// Makes a group whose members keep what they have. Their topics come with [`resume`](Self::resume), or when they
    /// join again.
    pub(in crate::groups) fn restored(now: Instant, records: Vec<Record>) -> Self {
        let mut group = Self::default();
        let mut claims = Vec::new();
        for record in records {
            let mut member = Member::new(record.heard_at.unwrap_or(now), record.instance_id.as_deref());
            let mut interest = Interest { names: record.topics, regex: String::new() };
            member.client = record.client;
            member.epoch = record.epoch;
            member.session_timeout = Duration::from_millis(record.session_ms);
            member.rebalance_timeout = Duration::from_millis(record.rebalance_ms);
            member.classic = record.protocol_type.map(|_| Classic::new(record.protocols));
            if let Place::Consumer { regex, rack_id, assignor, sent_epoch, assigned, revoked } = record.place
            {
                interest.regex = regex;
                member.rack_id = rack_id;
                member.assignor = assignor;
                member.sent_epoch = sent_epoch;
                let id = Arc::<str>::from(record.id.as_str());
                for (held, is_revoked) in [(assigned, false), (revoked, true)] {
                    claims
                        .extend(each_of(held).map(|(one, since)| (since, one, is_revoked, Arc::clone(&id))));
                }
            } else {
                member.is_unknown = !member.is_away();
            }
            let size = footprint(member.size(&record.id) + interest.size());
            // A member that finds no room stays all the same: it may be reading.
            member.charge = member.client.payer.pay(size, None).unwrap_or_default();
            member.subscription.interest = Arc::new(interest);
            group.share(&mut member.subscription);
            group.epoch = group.epoch.max(member.epoch);
            group.members.insert(record.id, Box::new(member));
        }
        // A crash during a write can leave a partition in two records. The earlier owner has given it up then.
        claims.sort_unstable();
        for (since, one, is_revoked, id) in claims.into_iter().rev() {
            let member = group.members.get_mut(&*id).filter(|_| !group.held.contains_key(&one));
            let Some(member) = member else { continue };
            group.held.insert(one, since);
            if is_revoked {
                member.revoked.insert(one);
                member.revoke_by = Some(now + member.rebalance_timeout);
            } else {
                member.assigned.insert(one);
                member.target.insert(one);
            }
        }
        group
    }

    /// Gives a restored group its topics. It keeps its epoch if each member has what it should.
    pub(in crate::groups) fn resume(&mut self, answers: Answers) {
        self.take_answers(&answers);
        if let Some(first) = self.members.values().next() {
            self.charge = self.pay_for_topics(std::iter::empty(), &first.client.payer).unwrap_or_default();
        }
        let epoch = self.epoch;
        self.assign();
        if epoch > 0 && self.members.values().all(|member| member.is_settled) {
            self.epoch = epoch;
        }
    }
}

impl Member {
    fn record(&self, id: &str, held: &Held) -> Record {
        let interest = &self.subscription.interest;
        let place = || Place::Consumer {
            regex: interest.regex.clone(),
            rack_id: self.rack_id.clone(),
            assignor: self.assignor,
            sent_epoch: self.sent_epoch,
            assigned: by_topic(&self.assigned, held),
            revoked: by_topic(&self.revoked, held),
        };
        Record {
            id: id.to_owned(),
            instance_id: self.instance_id.clone(),
            client: self.client.clone(),
            epoch: self.epoch,
            session_ms: millis(self.session_timeout),
            rebalance_ms: millis(self.rebalance_timeout),
            protocol_type: self.classic.as_ref().map(|_| embedded::CONSUMER.to_owned()),
            protocols: self.classic.as_ref().map(|classic| classic.protocols.clone()).unwrap_or_default(),
            topics: interest.names.clone(),
            place: if self.is_unknown { Place::Unknown } else { place() },
            heard_at: Some(self.heard_at),
        }
    }
}

fn by_topic(partitions: &Partitions, held: &Held) -> HeldByTopic {
    let since = |id, partition| (partition, held.get(&(id, partition)).copied().unwrap_or_default());
    let topics = super::by_topic(partitions).into_iter();
    topics.map(|(id, all)| (id.to_string(), all.into_iter().map(|one| since(id, one)).collect())).collect()
}

/// Returns each partition with the epoch in which its member got it.
fn each_of(held: HeldByTopic) -> impl Iterator<Item = ((Uuid, i32), i32)> {
    let topics = held.into_iter().filter_map(|(id, all)| Some((Uuid::try_parse(&id).ok()?, all)));
    topics.flat_map(|(id, all)| all.into_iter().map(move |(one, since)| ((id, one), since)))
}
