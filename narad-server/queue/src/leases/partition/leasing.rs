//! Begins, renews and ends the leases of a partition.

use std::{collections::btree_map::Entry, time::Duration};

use narad_core::format::Offset;

use super::{
    Lease, LeaseGone, PartitionQueue,
    aside::{EXPIRED, RETURNED},
};
use crate::leases::due::Due;

impl PartitionQueue {
    /// Leases the next available record below `end`. Returned records come before new ones, each in offset order, except
    /// those that [wait for their turn](super::turns). The lease has no expiry until [`begin`](Self::begin).
    pub(in crate::leases) fn take(
        &mut self,
        now: Duration,
        end: Offset,
        max_in_flight: u32,
        nonce: u64,
    ) -> Option<Offset> {
        self.expire(now);
        if self.leases.len() >= max_in_flight as usize {
            return None;
        }
        self.begin_due_turn();
        let in_order = self.next_in_order(end);
        let candidates = [self.recalled.first().copied(), self.first_unread(Offset::ZERO), in_order];
        let Some(offset) = candidates.into_iter().flatten().min() else {
            self.turns.note_empty_search();
            return None;
        };
        self.start_reading(offset, nonce, Duration::ZERO);
        Some(offset)
    }

    /// Leases the next available message. Passes over those below `from` that were given back, but over no new one, as
    /// after a restart. No limit applies, and the lease does not count as a delivery if the message is given back with
    /// [`undeliver`](Self::undeliver).
    pub(in crate::leases) fn pick(
        &mut self,
        from: Offset,
        now: Duration,
        end: Offset,
        nonce: u64,
        length: Duration,
    ) -> Option<Offset> {
        self.expire(now);
        while self.begin_next_turn() {}
        let returned = [&self.returned, &self.recalled].map(|offsets| offsets.range(from..).next().copied());
        let fresh = Some(self.passed.first_absent(self.next)).filter(|fresh| *fresh < end);
        let offset = returned.into_iter().chain([fresh, self.first_unread(from)]).flatten().min()?;
        self.start_reading(offset, nonce, length);
        self.begin(offset, nonce, now.saturating_add(length)).ok()?;
        self.picked.insert(offset);
        Some(offset)
    }

    /// Returns true while a lease of [`pick`](Self::pick) is in force.
    pub(in crate::leases) fn has_picked(&self) -> bool {
        !self.picked.is_empty()
    }

    /// Leases an available message. The lease has no expiry yet.
    pub(super) fn start_reading(&mut self, offset: Offset, nonce: u64, length: Duration) {
        if self.parked.unread.remove(offset.get()) {
            self.unsettled.change(offset, |message| message.is_aside = true);
        } else if !self.recalled.remove(&offset) && !self.returned.remove(&offset) {
            self.next = offset.saturating_add(1);
        }
        let deliveries = self.deliveries(offset).saturating_add(1);
        self.leases.insert(offset, Lease { nonce, expires: None, deliveries, length, is_repeated: false });
    }

    fn next_in_order(&self, end: Offset) -> Option<Offset> {
        let (returned, fresh) = (self.returned.first().copied(), self.passed.first_absent(self.next));
        let offset = returned.unwrap_or(fresh);
        let has_room = returned.is_some() || !self.is_crowded();
        (offset < end && has_room).then_some(offset)
    }

    /// Returns how many times a message was delivered, not counting a current lease.
    pub(super) fn deliveries(&self, offset: Offset) -> u32 {
        if self.unsettled.is_empty() {
            return 0;
        }
        self.unsettled.get(offset).map_or(0, |message| message.deliveries)
    }

    /// Starts the timeout of a lease. Returns how many times the record was delivered, including this time.
    pub(in crate::leases) fn deliver(
        &mut self,
        offset: Offset,
        nonce: u64,
        now: Duration,
        length: Duration,
    ) -> Result<u32, LeaseGone> {
        let lease = self.begin(offset, nonce, now.saturating_add(length))?;
        lease.length = length;
        let deliveries = lease.deliveries;
        // A first delivery is not worth a write to disk.
        self.has_changed |= deliveries > 1;
        self.turns.note_delivery(deliveries);
        Ok(deliveries)
    }

    /// Renews a lease for its full length.
    pub(in crate::leases) fn renew(
        &mut self,
        offset: Offset,
        nonce: u64,
        now: Duration,
    ) -> Result<(), LeaseGone> {
        let length = self.leases.get(&offset).ok_or(LeaseGone)?.length;
        self.extend(offset, nonce, now, now.saturating_add(length))
    }

    /// Called when the record is delivered: the lease now lasts until `expires`.
    pub(super) fn begin(
        &mut self,
        offset: Offset,
        nonce: u64,
        expires: Duration,
    ) -> Result<&mut Lease, LeaseGone> {
        let lease = self.leases.get_mut(&offset).filter(|lease| lease.nonce == nonce).ok_or(LeaseGone)?;
        if let Some(before) = lease.expires.replace(expires) {
            self.expiries.remove(&(before, offset));
        }
        self.expiries.insert((expires, offset));
        self.unsettled.touch(offset);
        Ok(lease)
    }

    /// Settles a leased record.
    pub(in crate::leases) fn ack(
        &mut self,
        offset: Offset,
        nonce: u64,
        now: Duration,
    ) -> Result<(), LeaseGone> {
        self.end_lease(offset, nonce, now)?;
        self.settle(offset);
        Ok(())
    }

    /// Moves the end of a lease to `expires`.
    pub(super) fn extend(
        &mut self,
        offset: Offset,
        nonce: u64,
        now: Duration,
        expires: Duration,
    ) -> Result<(), LeaseGone> {
        self.expire(now);
        self.begin(offset, nonce, expires).map(drop)
    }

    /// Returns a record on which no work has begun, for immediate redelivery. This does not count as a delivery.
    /// A repeated lease stays in force.
    pub(in crate::leases) fn undeliver(
        &mut self,
        offset: Offset,
        nonce: u64,
        now: Duration,
    ) -> Result<(), LeaseGone> {
        self.expire(now);
        if self.leases.get(&offset).is_some_and(|lease| lease.nonce == nonce && lease.is_repeated) {
            return Ok(());
        }
        match self.end_lease(offset, nonce, now)?.deliveries.saturating_sub(1) {
            0 => self.offer(offset),
            // The limit may have been lowered during the lease.
            before => self.put_back(offset, before, RETURNED, None),
        }
        // The saved count may include this lease.
        self.unsettled.touch(offset);
        self.has_changed |= self.unsettled.get(offset).is_some();
        Ok(())
    }

    /// Gives a delivered record back, to be delivered again: at once, or at `not_before`. If this was its last
    /// delivery, it becomes a dead letter with `reason`.
    pub(in crate::leases) fn release(
        &mut self,
        offset: Offset,
        nonce: u64,
        now: Duration,
        not_before: Option<Due>,
        reason: Option<&str>,
    ) -> Result<(), LeaseGone> {
        let lease = self.end_lease(offset, nonce, now)?;
        self.put_back(offset, lease.deliveries, reason.unwrap_or(RETURNED), not_before);
        Ok(())
    }

    /// Returns the records of all expired leases to the queue.
    pub(in crate::leases) fn expire(&mut self, now: Duration) {
        while let Some(&(at, offset)) = self.expiries.first().filter(|(at, _)| *at <= now) {
            self.expiries.remove(&(at, offset));
            self.picked.remove(&offset);
            if let Some(lease) = self.leases.remove(&offset) {
                self.put_back(offset, lease.deliveries, EXPIRED, None);
            }
        }
    }

    /// Ends a lease if it is still valid. Every operation goes through this check, which also expires old leases.
    pub(super) fn end_lease(
        &mut self,
        offset: Offset,
        nonce: u64,
        now: Duration,
    ) -> Result<Lease, LeaseGone> {
        self.expire(now);
        self.end_reading(offset, nonce)
    }

    /// Ends a lease whose record was not delivered yet, so that it cannot have expired.
    pub(super) fn end_reading(&mut self, offset: Offset, nonce: u64) -> Result<Lease, LeaseGone> {
        let lease = match self.leases.entry(offset) {
            Entry::Occupied(entry) if entry.get().nonce == nonce => entry.remove(),
            _ => return Err(LeaseGone),
        };
        self.forget_lease(offset, lease);
        Ok(lease)
    }

    pub(super) fn forget_lease(&mut self, offset: Offset, lease: Lease) {
        self.picked.remove(&offset);
        if let Some(at) = lease.expires {
            self.expiries.remove(&(at, offset));
        }
    }
}
