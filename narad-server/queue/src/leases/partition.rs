//! The queue of one partition as a pure state machine: what is settled, what is leased, what comes next.
//!
//! It reads no record, clock or random number. Callers pass in times and nonces, and carry out its decisions. Every
//! offset from the frontier to the next new one is in exactly one state: settled, leased, returned, or waiting.
//!
//! Messages are delivered in offset order. One that has to wait is set aside, so that it does not block later ones.
//! Any number of messages can be settled behind one that is not. They take no memory.

mod aside;
mod bits;
mod by_offset;
mod changes;
mod facts;
mod handed_over;
mod leasing;
mod parked;
mod parking;
mod saved;
mod seek;
mod skips;
mod turns;
mod unsettled;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use narad_core::{format::Offset, internal::ConsumerPosition};

pub(super) use self::{by_offset::Open, changes::decode, facts::Facts, saved::SavedQueue};
use self::{parked::Parked, turns::Turns, unsettled::Unsettled};
use super::offset_set::OffsetSet;

/// The most settled offsets above the frontier in a position. Beyond that, the details have them as runs.
const MAX_ACKED_SAVED: usize = 2048;
/// Once this many messages are set aside and tracked in full, further ones are parked if they were never delivered.
const MOST_IN_FULL: usize = 1000;
/// If more messages than this are set aside and cannot be parked, the partition gives out no new ones.
const MAX_ASIDE: usize = 10_000_000;
/// If more messages than this are parked, the partition gives out no new ones. A broker accepts half as many delayed ones.
const MOST_PARKED: usize = 20_000_000;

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
#[derive(Debug, Default)]
pub(super) struct PartitionQueue {
    /// All offsets below this are settled or set aside.
    base: Offset,
    /// The first offset that was never given out. Offsets above it may already be settled: the position on disk said
    /// so, or they cannot be read.
    next: Offset,
    /// The offsets above `base` that are settled or set aside.
    passed: OffsetSet,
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
    turns: Turns,
    /// See [`MOST_IN_FULL`].
    most_in_full: usize,
    /// See [`MOST_PARKED`].
    most_parked: usize,
    /// True if there is a dead-letter topic.
    has_dead_letter: bool,
    /// How many times a message is delivered before it goes to the dead-letter topic; 0 for no limit.
    max_deliveries: u32,
    /// True once the queue has delivery counts, delivery times, key order or dead letters to store.
    has_details: bool,
    /// True if the details have changed since [`take_change`](Self::take_change).
    has_changed: bool,
}

impl PartitionQueue {
    fn from_start(base: Offset) -> Self {
        Self { base, next: base, most_in_full: MOST_IN_FULL, most_parked: MOST_PARKED, ..Self::default() }
    }

    /// Returns the highest offset up to which everything is settled.
    pub(super) fn frontier(&self) -> Option<Offset> {
        self.first_unsettled().previous()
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
            let behind = self.acked_in_position.partition_point(|&offset| Some(offset) <= frontier);
            self.acked_in_position.drain(..behind);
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

    /// Returns the number of offsets settled above the frontier.
    pub(super) fn acked_ahead(&self) -> u64 {
        let passed = self.base.since(self.first_unsettled()).saturating_add(self.passed.len());
        passed.saturating_sub((self.unsettled.aside() + self.parked.len()) as u64)
    }

    /// Returns the first unsettled message and how often it was delivered, if it has failed repeatedly while
    /// `acked_ahead` later ones were settled. Not if it waits for a retry or for the dead-letter topic.
    pub(super) fn blocked_by(&self, acked_ahead: u32) -> Option<(Offset, u32)> {
        let first = self.first_unsettled();
        let message = self.unsettled.get(first).filter(|message| !by_offset::is_held_back(message))?;
        let is_blocked = message.deliveries > 1 && self.acked_ahead() >= u64::from(acked_ahead);
        is_blocked.then_some((first, message.deliveries))
    }

    /// Returns true if the queue gives out no new messages, because too many wait. That bounds its memory.
    pub(super) fn is_crowded(&self) -> bool {
        self.unsettled.aside() > MAX_ASIDE || self.parked.len() > self.most_parked
    }

    /// Returns when the next lease ends.
    pub(super) fn next_expiry(&self) -> Option<Duration> {
        self.expiries.first().map(|&(at, _)| at)
    }

    fn settle(&mut self, offset: Offset) {
        self.unsettled.touch(offset);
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
        self.base = base;
        self.next = self.next.max(base);
    }
}

#[cfg(test)]
mod tests;
