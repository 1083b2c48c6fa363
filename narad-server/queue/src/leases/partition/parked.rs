//! The parked messages of one group: those that wait in large numbers and were never delivered. Each costs the group
//! one bit. Their keys and times are in the [`Facts`] that all groups share.
//!
//! Once a message of a key is parked, so are the later ones of that key. A message is parked for its time only if it is
//! the first one of its key.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use super::{
    bits::{BLOCK, Bits},
    facts::Facts,
};
use crate::leases::due::{Due, Now};

/// The parked messages of a group in one partition.
#[derive(Debug, Default)]
pub(super) struct Parked {
    pub(super) facts: Arc<Facts>,
    /// Set aside by an earlier process. They must be read again to learn what they wait for.
    pub(super) unread: Bits,
    for_time: Bits,
    for_key: Bits,
    /// No message of `for_key` has this offset or a higher one.
    end: u64,
    /// For each block and each clock, a time before which none of `for_time` is due. True is the monotonic clock.
    earliest: BTreeMap<(u64, bool), Due>,
    /// The due times with their blocks, earliest first for each clock.
    by_time: BTreeSet<(Due, u64)>,
}

impl Drop for Parked {
    fn drop(&mut self) {
        for offset in self.for_time.onwards(0).chain(self.for_key.onwards(0)) {
            self.facts.remove(offset);
        }
    }
}

impl Parked {
    fn sets(&self) -> [&Bits; 3] {
        [&self.unread, &self.for_time, &self.for_key]
    }

    pub(super) fn len(&self) -> usize {
        self.unread.len() + self.for_time.len() + self.for_key.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn contains(&self, offset: u64) -> bool {
        self.sets().iter().any(|set| set.contains(offset))
    }

    /// Returns the first message from `from` on.
    pub(super) fn first(&self, from: u64) -> Option<u64> {
        self.sets().into_iter().filter(|set| !set.is_empty()).filter_map(|set| set.onwards(from).next()).min()
    }

    /// Returns the messages of a range, in no order.
    pub(super) fn within(&self, Range { start, end }: Range<u64>) -> impl Iterator<Item = u64> {
        self.sets()
            .into_iter()
            .flat_map(move |set| set.onwards(start).take_while(move |&offset| offset < end))
    }

    /// Returns all messages.
    pub(super) fn all(&self) -> Bits {
        let mut all = Bits::default();
        self.sets().into_iter().for_each(|set| all.merge(set));
        all
    }

    /// Parks a message until `due`, or without that until the earlier ones of its key are settled.
    pub(super) fn insert(&mut self, offset: u64, key: u64, due: Option<Due>) {
        self.facts.add(offset, key, due);
        match due {
            Some(due) => {
                self.for_time.insert(offset);
                self.note_time(offset / BLOCK, due);
            }
            None => {
                self.for_key.insert(offset);
                self.end = self.end.max(offset + 1);
            }
        }
    }

    fn note_time(&mut self, block: u64, due: Due) {
        let clock = (block, matches!(due, Due::Steady(_)));
        if self.earliest.get(&clock).is_none_or(|&earliest| due < earliest) {
            if let Some(before) = self.earliest.insert(clock, due) {
                self.by_time.remove(&(before, block));
            }
            self.by_time.insert((due, block));
        }
    }

    /// Removes a message. Returns its key, if it was parked and has one.
    pub(super) fn remove(&mut self, offset: u64) -> Option<u64> {
        self.unread.remove(offset);
        (self.for_time.remove(offset) || self.for_key.remove(offset)).then(|| self.facts.remove(offset))?
    }

    /// Removes the messages of a range. Returns how many there were, and their keys.
    pub(super) fn remove_all(&mut self, Range { mut start, end }: Range<u64>) -> (u64, BTreeSet<u64>) {
        let (mut count, mut keys) = (0, BTreeSet::new());
        while let Some(offset) = self.first(start).filter(|&offset| offset < end) {
            keys.extend(self.remove(offset));
            (count, start) = (count + 1, offset + 1);
        }
        (count, keys)
    }

    /// Returns true if a message of `key` below `offset` is parked.
    pub(super) fn has_before(&self, key: u64, offset: u64) -> bool {
        let is_ours = |last| self.for_key.contains(last) || self.for_time.contains(last);
        self.len() > self.unread.len() && self.facts.last_below(key, offset).is_some_and(is_ours)
    }

    /// Returns the first parked message of `key` in `range`, if it waits for its key.
    pub(super) fn next_of_key(&self, key: u64, Range { mut start, end }: Range<u64>) -> Option<u64> {
        while !self.for_key.is_empty() {
            let next = self.facts.first_from(key, start).filter(|&next| next < end.min(self.end))?;
            if self.contains(next) {
                return self.for_key.contains(next).then_some(next);
            }
            start = next + 1;
        }
        None
    }

    /// Returns a time on each clock before which no message is due, with its block.
    pub(super) fn next_due(&self) -> impl Iterator<Item = (Due, u64)> {
        let steady = (Due::Steady(i64::MIN), 0);
        self.by_time.range(..steady).next().into_iter().chain(self.by_time.range(steady..).next()).copied()
    }

    /// Returns the messages of one block that are due at `now`. The caller must remove them. `None` if there is no more
    /// block to look at.
    pub(super) fn due_block(&mut self, now: Now) -> Option<Vec<u64>> {
        let (_, block) =
            self.next_due().filter(|(due, _)| due.left(now) <= 0).min_by_key(|&(_, block)| block)?;
        for is_steady in [false, true] {
            if let Some(before) = self.earliest.remove(&(block, is_steady)) {
                self.by_time.remove(&(before, block));
            }
        }
        let mut found = Vec::new();
        for (offset, due) in self.facts.times(block) {
            match self.for_time.contains(offset) {
                true if due.left(now) <= 0 => found.push(offset),
                true => self.note_time(block, due),
                false => {}
            }
        }
        Some(found)
    }
}
