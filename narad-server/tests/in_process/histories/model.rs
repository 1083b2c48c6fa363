//! The documented rules: what must come out of the broker, and what may. A broken rule is a panic.
//!
//! There are three topics. Producers write to `orders`. Its child is `audit`, and its dead letters go to `dead`. The
//! model learns from replays where each message is stored, and checks that it belongs there.
//!
//! 1. A message stays until each reader that is owed it has settled it, or its time or size is over. A named group
//!    is owed those from its start on, and the default group of a queue all, before any consumer has come (`retention.rs`).
//! 2. A lease ends by its time, by its holder, or in a crash. A stop in order changes no claim ([`Topic::restarted`]).
//! 3. A broken partition changes nothing for the others: no rule here looks at [`Model::broken`].
//! 4. Every count includes each accepted message (`counts.rs`).

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use narad_server::broker::{Delivery, Receipt, Record};

use crate::histories::{broken::Broken, retention::Retention};

pub(crate) const ORDERS: &str = "orders";
pub(crate) const AUDIT: &str = "audit";
pub(crate) const DEAD: &str = "dead";
/// The default group.
pub(crate) const DEFAULT: &str = "";
pub(crate) const LEASE_MS: i64 = 30_000;
pub(crate) const HOUR_MS: i64 = 3_600_000;

/// The number in a message's payload.
pub(crate) type Id = u64;
/// Stands for a message that a redrive has moved, until a replay tells which one it is.
pub(crate) const REDRIVEN: Id = Id::MAX;
pub(crate) type Name = &'static str;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    pub(crate) partition: u32,
    pub(crate) offset: u64,
}

#[derive(Debug, Clone)]
pub(crate) struct Model {
    pub(crate) topics: BTreeMap<Name, Topic>,
    /// The delay of `audit`, while it is attached.
    pub(crate) link_ms: Option<i64>,
    pub(crate) broken: Option<Broken>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Topic {
    pub(crate) is_ordered: bool,
    /// False while only named groups consume. The default group of the dead letters is left to redrives.
    pub(crate) uses_default_group: bool,
    /// True once it has got a message as SQS sends it.
    pub(crate) is_queue: bool,
    /// True if a consumer without a group or a redrive has asked, and no crash or loss can have undone that.
    pub(crate) was_asked: bool,
    pub(crate) retention: Retention,
    pub(crate) has_dead_letter: bool,
    pub(crate) max_deliveries: u32,
    pub(crate) max_in_flight: Option<usize>,
    /// True if the bucket does not keep it.
    pub(crate) is_local: bool,
    pub(crate) has_crashed: bool,
    /// True if a stop has saved leases. A crash soon after the next start finds them again.
    pub(crate) has_saved_leases: bool,
    /// True if a log was cut short. The start after a crash may find that again.
    pub(crate) has_lost_an_end: bool,
    /// How many offsets have lost their messages to damage. Retention cannot tell them from others.
    pub(crate) damaged_offsets: u64,
    pub(crate) has_schema: bool,
    pub(crate) has_quota: bool,
    pub(crate) is_encrypted: bool,
    pub(crate) records: BTreeMap<Place, Stored>,
    pub(crate) groups: BTreeMap<Name, Group>,
    /// Messages that must be stored.
    pub(crate) coming: Vec<Coming>,
    /// Messages that may be stored, for example once more after a crash.
    pub(crate) may_come: BTreeSet<Id>,
    /// Idempotency keys of stored messages, each with the time until which a repeat must store nothing.
    pub(crate) remembered: BTreeMap<Id, i64>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Coming {
    pub(crate) id: Id,
    /// It is stored at this time, and not before.
    pub(crate) at_ms: i64,
    /// Where the parent has it.
    pub(crate) from: Option<Place>,
}

#[derive(Debug, Clone)]
pub(crate) struct Stored {
    pub(crate) id: Id,
    pub(crate) record: Record,
    due_ms: i64,
    is_encrypted: bool,
    /// True for a dead letter whose topic and group still exist.
    pub(crate) can_return: bool,
    /// True once retention has had the right to delete it.
    pub(crate) may_go: bool,
    pub(crate) is_deleted: bool,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Group {
    /// The first offset that it gets, by partition. It gets all of other partitions.
    pub(crate) starts: Vec<u64>,
    pub(crate) claims: BTreeMap<Place, Claim>,
    /// True once the broker has restarted, which resets its counters.
    pub(crate) has_restarted: bool,
    /// True for a named group whose consumers have not come yet.
    pub(crate) is_late: bool,
}

/// The state of one stored message for one group.
#[derive(Debug, Clone, Default)]
pub(crate) struct Claim {
    pub(crate) deliveries: u32,
    /// The highest count since the last start. It is above `deliveries` if a delivery was taken back.
    highest: u32,
    pub(crate) lease: Option<Receipt>,
    /// The end of the lease, or of the pause after it.
    pub(crate) busy_until_ms: i64,
    pub(crate) is_settled: bool,
    pub(crate) is_rejected: bool,
    /// A crash may have undone its deliveries and its ack.
    pub(crate) is_uncertain: bool,
}

pub(crate) fn header<'a>(record: &'a Record, name: &str) -> Option<&'a str> {
    let found = record.headers.view().iter().find(|(other, _)| *other == name)?;
    Some(str::from_utf8(found.1?).unwrap())
}

/// Returns true if a redrive has moved the message back.
pub(crate) fn is_redriven(record: &Record) -> bool {
    header(record, "narad-group").is_some()
}

impl Stored {
    /// Returns the group in which a dead letter has died.
    pub(crate) fn died_in(&self) -> &str {
        header(&self.record, "narad-dead-group").unwrap_or(DEFAULT)
    }

    /// Returns true if the payload is a number, which is what the schema asks for.
    pub(crate) fn fits_schema(&self) -> bool {
        self.record.payload.iter().all(u8::is_ascii_digit)
    }

    /// Returns the time that the producer has given it.
    pub(crate) fn delivery_ms(&self) -> Option<i64> {
        header(&self.record, "narad-deliver-at").map(|at| at.parse().unwrap())
    }

    fn is_for(&self, group: &str) -> bool {
        header(&self.record, "narad-group").is_none_or(|only| only == group)
    }
}

impl Model {
    pub(crate) fn topic(&mut self, name: &str) -> &mut Topic {
        self.topics.get_mut(name).unwrap()
    }

    /// Takes note of a record that a replay has found. `due_ms` has the time that the producer gave each message.
    pub(crate) fn found(
        &mut self,
        name: Name,
        partition: u32,
        record: Record,
        due_ms: impl Fn(Id) -> i64,
        now_ms: i64,
    ) {
        let place = Place { partition, offset: record.offset.get() };
        let id = str::from_utf8(&record.payload).unwrap().trim_start_matches("text-").parse().unwrap();
        let is_redriven = is_redriven(&record);
        let due_ms = if name == DEAD || is_redriven { 0 } else { due_ms(id) };
        let is_encrypted = self.topics[name].is_encrypted;
        let mut stored =
            Stored { id, record, due_ms, is_encrypted, can_return: false, may_go: false, is_deleted: false };
        if name == DEAD {
            stored.can_return = self.died(&stored);
        } else if is_redriven && name == ORDERS {
            self.returned(&stored);
        } else {
            let topic = self.topic(name);
            match topic.coming.iter().position(|coming| coming.id == id && coming.at_ms <= now_ms) {
                Some(index) => _ = topic.coming.remove(index),
                None => assert!(
                    topic.may_come.contains(&id),
                    "{name} has {id} early, twice, or though it was refused"
                ),
            }
            if let (ORDERS, Some(delay_ms)) = (name, self.link_ms) {
                let at_ms = stored.record.committed_at_ms + delay_ms;
                self.topic(AUDIT).coming.push(Coming { id, at_ms, from: Some(place) });
            }
        }
        let topic = self.topic(name);
        topic.records.insert(place, stored);
        topic.give_claims();
    }

    /// Checks a dead letter. Returns true if its message and its group still exist.
    fn died(&mut self, letter: &Stored) -> bool {
        let number = |name| header(&letter.record, name).unwrap().parse::<u64>().unwrap();
        let partition = u32::try_from(number("narad-dead-partition")).unwrap();
        let place = Place { partition, offset: number("narad-dead-offset") };
        let may_come = self.topic(DEAD).may_come.contains(&letter.id);
        let orders = self.topic(ORDERS);
        let is_same = orders.records.get(&place).is_some_and(|stored| stored.id == letter.id);
        let limit = orders.max_deliveries;
        let claim = orders.groups.get_mut(letter.died_in()).and_then(|group| group.claims.get_mut(&place));
        match claim.filter(|claim| is_same && claim.deliveries > 0) {
            Some(claim) if claim.is_uncertain || claim.must_die(limit) => {
                claim.is_settled = true;
                true
            }
            claim => {
                assert!(may_come, "message {} is a dead letter without a reason: {claim:?}", letter.id);
                false
            }
        }
    }

    fn returned(&mut self, back: &Stored) {
        let orders = self.topic(ORDERS);
        let Some(index) = orders.coming.iter().position(|coming| coming.id == REDRIVEN) else {
            return assert!(orders.may_come.contains(&back.id), "{} came back without a redrive", back.id);
        };
        orders.coming.remove(index);
        assert!(back.fits_schema() || !orders.has_schema, "the redrive of {} passed the schema", back.id);
        let Topic { records, groups, .. } = self.topic(DEAD);
        let claims = groups.get_mut(DEFAULT).unwrap().claims.iter_mut();
        let mut letters: Vec<_> = claims
            .filter(|(place, _)| records[place].id == back.id && back.is_for(records[place].died_in()))
            .collect();
        assert!(
            letters.iter().any(|(_, claim)| claim.may_be_open()),
            "{} came back, and was no dead letter",
            back.id
        );
        // If the message has died several times, any of its letters may be the one.
        let is_uncertain = letters.len() > 1;
        for (_, claim) in &mut letters {
            (claim.is_settled, claim.is_uncertain) = (true, is_uncertain);
        }
    }

    /// The child no longer has to get the messages at these places of its parent.
    pub(crate) fn give_up_copies(&mut self, which: impl Fn(Place) -> bool) {
        // If the parent has a message twice, the model cannot tell which of the two a copy is made from.
        let records = self.topics[ORDERS].records.iter();
        let ids: BTreeSet<Id> = records.filter(|(place, _)| which(**place)).map(|(_, one)| one.id).collect();
        let Topic { coming, may_come, .. } = self.topic(AUDIT);
        let is_given_up =
            |coming: &mut Coming| coming.from.is_some_and(|from| which(from) || ids.contains(&coming.id));
        may_come.extend(coming.extract_if(.., is_given_up).map(|coming| coming.id));
    }

    /// Returns something that the broker must still do by itself.
    pub(crate) fn outstanding(&self, now_ms: i64) -> Option<String> {
        self.topics.iter().find_map(|(name, topic)| {
            if let Some(coming) = topic.coming.iter().find(|coming| coming.at_ms <= now_ms) {
                return Some(format!("{name} does not get {coming:?}"));
            }
            let mut claims = topic.groups.values().flat_map(|group| &group.claims);
            let dying = claims.find(|(place, claim)| {
                claim.must_die(topic.max_deliveries)
                    && !claim.is_uncertain
                    && !topic.records[place].is_deleted
            });
            dying.map(|dying| format!("{dying:?} does not move to the dead letters"))
        })
    }

    /// Ends the leases that have run out.
    pub(crate) fn time_is(&mut self, now_ms: i64) {
        let groups = self.topics.values_mut().flat_map(|topic| topic.groups.values_mut());
        for claim in groups.flat_map(|group| group.claims.values_mut()) {
            claim.lease.take_if(|_| claim.busy_until_ms <= now_ms);
        }
    }
}

impl Claim {
    pub(crate) fn may_be_open(&self) -> bool {
        !self.is_settled || self.is_uncertain
    }

    pub(crate) fn waits_for_retry(&self, now_ms: i64) -> bool {
        self.lease.is_none() && now_ms < self.busy_until_ms
    }

    pub(crate) fn must_die(&self, limit: u32) -> bool {
        let is_used_up = limit > 0 && self.deliveries >= limit && self.lease.is_none();
        !self.is_settled && (self.is_rejected || is_used_up)
    }
}

impl Topic {
    pub(crate) fn new(is_ordered: bool) -> Self {
        Self { is_ordered, groups: [(DEFAULT, Group::default())].into(), ..Self::default() }
    }

    /// Gives each group a claim to every message that is owed to it.
    pub(crate) fn give_claims(&mut self) {
        for (name, group) in &mut self.groups {
            for (place, stored) in &self.records {
                let start = group.starts.get(place.partition as usize).copied().unwrap_or(0);
                if place.offset >= start && stored.is_for(name) {
                    group.claims.entry(*place).or_default();
                }
            }
        }
    }

    pub(crate) fn has_consumers(&self, group: &str) -> bool {
        if group == DEFAULT { self.uses_default_group } else { !self.groups[group].is_late }
    }

    pub(crate) fn consumer_comes(&mut self, group: &str) {
        self.uses_default_group |= group == DEFAULT;
        self.was_asked |= group == DEFAULT;
        self.groups.get_mut(group).unwrap().is_late = false;
    }

    pub(crate) fn claim(&mut self, group: &str, place: Place) -> &mut Claim {
        self.groups.get_mut(group).unwrap().claims.get_mut(&place).unwrap()
    }

    /// Returns true if it is certain that an encrypted message is still stored, whatever the codec is today.
    pub(crate) fn has_encrypted_messages(&self) -> bool {
        self.records.values().any(|stored| stored.is_encrypted && !stored.may_go)
    }

    /// Returns true if a check of keys must meet an encrypted message. Of an older segment, it reads only the first frame.
    pub(crate) fn shows_encrypted_messages(&self) -> bool {
        let is_newest =
            |place: &Place| place.offset + 1 == self.end(place.partition) && !self.has_lost_an_end;
        let mut shown = self.records.iter().filter(|(place, _)| place.offset == 0 || is_newest(place));
        shown.any(|(_, stored)| stored.is_encrypted && !stored.may_go)
    }

    pub(crate) fn has_uncertain_claims(&self) -> bool {
        self.groups.values().flat_map(|group| group.claims.values()).any(|claim| claim.is_uncertain)
    }

    /// Returns the offset after the last known record of a partition.
    pub(crate) fn end(&self, partition: u32) -> u64 {
        self.records.keys().rfind(|place| place.partition == partition).map_or(0, |place| place.offset + 1)
    }

    /// Returns the unsettled messages of a group that are still stored.
    pub(crate) fn owed(&self, group: &str) -> impl Iterator<Item = (Place, &Claim, &Stored)> {
        let claims =
            self.groups[group].claims.iter().map(|(place, claim)| (*place, claim, &self.records[place]));
        claims.filter(|(_, claim, stored)| !claim.is_settled && !stored.is_deleted)
    }

    /// Returns how many stored messages wait for a group, without those that the broker may remove at any moment.
    pub(crate) fn surely_owed(&self, group: &str) -> u64 {
        let may_leave = |claim: &Claim| claim.is_uncertain || claim.must_die(self.max_deliveries);
        self.owed(group).filter(|(_, claim, stored)| !may_leave(claim) && !stored.may_go).count() as u64
    }

    /// Returns the earlier messages of the same key that hold up the one at `place`.
    fn ahead_of(&self, group: &str, place: Place) -> impl Iterator<Item = &Stored> {
        let key = &self.records[&place].record.key;
        let earlier =
            self.owed(group).filter(move |(other, ..)| other.partition == place.partition && *other < place);
        earlier
            .map(|(.., stored)| stored)
            .filter(move |one| self.is_ordered && !key.is_empty() && one.record.key == key)
    }

    /// Returns true if a later message waits for the one at `place`.
    pub(crate) fn holds_up(&self, group: &str, place: Place) -> bool {
        let id = self.records[&place].id;
        self.owed(group).any(|(later, ..)| self.ahead_of(group, later).any(|ahead| ahead.id == id))
    }

    /// Returns a message that a consumer of the group must be able to get now.
    pub(crate) fn available(&self, group: &str, now_ms: i64) -> Option<Id> {
        let has_room = |partition| {
            let claims = self.groups[group].claims.iter();
            let leased =
                claims.filter(|(place, claim)| place.partition == partition && claim.lease.is_some());
            self.max_in_flight.is_none_or(|most| leased.count() < most)
        };
        self.owed(group).find_map(|(place, claim, stored)| {
            let is_due = claim.busy_until_ms <= now_ms && stored.due_ms <= now_ms;
            (is_due && has_room(place.partition) && self.ahead_of(group, place).next().is_none())
                .then_some(stored.id)
        })
    }

    /// Checks a delivery, and takes note of its lease.
    pub(crate) fn delivered(&mut self, group: &str, delivery: &Delivery, now_ms: i64) {
        let place = Place { partition: delivery.partition.0, offset: delivery.record.offset.get() };
        let stored = &self.records[&place];
        let (id, limit) = (stored.id, self.max_deliveries);
        assert_eq!(delivery.record, stored.record, "a replay and a consume disagree");
        assert!(stored.due_ms <= now_ms, "{id} comes {} ms early", stored.due_ms - now_ms);
        assert!(self.groups[group].claims.contains_key(&place), "{id} is not owed to {group:?}");
        assert!(self.ahead_of(group, place).all(|ahead| ahead.may_go), "{id} overtakes a message of its key");
        let claim = self.claim(group, place);
        assert!(claim.may_be_open(), "{id} comes again after its ack");
        assert!(claim.busy_until_ms <= now_ms, "{id} comes during its lease or its pause");
        assert!(claim.is_uncertain || !claim.must_die(limit), "{id} comes more than {limit} times");
        let counts = if claim.is_uncertain { 1 } else { claim.deliveries + 1 }..=claim.deliveries + 1;
        assert!(
            counts.contains(&delivery.deliveries),
            "{id} has {} deliveries, not {counts:?}",
            delivery.deliveries
        );
        let (deliveries, lease) = (delivery.deliveries, Some(delivery.receipt));
        let (highest, busy_until_ms) = (claim.highest.max(deliveries), now_ms + LEASE_MS);
        *claim = Claim { deliveries, highest, lease, busy_until_ms, ..Claim::default() };
    }

    /// Returns the lags that a group can have in a partition. Redrives for other groups count only if the topic no
    /// longer says that it may have some.
    pub(crate) fn lag(&self, name: &str, partition: u32) -> RangeInclusive<u64> {
        let group = &self.groups[name];
        let start = group.starts.get(partition as usize).copied().unwrap_or(0);
        let from_first = |is_open: fn(Option<&Claim>) -> bool| {
            let kept = self.records.iter().filter(|(_, stored)| !stored.is_deleted);
            let own = kept.filter(|(place, _)| place.partition == partition && place.offset >= start);
            Vec::from_iter(own.skip_while(|(place, _)| !is_open(group.claims.get(*place))))
        };
        // Until a group notices that retention has passed it, its acks behind the lost messages do not count.
        let mut claims = group.claims.iter().filter(|(place, _)| place.partition == partition);
        let is_passed = claims.any(|(place, claim)| claim.may_be_open() && self.records[place].is_deleted);
        let longest =
            from_first(if is_passed { |_| true } else { |claim| claim.is_none_or(Claim::may_be_open) });
        let knows_redrives = self.has_dead_letter && self.groups.len() > 1;
        let of_others = longest.iter().filter(|(_, stored)| knows_redrives && !stored.is_for(name)).count();
        let most = longest.first().map_or(0, |(first, _)| self.end(partition) - first.offset);
        let shortest = from_first(|claim| claim.is_some_and(|claim| !claim.is_settled));
        let least = shortest.iter().filter(|(_, stored)| stored.is_for(name)).count();
        least as u64..=most - of_others as u64
    }

    /// Returns how many messages a group can have lost to retention.
    pub(crate) fn lost(&self, name: &str) -> RangeInclusive<u64> {
        let (group, mut least, mut most) = (&self.groups[name], 0, self.damaged_offsets);
        for (place, stored) in self.records.iter().filter(|(_, stored)| stored.is_deleted) {
            let claim = group.claims.get(place);
            least += u64::from(claim.is_some_and(|claim| !claim.is_settled) && !group.has_restarted);
            most += u64::from(claim.is_some_and(Claim::may_be_open) || !stored.is_for(name));
        }
        least..=most
    }

    /// A stop in order keeps leases, receipts, counts and pauses. A crash ends the leases, and the broker may also have
    /// forgotten what consumers did.
    pub(crate) fn restarted(&mut self, is_crash: bool) {
        self.has_crashed |= is_crash;
        self.was_asked &= !is_crash;
        for group in self.groups.values_mut() {
            group.has_restarted = true;
            for (place, claim) in &mut group.claims {
                let is_deleted = self.records[place].is_deleted;
                if is_crash {
                    claim.lease = None;
                    claim.busy_until_ms = 0;
                    claim.deliveries = claim.highest;
                }
                self.has_saved_leases |= claim.lease.is_some();
                claim.highest = claim.deliveries;
                claim.is_uncertain |= is_crash && (claim.deliveries > 0 || claim.is_settled || is_deleted);
                // A crash may bring a deleted segment back.
                claim.is_settled |= is_crash && is_deleted;
            }
        }
    }
}
