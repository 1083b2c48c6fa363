//! The queue of one partition as a pure state machine: what is settled, what is leased, what comes next.
//!
//! It reads no record, clock or random number. Callers pass in times and nonces, and carry out its decisions. Every
//! offset from the frontier to the next new one is in exactly one state: settled, leased, returned, or waiting.
//!
//! Messages are delivered in offset order. One that has to wait is set aside, so that it does not block later ones.

mod aside;
mod bits;
mod by_offset;
mod facts;
mod handed_over;
mod parked;
mod parking;
mod saved;
mod unsettled;

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    ops::Range,
    time::Duration,
};

use narad_core::{format::Offset, store::ConsumerPosition};

use self::{
    aside::{EXPIRED, RETURNED},
    parked::Parked,
    unsettled::Unsettled,
};
pub(super) use self::{by_offset::Open, facts::Facts, saved::SavedQueue};
use super::{due::Due, offset_set::OffsetSet};

/// The maximum number of settled offsets above the frontier that the store's file can hold.
const MAX_ACKED_SAVED: usize = 4096;
/// Once this many messages are set aside and tracked in full, further ones are parked if they were never delivered.
const MOST_IN_FULL: usize = 1000;
/// If more messages than this are set aside and cannot be parked, the partition gives out no new ones.
const MAX_ASIDE: usize = 10_000_000;

/// Limits on a partition's unsettled records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Caps {
    /// Most leases at one time.
    pub(super) max_in_flight: u32,
    /// Most offsets acked out of order, above the frontier.
    pub(super) max_acked_ahead: u32,
}

/// The lease expired, was settled, or never existed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LeaseGone;

/// What [`PartitionQueue::restore`] had to correct.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Recovery {
    /// True if the stored frontier was beyond the end of the log.
    pub(super) clamped: bool,
    /// The number of offsets that retention deleted before they were settled.
    pub(super) lost: u64,
}

#[derive(Debug, Clone, Copy)]
struct Lease {
    nonce: u64,
    /// `None` while the record is being read. The reader always releases such a lease. The timeout starts when the
    /// record is delivered.
    expires: Option<Duration>,
    /// How often the record was delivered, including this lease.
    deliveries: u32,
    /// How long the lease lasts when it is renewed.
    length: Duration,
    /// True if the repeat of a request got it too. If one answer is lost, the other may still have arrived.
    is_repeated: bool,
}

/// The queue state of one partition.
#[derive(Debug)]
pub(super) struct PartitionQueue {
    /// All offsets below this are settled or set aside.
    base: Offset,
    /// The first offset that was never given out. Offsets above it may already be settled: the position on disk said
    /// so, or they cannot be read.
    next: Offset,
    /// The offsets above `base` that are settled or set aside.
    passed: OffsetSet,
    /// Offsets in `passed` that do not count against `max_acked_ahead`: set aside, removed, or skipped as unreadable.
    /// Otherwise one large damaged frame would stop the queue.
    uncounted: OffsetSet,
    /// The acks above the frontier in the last [`position`](Self::position).
    acked_in_position: Vec<Offset>,
    leases: BTreeMap<Offset, Lease>,
    /// The leases that have an expiry time, earliest first.
    expiries: BTreeSet<(Duration, Offset)>,
    /// The records that [`pick`](Self::pick) has leased.
    picked: BTreeSet<Offset>,
    /// Records to deliver again, before any new one.
    returned: BTreeSet<Offset>,
    /// Records that were set aside and can be delivered now.
    recalled: BTreeSet<Offset>,
    unsettled: Unsettled,
    parked: Parked,
    /// See [`MOST_IN_FULL`].
    most_in_full: usize,
    /// True if there is a dead-letter topic.
    has_dead_letter: bool,
    /// How many times a message is delivered before it goes to the dead-letter topic; 0 for no limit.
    max_deliveries: u32,
    /// True once the queue has delivery counts, delivery times, key order or dead letters to store.
    has_details: bool,
    /// True if `uncounted` may have offsets that compaction has removed.
    has_gaps: bool,
    /// True if the details have changed since [`take_change`](Self::take_change).
    has_changed: bool,
}

impl PartitionQueue {
    fn from_start(base: Offset) -> Self {
        Self {
            base,
            next: base,
            passed: OffsetSet::default(),
            uncounted: OffsetSet::default(),
            acked_in_position: Vec::new(),
            leases: BTreeMap::new(),
            expiries: BTreeSet::new(),
            picked: BTreeSet::new(),
            returned: BTreeSet::new(),
            recalled: BTreeSet::new(),
            unsettled: Unsettled::default(),
            parked: Parked::default(),
            most_in_full: MOST_IN_FULL,
            has_dead_letter: false,
            max_deliveries: 0,
            has_details: false,
            has_gaps: false,
            has_changed: false,
        }
    }

    /// Returns the highest offset up to which everything is settled.
    pub(super) fn frontier(&self) -> Option<Offset> {
        self.first_unsettled().get().checked_sub(1).and_then(Offset::new)
    }

    pub(super) fn first_unsettled(&self) -> Offset {
        let first = self.unsettled.first().map_or(self.base, |first| first.min(self.base));
        if self.parked.is_empty() {
            return first;
        }
        self.parked.first(0).map_or(first, |parked| first.min(parking::at(parked)))
    }

    /// Returns the position to store. While messages are set aside, or too many are acked out of order, it gets no new
    /// acks above the frontier: the saved details include them. It keeps those that it has, because a crash can keep a new
    /// position and lose the details that were written with it.
    pub(super) fn position(&mut self) -> ConsumerPosition {
        let frontier = self.frontier();
        if self.unsettled.aside() > 0 || !self.parked.is_empty() || self.has_many_acks() {
            self.acked_in_position.retain(|&offset| Some(offset) > frontier);
        } else {
            self.acked_in_position.clear();
            self.acked_in_position.extend(self.passed.iter().take(MAX_ACKED_SAVED));
        }
        ConsumerPosition { frontier, acked: self.acked_in_position.clone() }
    }

    fn has_many_acks(&self) -> bool {
        self.passed.len() > MAX_ACKED_SAVED as u64
    }

    /// Makes the queue save its details after every change. Used for groups whose position is stored nowhere else.
    pub(super) fn always_save(&mut self) {
        self.has_details = true;
    }

    /// Returns true if the details have changed since the last call.
    pub(super) fn take_change(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    /// Returns the number of leases in force at `now`, including those whose record is still being read.
    pub(super) fn in_flight(&self, now: Duration) -> usize {
        let over = self.expiries.iter().take_while(|(at, _)| *at <= now).count();
        self.leases.len().saturating_sub(over)
    }

    /// Returns true if any record is leased.
    pub(super) fn has_leases(&self) -> bool {
        !self.expiries.is_empty()
    }

    /// Returns the number of offsets acked above the frontier.
    pub(super) fn acked_ahead(&self) -> u64 {
        self.passed.len().saturating_sub(self.uncounted.len())
    }

    /// Returns the message that holds everything else back, and how often it was delivered.
    pub(super) fn blocked_by(&self, max_acked_ahead: u32) -> Option<(Offset, u32)> {
        let deliveries = self.deliveries(self.base);
        let is_blocked = deliveries > 0 && self.acked_ahead() >= u64::from(max_acked_ahead);
        is_blocked.then_some((self.base, deliveries))
    }

    /// Returns true if the queue gives out no new messages, because too many wait that were delivered before.
    pub(super) fn is_crowded(&self) -> bool {
        self.unsettled.aside() > MAX_ASIDE
    }

    /// Returns when the next lease ends.
    pub(super) fn next_expiry(&self) -> Option<Duration> {
        self.expiries.first().map(|&(at, _)| at)
    }

    /// Moves the frontier up to `oldest` if retention has passed it, and ends the leases below. Returns the number of
    /// offsets that were deleted before they were settled.
    pub(super) fn jump_to(&mut self, oldest: Offset) -> u64 {
        if oldest <= self.first_unsettled() {
            return 0;
        }
        let kept = self.leases.split_off(&oldest);
        for (offset, lease) in std::mem::replace(&mut self.leases, kept) {
            self.forget_lease(offset, lease);
        }
        let mut lost = self.drop_parked(Offset::ZERO..oldest);
        while let Some(first) = self.unsettled.first().filter(|first| *first < oldest) {
            // Messages that are not set aside are counted below.
            lost += u64::from(self.unsettled.get(first).is_some_and(|message| message.is_aside));
            self.forget(first);
        }
        self.returned = self.returned.split_off(&oldest);
        self.recalled = self.recalled.split_off(&oldest);
        if oldest > self.base {
            let (passed, before) = (oldest.since(self.base), self.passed.len());
            self.passed.remove_below(oldest);
            self.uncounted.remove_below(oldest);
            lost += passed.saturating_sub(before.saturating_sub(self.passed.len()));
            self.base = oldest;
            self.advance();
        }
        lost
    }

    /// Leases the next available record below `end`. Returned records come before new ones, each in offset order. The
    /// lease has no expiry until [`begin`](Self::begin).
    pub(super) fn take(&mut self, now: Duration, end: Offset, caps: Caps, nonce: u64) -> Option<Offset> {
        self.expire(now);
        if self.leases.len() >= caps.max_in_flight as usize {
            return None;
        }
        let in_order = self.next_in_order(end, caps);
        let offset = [self.recalled.first().copied(), self.first_unread(Offset::ZERO), in_order]
            .into_iter()
            .flatten()
            .min()?;
        self.start_reading(offset, nonce, Duration::ZERO);
        Some(offset)
    }

    /// Leases the next available message at or after `from`. No limit applies, and the lease does not count as a
    /// delivery if the message is given back with [`undeliver`](Self::undeliver).
    pub(super) fn pick(
        &mut self,
        from: Offset,
        now: Duration,
        end: Offset,
        nonce: u64,
        length: Duration,
    ) -> Option<Offset> {
        self.expire(now);
        let returned = [&self.returned, &self.recalled].map(|offsets| offsets.range(from..).next().copied());
        let fresh = Some(self.passed.first_absent(self.next)).filter(|fresh| *fresh < end && *fresh >= from);
        let offset = returned.into_iter().chain([fresh, self.first_unread(from)]).flatten().min()?;
        self.start_reading(offset, nonce, length);
        self.begin(offset, nonce, now.saturating_add(length)).ok()?;
        self.picked.insert(offset);
        Some(offset)
    }

    /// Returns true while a lease of [`pick`](Self::pick) is in force.
    pub(super) fn has_picked(&self) -> bool {
        !self.picked.is_empty()
    }

    /// Leases an available message. The lease has no expiry yet.
    fn start_reading(&mut self, offset: Offset, nonce: u64, length: Duration) {
        if self.parked.unread.remove(offset.get()) {
            self.unsettled.change(offset, |message| message.is_aside = true);
        } else if !self.recalled.remove(&offset) && !self.returned.remove(&offset) {
            self.next = offset.saturating_add(1);
        }
        let deliveries = self.deliveries(offset).saturating_add(1);
        self.leases.insert(offset, Lease { nonce, expires: None, deliveries, length, is_repeated: false });
    }

    fn next_in_order(&self, end: Offset, caps: Caps) -> Option<Offset> {
        let (returned, fresh) = (self.returned.first().copied(), self.passed.first_absent(self.next));
        let offset = returned.unwrap_or(fresh);
        let has_room = self.acked_ahead() < u64::from(caps.max_acked_ahead) || offset == self.base;
        let has_room = has_room && (returned.is_some() || !self.is_crowded());
        (offset < end && has_room).then_some(offset)
    }

    /// Returns how many times a message was delivered, not counting a current lease.
    fn deliveries(&self, offset: Offset) -> u32 {
        if self.unsettled.is_empty() {
            return 0;
        }
        self.unsettled.get(offset).map_or(0, |message| message.deliveries)
    }

    /// Starts the timeout of a lease. Returns how many times the record was delivered, including this time.
    pub(super) fn deliver(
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
        Ok(deliveries)
    }

    /// Renews a lease for its full length.
    pub(super) fn renew(&mut self, offset: Offset, nonce: u64, now: Duration) -> Result<(), LeaseGone> {
        let length = self.leases.get(&offset).ok_or(LeaseGone)?.length;
        self.extend(offset, nonce, now, now.saturating_add(length))
    }

    /// Called when the record is delivered: the lease now lasts until `expires`.
    fn begin(&mut self, offset: Offset, nonce: u64, expires: Duration) -> Result<&mut Lease, LeaseGone> {
        let lease = self.leases.get_mut(&offset).filter(|lease| lease.nonce == nonce).ok_or(LeaseGone)?;
        if let Some(before) = lease.expires.replace(expires) {
            self.expiries.remove(&(before, offset));
        }
        self.expiries.insert((expires, offset));
        Ok(lease)
    }

    /// Settles a leased record.
    pub(super) fn ack(&mut self, offset: Offset, nonce: u64, now: Duration) -> Result<(), LeaseGone> {
        self.end_lease(offset, nonce, now)?;
        self.settle(offset);
        Ok(())
    }

    /// Moves the end of a lease to `expires`.
    fn extend(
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
    pub(super) fn undeliver(&mut self, offset: Offset, nonce: u64, now: Duration) -> Result<(), LeaseGone> {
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
        self.has_changed |= self.unsettled.get(offset).is_some();
        Ok(())
    }

    /// Gives a delivered record back, to be delivered again: at once, or at `not_before`.
    pub(super) fn release(
        &mut self,
        offset: Offset,
        nonce: u64,
        now: Duration,
        not_before: Option<Due>,
    ) -> Result<(), LeaseGone> {
        let lease = self.end_lease(offset, nonce, now)?;
        self.put_back(offset, lease.deliveries, RETURNED, not_before);
        Ok(())
    }

    /// Settles every offset of an unreadable range, except leased ones: their holders find the damage themselves.
    /// Returns the number of skipped offsets.
    pub(super) fn skip(&mut self, range: Range<Offset>, now: Duration) -> u64 {
        self.expire(now);
        if range.is_empty() {
            return 0;
        }
        let aside = self.drop_parked(range.clone()) + self.skip_known(range.clone());
        let range = range.start.max(self.base)..range.end;
        if range.is_empty() {
            return aside;
        }
        let before = self.passed.len();
        let held: Vec<Offset> = self.leases.range(range.clone()).map(|(&offset, _)| offset).collect();
        let mut from = range.start;
        for bound in held.into_iter().chain([range.end]) {
            self.skip_unheld(from..bound);
            from = bound.saturating_add(1);
        }
        let skipped = self.passed.len().saturating_sub(before).saturating_add(aside);
        self.advance();
        skipped
    }

    /// Like [`skip`](Self::skip), for offsets that compaction has removed.
    pub(super) fn skip_removed(&mut self, range: Range<Offset>, now: Duration) {
        self.skip(range, now);
        // In the position alone, they would count as acked out of order after a restart.
        self.has_gaps = self.uncounted.len() > 0;
        self.has_details |= self.has_gaps;
        self.has_changed |= self.has_details;
    }

    /// Marks the unsettled offsets of a range as settled and skipped. Acked offsets stay acked.
    fn skip_unheld(&mut self, range: Range<Offset>) {
        let mut from = range.start;
        while from < range.end {
            let start = self.passed.first_absent(from);
            let end = self.passed.first_present(start).unwrap_or(range.end).min(range.end);
            if start >= end {
                break;
            }
            self.uncounted.insert(start..end);
            self.passed.insert(start..end);
            from = end;
        }
        let above = self.returned.split_off(&range.start);
        self.returned.extend(above.into_iter().filter(|offset| *offset >= range.end));
    }

    /// Returns the records of all expired leases to the queue.
    pub(super) fn expire(&mut self, now: Duration) {
        while let Some(&(at, offset)) = self.expiries.first().filter(|(at, _)| *at <= now) {
            self.expiries.remove(&(at, offset));
            self.picked.remove(&offset);
            if let Some(lease) = self.leases.remove(&offset) {
                self.put_back(offset, lease.deliveries, EXPIRED, None);
            }
        }
    }

    /// Ends a lease if it is still valid. Every operation goes through this check, which also expires old leases.
    fn end_lease(&mut self, offset: Offset, nonce: u64, now: Duration) -> Result<Lease, LeaseGone> {
        self.expire(now);
        self.end_reading(offset, nonce)
    }

    /// Ends a lease whose record was not delivered yet, so that it cannot have expired.
    fn end_reading(&mut self, offset: Offset, nonce: u64) -> Result<Lease, LeaseGone> {
        let lease = match self.leases.entry(offset) {
            Entry::Occupied(entry) if entry.get().nonce == nonce => entry.remove(),
            _ => return Err(LeaseGone),
        };
        self.forget_lease(offset, lease);
        Ok(lease)
    }

    fn forget_lease(&mut self, offset: Offset, lease: Lease) {
        self.picked.remove(&offset);
        if let Some(at) = lease.expires {
            self.expiries.remove(&(at, offset));
        }
    }

    fn settle(&mut self, offset: Offset) {
        if !self.unsettled.is_empty() {
            self.recalled.remove(&offset);
            self.forget(offset);
        }
        if offset == self.base {
            self.base = offset.saturating_add(1);
            self.advance();
        } else if offset > self.base {
            self.passed.insert(offset..offset.saturating_add(1));
        }
        self.has_details |= self.has_many_acks();
        self.has_changed |= self.has_details;
    }

    /// Forgets a settled record. The next record with the same key can now be delivered.
    fn forget(&mut self, offset: Offset) {
        if let Some(key) = self.unsettled.remove(offset) {
            self.free_key(key, offset);
        }
    }

    /// Moves the frontier over the settled offsets directly above it.
    fn advance(&mut self) {
        let base = self.passed.first_absent(self.base);
        self.passed.remove_below(base);
        self.uncounted.remove_below(base);
        self.base = base;
        self.next = self.next.max(base);
    }
}

#[cfg(test)]
mod tests;
