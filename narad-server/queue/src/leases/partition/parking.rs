//! Moves waiting messages between the two ways of tracking them: in full ([`Unsettled`](super::Unsettled)), and as one
//! bit ([`Parked`](super::Parked)). The first ones that wait are tracked in full, and so is each that was delivered.

use std::{ops::Range, sync::Arc};

use narad_core::format::Offset;

use super::{
    PartitionQueue,
    facts::{Facts, NO_KEY},
    unsettled::Wait,
};
use crate::leases::due::{Due, Now};

/// Parked messages that are due stay parked while this many others can be delivered.
const MOST_RECALLED: usize = 1024;
/// How many messages are parked at a time without being read. The caller holds a lock meanwhile.
const MOST_PASSED: usize = 16 << 10;

pub(super) fn at(offset: u64) -> Offset {
    Offset::new(offset).unwrap_or(Offset::MAX)
}

impl PartitionQueue {
    /// Makes a restored queue share what it learns of messages with the other groups of its partition.
    pub(in crate::leases) fn share(&mut self, facts: &Arc<Facts>) {
        self.parked.facts = Arc::clone(facts);
    }

    /// Returns true if a message of `key` before `offset` is parked.
    pub(in crate::leases) fn is_behind_parked(&self, key: u64, offset: Offset) -> bool {
        self.parked.has_before(key, offset.get())
    }

    /// Parks the next messages without reading them, as far as other groups have found that they must wait.
    pub(in crate::leases) fn pass_known(&mut self, now: impl FnOnce() -> Now) {
        if self.parked.facts.len() == 0 {
            return;
        }
        // The keys of all earlier messages must be known.
        if self.leases.len() > self.expiries.len() || !self.returned.is_empty() || !self.recalled.is_empty() {
            return;
        }
        let now = now();
        for _ in 0..MOST_PASSED {
            let fresh = self.passed.first_absent(self.next);
            let offset = self.first_unread(Offset::ZERO).map_or(fresh, |unread| unread.min(fresh));
            let Some((key, due)) = self.parked.facts.get(offset.get()) else { return };
            // After a restart, the message or a later one of its key may be tracked in full.
            if self.unsettled.get(offset).is_some() || self.unsettled.last_of_key(key) > Some(offset) {
                return;
            }
            let is_behind = key != NO_KEY
                && (self.unsettled.first_of_key(key).is_some() || self.is_behind_parked(key, offset));
            let due = due.filter(|due| !is_behind && due.left(now) > 0);
            if !is_behind && due.is_none() {
                return;
            }
            if !self.parked.unread.remove(offset.get()) {
                self.next = offset.saturating_add(1);
            }
            self.parked.insert(offset.get(), key, due);
            self.pass(offset);
        }
    }

    /// Returns the first message from `from` on that an earlier process has set aside, and that was not read since.
    pub(super) fn first_unread(&self, from: Offset) -> Option<Offset> {
        let unread = Some(&self.parked.unread).filter(|unread| !unread.is_empty())?;
        unread.onwards(from.get()).next().map(at)
    }

    /// Sets a message aside that was read and cannot be delivered: until `due`, or without that for its key.
    pub(super) fn hold_back(&mut self, offset: Offset, due: Option<Due>) {
        let (deliveries, key) =
            (self.deliveries(offset), self.unsettled.get(offset).and_then(|message| message.key));
        let can_park = deliveries == 0
            && key.is_none_or(|key| key != NO_KEY && self.unsettled.last_of_key(key) == Some(offset));
        let is_crowded = self.unsettled.aside() >= self.most_in_full;
        if !can_park || !is_crowded && !key.is_some_and(|key| self.is_behind_parked(key, offset)) {
            return self.set_aside(offset, deliveries, due.map_or(Wait::ForKey, Wait::Until));
        }
        self.unsettled.remove(offset);
        self.parked.insert(offset.get(), key.unwrap_or(NO_KEY), due);
        self.pass(offset);
    }

    /// Returns when parked messages may have to be recalled, on each clock.
    pub(super) fn next_parked_due(&self) -> impl Iterator<Item = Due> {
        self.parked.next_due().map(|(due, _)| due).filter(|_| self.recalled.len() < MOST_RECALLED)
    }

    /// Makes some of the parked messages available that are due at `now`.
    pub(super) fn recall_parked(&mut self, now: Now) {
        while self.recalled.len() < MOST_RECALLED
            && let Some(due) = self.parked.due_block(now)
        {
            due.into_iter().for_each(|offset| self.unpark(at(offset)));
        }
    }

    pub(super) fn unpark(&mut self, offset: Offset) {
        let key = self.parked.remove(offset.get());
        self.unsettled.change(offset, |message| message.is_aside = true);
        if let Some(key) = key {
            self.unsettled.set_key(offset, key);
        }
        self.recalled.insert(offset);
    }

    /// Makes the first unsettled message of a key available, if it waits for its key. Call it when messages of the key
    /// below `from` were settled.
    pub(super) fn free_key(&mut self, key: u64, from: Offset) {
        let in_full = self.unsettled.first_of_key(key);
        let parked = self.parked.next_of_key(key, from.get()..in_full.unwrap_or(Offset::MAX).get()).map(at);
        let Some(first) = parked.or(in_full).filter(|&first| !self.is_behind_parked(key, first)) else {
            return;
        };
        if parked.is_some() {
            self.unpark(first);
        } else {
            self.end_wait_for_key(first);
        }
    }

    /// Makes a message available if it waits for its key.
    pub(super) fn end_wait_for_key(&mut self, offset: Offset) {
        if self.unsettled.get(offset).is_some_and(|message| message.wait == Wait::ForKey) {
            self.unsettled.change(offset, |message| message.wait = Wait::Nothing);
            self.offer(offset);
        }
    }

    /// Settles the parked messages of a range. Returns how many there were.
    pub(super) fn drop_parked(&mut self, range: Range<Offset>) -> u64 {
        let (count, keys) = self.parked.remove_all(range.start.get()..range.end.get());
        if count > 0 {
            self.has_changed = true;
            self.unsettled.touch_all(range.clone());
        }
        keys.into_iter().for_each(|key| self.free_key(key, range.end));
        count
    }
}
