//! What each topic must show, and what it must never show. It asks no broker.

use std::collections::{BTreeMap, BTreeSet};

use crate::histories::{model::Name, protocols::oracle::Id};

/// A sequence of entries in a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lane {
    Partition(u32),
    /// The offsets of the group with this name. Only the last committed one shows.
    Offsets(Name),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    Open,
    Committed,
    Aborted,
    /// The commit has no answer. Either outcome is right, if it is the same everywhere.
    InDoubt,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Presence {
    Kept,
    Deleted,
    /// The operator has accepted its loss. The journal may still have had it.
    GivenUp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ack {
    Missing,
    Given,
    /// A crash or a backup may have missed the ack.
    Unsure,
}

/// A record, or an offset of a group.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub(super) id: Id,
    pub(super) lane: Lane,
    /// The id of the transaction's first entry.
    pub(super) transaction: Id,
    /// Each entry has its own, because a restore aborts a transaction only in the restored topic.
    pub(super) fate: Fate,
    pub(super) presence: Presence,
    pub(super) ack: Ack,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Topic {
    /// In the order in which they were written.
    pub(super) entries: Vec<Entry>,
    pub(super) is_compacted: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Oracle {
    pub(super) topics: BTreeMap<Name, Topic>,
}

impl Entry {
    pub(super) fn is_undecided(&self) -> bool {
        matches!(self.fate, Fate::Open | Fate::InDoubt)
    }

    pub(super) fn is_record(&self) -> bool {
        matches!(self.lane, Lane::Partition(_))
    }

    fn may_show(&self) -> bool {
        self.fate == Fate::Committed && self.presence != Presence::Deleted
    }
}

impl Topic {
    pub(super) fn lane(&self, lane: Lane) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(move |entry| entry.lane == lane)
    }

    pub(super) fn lane_mut(&mut self, lane: Lane) -> impl Iterator<Item = &mut Entry> {
        self.entries.iter_mut().filter(move |entry| entry.lane == lane)
    }

    /// Returns true if a transaction may hold up the readers of `lane`.
    pub(super) fn may_be_held(&self, lane: Lane) -> bool {
        self.lane(lane).any(|entry| entry.fate == Fate::Open)
    }

    /// Returns the records of a partition that readers must get now.
    pub(super) fn owed(&self, partition: u32) -> impl Iterator<Item = &Entry> {
        let stable = self.lane(Lane::Partition(partition)).take_while(|entry| !entry.is_undecided());
        stable.filter(|entry| entry.fate == Fate::Committed && entry.presence == Presence::Kept)
    }

    /// Judges what a reader has got from a lane. Fails for an entry that must not show, and returns one that is missing.
    pub(super) fn judge(&self, place: &str, lane: Lane, got: &[Id]) -> Option<&Entry> {
        assert!(got.is_sorted_by(|one, next| one < next), "{place} shows {got:?}");
        for id in got {
            let entry = self.lane(lane).find(|entry| entry.id == *id);
            assert!(entry.is_some_and(Entry::may_show), "{place} shows {id}, which is {entry:?}");
        }
        let is_missing = |entry: &&Entry| !got.contains(&entry.id);
        match lane {
            Lane::Partition(partition) => self.owed(partition).find(is_missing),
            Lane::Offsets(_) => self.lane(lane).filter(|entry| entry.may_show()).last().filter(is_missing),
        }
    }

    /// Learns what a loss has left of a lane. `got` must be the whole lane.
    pub(super) fn learn_losses(&mut self, lane: Lane, got: &[Id]) {
        for entry in self.lane_mut(lane).filter(|entry| entry.presence == Presence::GivenUp) {
            entry.presence = if got.contains(&entry.id) { Presence::Kept } else { Presence::Deleted };
        }
    }

    /// Judges a delivery to the default group, which acks it.
    pub(super) fn deliver(&mut self, name: Name, id: Id) {
        let entry = self.entries.iter_mut().find(|entry| entry.id == id);
        let entry = entry.unwrap_or_else(|| panic!("the group of {name} gets {id}, which the topic has not"));
        assert!(entry.may_show() && entry.ack != Ack::Given, "the group of {name} gets {entry:?}");
        entry.ack = Ack::Given;
    }

    pub(super) fn doubt_acks(&mut self) {
        for entry in self.entries.iter_mut().filter(|entry| entry.ack == Ack::Given) {
            entry.ack = Ack::Unsure;
        }
    }

    pub(super) fn abort_open(&mut self) {
        for entry in self.entries.iter_mut().filter(|entry| entry.fate == Fate::Open) {
            entry.fate = Fate::Aborted;
        }
    }
}

impl Oracle {
    pub(super) fn topic(&mut self, name: Name) -> &mut Topic {
        self.topics.get_mut(name).unwrap()
    }

    fn entries_mut(&mut self) -> impl Iterator<Item = &mut Entry> {
        self.topics.values_mut().flat_map(|topic| &mut topic.entries)
    }

    pub(super) fn write(&mut self, name: Name, lane: Lane, id: Id, transaction: Id) {
        let entry =
            Entry { id, lane, transaction, fate: Fate::Open, presence: Presence::Kept, ack: Ack::Missing };
        self.topic(name).entries.push(entry);
    }

    pub(super) fn end(&mut self, transaction: Id, fate: Fate) {
        for entry in self.entries_mut().filter(|one| one.transaction == transaction && one.fate == Fate::Open)
        {
            entry.fate = fate;
        }
    }

    pub(super) fn has_doubts(&self) -> bool {
        self.topics.values().flat_map(|topic| &topic.entries).any(|entry| entry.fate == Fate::InDoubt)
    }

    /// Commits each transaction in doubt of which any entry is `shown`, and aborts the others.
    pub(super) fn end_doubts(&mut self, shown: &BTreeSet<(Name, Id)>) {
        let mut committed = BTreeSet::new();
        for (name, topic) in &self.topics {
            let is_witness =
                |entry: &&Entry| entry.fate == Fate::InDoubt && shown.contains(&(*name, entry.id));
            committed.extend(topic.entries.iter().filter(is_witness).map(|entry| entry.transaction));
        }
        for entry in self.entries_mut().filter(|entry| entry.fate == Fate::InDoubt) {
            entry.fate = if committed.contains(&entry.transaction) { Fate::Committed } else { Fate::Aborted };
        }
    }

    pub(super) fn doubt_acks(&mut self) {
        self.topics.values_mut().for_each(Topic::doubt_acks);
    }

    /// Returns what a backup of this instant gives back.
    pub(super) fn backed_up(&self) -> Self {
        let mut backup = self.clone();
        backup.doubt_acks();
        backup.topics.values_mut().for_each(Topic::abort_open);
        backup
    }
}
