//! Messages that have to wait: for a time, for an earlier message of their key, or for the dead-letter topic.
//!
//! Such a message is set aside, so that it does not block later ones.

use std::{ops::Range, sync::Arc, time::Duration};

use narad_core::format::Offset;

use super::{LeaseGone, PartitionQueue, unsettled::Wait};
use crate::leases::due::{Due, Now};

/// Why a message goes to the dead-letter topic: its last lease has expired.
pub(super) const EXPIRED: &str = "expired";
/// Why a message goes to the dead-letter topic: its last consumer has given it back.
pub(super) const RETURNED: &str = "returned";
/// Stands for a consumer's own reason that must not be stored.
pub(super) const REJECTED: &str = "rejected";

impl PartitionQueue {
    /// Returns how many messages wait for a time, for their key, or for the dead-letter topic.
    pub(in crate::leases) fn waiting(&self) -> usize {
        self.unsettled.waiting() + self.parked.len()
    }

    /// Returns the earliest time that a message waits for, on each clock.
    pub(in crate::leases) fn next_due(&self) -> impl Iterator<Item = Due> {
        self.unsettled.next_due().chain(self.next_parked_due())
    }

    /// Returns the first message below `end` that `holds` selects among those that were delivered and wait: for a time,
    /// or without one for the dead-letter topic.
    pub(in crate::leases) fn first_returned(
        &self,
        end: Offset,
        holds: &impl Fn(Offset, Option<Due>) -> bool,
    ) -> Option<(Offset, Option<Due>)> {
        self.unsettled.range(Offset::ZERO..end).find_map(|(offset, message)| {
            let due = match message.wait {
                Wait::Until(due) if message.deliveries > 0 => Some(due),
                Wait::DeadLetter(_) => None,
                Wait::Until(_) | Wait::Nothing | Wait::ForKey | Wait::Turn(_) => return None,
            };
            holds(offset, due).then_some((offset, due))
        })
    }

    /// Makes the messages that are due at `now` available.
    pub(in crate::leases) fn recall(&mut self, now: Now) {
        while let Some(offset) = self.unsettled.first_due(now) {
            let wait = self.turns.next(self.deliveries(offset)).map_or(Wait::Nothing, Wait::Turn);
            self.recalled.extend((wait == Wait::Nothing).then_some(offset));
            self.unsettled.change(offset, |message| message.wait = wait);
        }
        self.recall_parked(now);
    }

    /// Gives a record back and delays it until `until`.
    pub(in crate::leases) fn postpone(
        &mut self,
        offset: Offset,
        nonce: u64,
        until: Due,
    ) -> Result<(), LeaseGone> {
        self.end_reading(offset, nonce)?;
        self.hold_back(offset, Some(until));
        Ok(())
    }

    /// Notes the key of a record that was read. Returns false if an earlier record of this key is not settled: the
    /// record is then given back and waits for it.
    pub(in crate::leases) fn keep_order(
        &mut self,
        offset: Offset,
        nonce: u64,
        key: u64,
    ) -> Result<bool, LeaseGone> {
        self.leases.get(&offset).filter(|lease| lease.nonce == nonce).ok_or(LeaseGone)?;
        self.details_changed();
        if self.unsettled.set_key(offset, key) && !self.is_behind_parked(key, offset) {
            return Ok(true);
        }
        self.end_reading(offset, nonce)?;
        self.hold_back(offset, None);
        Ok(false)
    }

    /// Returns the last unsettled record of a key below `offset` that was read and is not parked.
    pub(in crate::leases) fn before_in_key(&self, key: u64, offset: Offset) -> Option<Offset> {
        self.unsettled.before_in_key(key, offset)
    }

    /// Returns the key of an unsettled record that was read and is not parked.
    pub(in crate::leases) fn key_of(&self, offset: Offset) -> Option<u64> {
        self.unsettled.get(offset)?.key
    }

    /// Ends a lease because the record goes to the dead-letter topic now. The caller must call
    /// [`moved`](Self::moved) or [`not_moved`](Self::not_moved). Returns how often it was delivered.
    pub(in crate::leases) fn reject(
        &mut self,
        offset: Offset,
        nonce: u64,
        now: Duration,
        reason: &Arc<str>,
    ) -> Result<u32, LeaseGone> {
        let lease = self.end_lease(offset, nonce, now)?;
        self.set_aside(offset, lease.deliveries, Wait::DeadLetter(Arc::clone(reason)));
        self.unsettled.hide_dead(offset);
        Ok(lease.deliveries)
    }

    /// Returns true if a message must be copied to the dead-letter topic.
    pub(in crate::leases) fn has_dead(&self) -> bool {
        self.unsettled.has_dead()
    }

    /// Returns the next message for the dead-letter topic, how often it was delivered, and the reason. The caller must
    /// call [`moved`](Self::moved) or [`not_moved`](Self::not_moved).
    pub(in crate::leases) fn take_dead(&mut self) -> Option<(Offset, u32, Arc<str>)> {
        let (offset, message) = self.unsettled.take_dead()?;
        match &message.wait {
            Wait::DeadLetter(reason) => Some((offset, message.deliveries, Arc::clone(reason))),
            _ => None,
        }
    }

    /// Settles a message that was copied to the dead-letter topic.
    pub(in crate::leases) fn moved(&mut self, offset: Offset) {
        if self.is_dead(offset) {
            self.settle(offset);
        }
    }

    /// Notes that the dead-letter topic did not take a message. If the topic has none any more, consumers get the
    /// message again.
    pub(in crate::leases) fn not_moved(&mut self, offset: Offset) {
        match self.is_dead(offset) {
            true if self.has_dead_letter => self.unsettled.change(offset, |_| ()),
            true => self.revive(offset),
            false => {}
        }
    }

    /// Makes a message available that waited for the dead-letter topic.
    fn revive(&mut self, offset: Offset) {
        self.unsettled.change(offset, |message| message.wait = Wait::Nothing);
        self.details_changed();
        self.offer(offset);
    }

    /// Returns true if the message waits for the dead-letter topic.
    pub(in crate::leases) fn is_dead(&self, offset: Offset) -> bool {
        self.unsettled.get(offset).is_some_and(|message| matches!(message.wait, Wait::DeadLetter(_)))
    }

    /// Sets whether there is a dead-letter topic, and after how many deliveries messages go there; 0 for no limit. Also
    /// applies to messages that were already delivered.
    pub(in crate::leases) fn set_limit(&mut self, has_dead_letter: bool, most: u32) {
        // A restored queue can have dead messages although its topic has no dead-letter topic any more.
        let is_stranded = !has_dead_letter && self.has_dead();
        if (self.has_dead_letter, self.max_deliveries) == (has_dead_letter, most) && !is_stranded {
            return;
        }
        (self.has_dead_letter, self.max_deliveries) = (has_dead_letter, most);
        let idle = self.unsettled.iter().filter(|(offset, _)| !self.leases.contains_key(offset));
        let concerned = idle.filter(|(_, message)| match message.wait {
            Wait::DeadLetter(_) => !has_dead_letter,
            Wait::Nothing | Wait::Until(_) | Wait::ForKey | Wait::Turn(_) => {
                has_dead_letter && most > 0 && message.deliveries >= most
            }
        });
        let concerned: Vec<(Offset, u32)> =
            concerned.map(|(offset, message)| (offset, message.deliveries)).collect();
        for (offset, deliveries) in concerned {
            if !has_dead_letter {
                self.revive(offset);
            } else {
                self.returned.remove(&offset);
                self.recalled.remove(&offset);
                self.set_aside(offset, deliveries, Wait::DeadLetter(EXPIRED.into()));
            }
        }
    }

    /// Drops the tracked messages of an unreadable range: settles those that are set aside and forgets the others.
    /// Returns how many were set aside.
    pub(super) fn skip_known(&mut self, range: Range<Offset>) -> u64 {
        let known = self.unsettled.range(range).filter(|(offset, _)| !self.leases.contains_key(offset));
        let known: Vec<_> = known.map(|(offset, message)| (offset, message.is_aside)).collect();
        let mut aside = 0;
        for (offset, is_aside) in known {
            if is_aside {
                self.settle(offset);
                aside += 1;
            } else {
                self.forget(offset);
            }
        }
        aside
    }

    fn details_changed(&mut self) {
        (self.has_details, self.has_changed) = (true, true);
    }

    /// Returns a record to the queue after it was delivered `deliveries` times.
    pub(super) fn put_back(
        &mut self,
        offset: Offset,
        deliveries: u32,
        reason: &str,
        not_before: Option<Due>,
    ) {
        if self.max_deliveries > 0 && deliveries >= self.max_deliveries {
            return self.set_aside(offset, deliveries, Wait::DeadLetter(reason.into()));
        }
        if let Some(at) = not_before {
            return self.set_aside(offset, deliveries, Wait::Until(at));
        }
        if let Some(turn) = self.turns.next(deliveries) {
            return self.set_aside(offset, deliveries, Wait::Turn(turn));
        }
        self.unsettled.change(offset, |message| message.deliveries = deliveries);
        self.details_changed();
        self.offer(offset);
    }

    /// Makes a record available again.
    pub(super) fn offer(&mut self, offset: Offset) {
        let is_aside = self.unsettled.get(offset).is_some_and(|message| message.is_aside);
        if is_aside { &mut self.recalled } else { &mut self.returned }.insert(offset);
    }

    /// Sets a record aside until `wait` is over.
    pub(super) fn set_aside(&mut self, offset: Offset, deliveries: u32, wait: Wait) {
        self.unsettled.change(offset, |message| {
            (message.deliveries, message.is_aside, message.wait) = (deliveries, true, wait);
        });
        self.pass(offset);
    }

    /// Lets the queue go on behind a record that is set aside.
    pub(super) fn pass(&mut self, offset: Offset) {
        self.details_changed();
        self.unsettled.touch(offset);
        if offset >= self.base {
            self.passed.insert(offset..offset.saturating_add(1));
            self.advance();
        }
    }
}

#[cfg(test)]
mod tests;
