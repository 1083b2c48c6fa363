//! Settles, leases and counts messages by their offsets, whichever lease they have.

use std::time::Duration;

use narad_core::format::Offset;

use super::{
    LeaseGone, PartitionQueue,
    parking::at,
    unsettled::{Message, Wait},
};

/// A lease that an earlier process gave out is taken up only this far ahead. Each message before it then takes memory.
const MOST_SKIPPED: u64 = 200_000;

/// The unsettled messages in a range of offsets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::leases) struct Open {
    pub(in crate::leases) all: u64,
    /// Those that are leased, were given back until a later time, or wait for the dead-letter topic.
    pub(in crate::leases) hidden: u64,
}

impl PartitionQueue {
    pub(in crate::leases) fn is_settled(&self, offset: Offset) -> bool {
        let is_aside = self.unsettled.get(offset).is_some_and(|message| message.is_aside)
            || self.parked.contains(offset.get());
        !is_aside && (offset < self.base || self.passed.contains(offset))
    }

    /// Returns the first offset from `from` on that is not settled. It can be the end of the log.
    pub(in crate::leases) fn next_unsettled(&self, from: Offset) -> Offset {
        let in_line = self.passed.first_absent(from.max(self.base));
        let aside = self.unsettled.range(from..in_line).next().map_or(in_line, |(offset, _)| offset);
        self.parked.first(from.get()).map_or(aside, |parked| aside.min(at(parked)))
    }

    /// Returns true if a lease of the message has ended, and it is not settled.
    pub(in crate::leases) fn came_back(&self, offset: Offset) -> bool {
        self.deliveries(offset) > 0
    }

    /// Returns true while the message is being copied to the dead-letter topic.
    pub(in crate::leases) fn is_being_copied(&self, offset: Offset) -> bool {
        self.is_dead(offset) && !self.unsettled.can_take_dead(offset)
    }

    /// Settles a message in whichever state it is.
    pub(in crate::leases) fn ack_offset(&mut self, offset: Offset) {
        if let Some(lease) = self.leases.remove(&offset) {
            self.forget_lease(offset, lease);
        }
        self.returned.remove(&offset);
        self.drop_parked(offset..offset.saturating_add(1));
        self.settle(offset);
    }

    /// Settles all messages below `end`.
    pub(in crate::leases) fn ack_below(&mut self, end: Offset) {
        self.jump_to(end);
        self.has_changed |= self.has_details;
    }

    /// Starts a lease anew, with another length.
    pub(in crate::leases) fn renew_for(
        &mut self,
        offset: Offset,
        nonce: u64,
        now: Duration,
        length: Duration,
    ) -> Result<(), LeaseGone> {
        self.begin(offset, nonce, now.saturating_add(length)).map(|lease| lease.length = length)
    }

    /// Like [`renew_for`](Self::renew_for), for any lease of the message. An available message is leased with `nonce`,
    /// and that is no new delivery.
    pub(in crate::leases) fn renew_offset(
        &mut self,
        offset: Offset,
        nonce: u64,
        now: Duration,
        length: Duration,
    ) -> Result<(), LeaseGone> {
        if let Some(&lease) = self.leases.get(&offset) {
            return self.renew_for(offset, lease.nonce, now, length);
        }
        self.begin_turn(offset);
        if !self.recalled.contains(&offset)
            && !self.returned.contains(&offset)
            && !self.parked.unread.contains(offset.get())
        {
            if offset < self.next || self.passed.contains(offset) || offset.since(self.next) > MOST_SKIPPED {
                return Err(LeaseGone);
            }
            // An earlier process has delivered it.
            self.return_below(offset);
        }
        self.unsettled.change(offset, |message| message.deliveries = message.deliveries.saturating_sub(1));
        self.start_reading(offset, nonce, length);
        self.begin(offset, nonce, now.saturating_add(length)).map(drop)
    }

    /// Returns true if this lease is in force.
    pub(in crate::leases) fn is_leased(&self, offset: Offset, nonce: u64) -> bool {
        self.leases.get(&offset).is_some_and(|lease| lease.nonce == nonce)
    }

    /// Notes that a second request gets the lease of `offset`. From then on, it cannot be returned as undelivered.
    pub(in crate::leases) fn note_repeat(&mut self, offset: Offset) {
        self.leases.entry(offset).and_modify(|lease| lease.is_repeated = true);
    }

    /// Leases the message of `key` that comes after the leased message `last`, if it was read before and waits for
    /// nothing else. The lease has no expiry yet.
    pub(in crate::leases) fn take_follower(
        &mut self,
        (key, last): (u64, Offset),
        max_in_flight: u32,
        nonce: u64,
    ) -> Option<Offset> {
        if self.leases.len() >= max_in_flight as usize || !self.leases.contains_key(&last) {
            return None;
        }
        let (from, in_full) = (last.saturating_add(1), self.unsettled.next_of_key(key, last));
        let offset = match self.parked.next_of_key(key, from.get()..in_full.unwrap_or(Offset::MAX).get()) {
            Some(parked) => {
                self.unpark(at(parked));
                at(parked)
            }
            None => in_full.filter(|&next| !self.is_behind_parked(key, next))?,
        };
        if self.unsettled.get(offset).is_some_and(|message| message.is_aside) {
            self.end_wait_for_key(offset);
            self.begin_turn(offset);
        }
        (self.recalled.contains(&offset) || self.returned.contains(&offset)).then(|| {
            self.start_reading(offset, nonce, Duration::ZERO);
            offset
        })
    }

    /// Returns true if a consumer has had the message, and no other can get it now.
    pub(in crate::leases) fn is_hidden(&self, offset: Offset) -> bool {
        self.leases.contains_key(&offset) || self.unsettled.get(offset).is_some_and(is_held_back)
    }

    /// Counts the unsettled messages from `from` to below `end`, and all that wait for the dead-letter topic.
    pub(in crate::leases) fn open_in(&self, from: Offset, end: Offset) -> Open {
        let start = from.max(self.base).min(end);
        let length = |start: Offset, end: Offset| end.get().saturating_sub(start.get());
        let passed: u64 =
            self.passed.ranges().map(|run| length(run.start.max(start), run.end.min(end))).sum();
        let parked = std::iter::successors(self.parked.first(0), |last| self.parked.first(last + 1));
        let parked = self.parked.len() - parked.take_while(|&offset| offset < from.get()).count();
        let hidden = self.leases.range(from..).count() as u64;
        let mut open = Open { all: length(start, end).saturating_sub(passed) + parked as u64, hidden };
        for (_, message) in
            self.unsettled.iter().filter(|(offset, _)| *offset >= from || self.is_dead(*offset))
        {
            open.all += u64::from(message.is_aside);
            open.hidden += u64::from(is_held_back(message));
        }
        open
    }
}

pub(super) fn is_held_back(message: &Message) -> bool {
    match message.wait {
        Wait::Until(_) => message.deliveries > 0,
        Wait::DeadLetter(_) => true,
        Wait::Nothing | Wait::ForKey | Wait::Turn(_) => false,
    }
}
