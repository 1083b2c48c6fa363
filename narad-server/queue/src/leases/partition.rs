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
mod leasing;
mod parked;
mod parking;
mod saved;
mod seek;
mod skips;
mod unsettled;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use narad_core::{format::Offset, store::ConsumerPosition};

pub(super) use self::{by_offset::Open, facts::Facts, saved::SavedQueue};
use self::{parked::Parked, unsettled::Unsettled};
use super::offset_set::OffsetSet;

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
