//! The queue of one partition inside the dispatcher, in produce log order.
//!
//! Records wait with their content while there is room. Beyond that, only their offsets wait, and the records are read
//! from the produce log again. So a failing partition does not fill the memory that others need. Offsets wait in two
//! lines, so that messages that may go to another partition are found without a search.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;
use narad_core::format::{Headers, Offset, Record, RecordParts};
use tokio::time::Instant;

use crate::{ProduceLogOptions, log::destination::Address};

/// The estimated memory of a record besides its key, payload and headers, in bytes.
const RECORD_OVERHEAD: usize = 144;

/// Messages of at least this size are copied out of the frame they were read with.
const LARGE: usize = 64 << 10;

/// A message that waits for its partition.
#[derive(Debug, Clone)]
pub(crate) struct Pending {
    /// The message's offset in the produce log.
    pub(crate) offset: Offset,
    /// True if the producer chose the partition.
    pub(crate) pinned: bool,
    /// True if `payload` is encrypted and contains all of the message.
    pub(crate) encrypted: bool,
    pub(crate) key: Bytes,
    pub(crate) payload: Bytes,
    headers: Headers,
    created_at_ms: Option<i64>,
    null_key: bool,
    null_payload: bool,
}

impl Pending {
    /// Creates a pending message from a produce log record with this address. A large message is copied, or it would
    /// keep its whole frame in memory. The frame may be many times as large, and is read again for each part of it.
    pub(crate) fn new(address: Address, record: Record) -> Self {
        let Address { pinned, encrypted, key, null_key, .. } = address;
        let mut pending = Self {
            offset: record.offset,
            pinned,
            encrypted,
            key,
            payload: record.payload,
            headers: record.headers,
            created_at_ms: record.created_at_ms,
            null_key,
            null_payload: record.null_payload,
        };
        if pending.payload.len() + pending.headers.size() >= LARGE {
            pending.key = Bytes::copy_from_slice(&pending.key);
            pending.payload = Bytes::copy_from_slice(&pending.payload);
            pending.headers = pending.headers.copied();
        }
        pending
    }

    /// Replaces the encrypted message by the decoded one.
    pub(crate) fn set_message(&mut self, clear: Record) {
        (self.key, self.payload, self.headers) = (clear.key, clear.payload, clear.headers);
        self.created_at_ms = clear.created_at_ms;
        (self.null_key, self.null_payload) = (clear.null_key, clear.null_payload);
    }

    /// Returns the parts of the message's record.
    pub(crate) fn parts(&self) -> RecordParts<'_> {
        RecordParts {
            key: (!self.null_key).then_some(&*self.key),
            payload: (!self.null_payload).then_some(&*self.payload),
            created_at_ms: self.created_at_ms,
            headers: self.headers.view(),
        }
    }

    /// Returns the bytes that count towards the memory limits.
    pub(crate) fn cost(&self) -> usize {
        self.parts().size() + RECORD_OVERHEAD
    }
}

/// The records of one commit.
#[derive(Debug)]
pub(crate) enum Work {
    /// Records that are in memory.
    Loaded(Vec<Pending>),
    /// Records to read from the produce log again.
    Reread(Vec<Offset>),
}

/// Offsets without content, each line in ascending order.
#[derive(Debug, Default)]
struct Offsets {
    /// Messages that may go to another partition.
    free: VecDeque<Offset>,
    /// Messages whose producer chose this partition.
    pinned: VecDeque<Offset>,
}

impl Offsets {
    fn is_empty(&self) -> bool {
        self.free.is_empty() && self.pinned.is_empty()
    }

    fn len(&self) -> usize {
        self.free.len() + self.pinned.len()
    }

    fn push(&mut self, Place { offset, pinned }: Place) {
        if pinned { self.pinned.push_back(offset) } else { self.free.push_back(offset) }
    }

    fn pop(&mut self) -> Option<Place> {
        let pinned = match (self.free.front(), self.pinned.front()) {
            (Some(free), Some(pinned)) => pinned < free,
            (free, _) => free.is_none(),
        };
        let offset = if pinned { self.pinned.pop_front() } else { self.free.pop_front() }?;
        Some(Place { offset, pinned })
    }

    fn append(&mut self, mut later: Self) {
        self.free.append(&mut later.free);
        self.pinned.append(&mut later.pinned);
    }
}

/// A record without its content.
#[derive(Debug, Clone, Copy)]
struct Place {
    offset: Offset,
    pinned: bool,
}

impl From<&Pending> for Place {
    fn from(record: &Pending) -> Self {
        Self { offset: record.offset, pinned: record.pinned }
    }
}

/// The records that wait for one partition. All of `loaded` come before all of `offsets`.
#[derive(Debug, Default)]
pub(crate) struct Lane {
    loaded: VecDeque<Pending>,
    /// The memory cost of `loaded`.
    loaded_cost: usize,
    offsets: Offsets,
    /// When the oldest waiting record arrived, for the linger.
    waiting_since: Option<Instant>,
    /// The records of the running commit; empty if none runs.
    in_flight: Vec<Place>,
    /// After a failed read of the produce log: when to try again.
    read_at: Option<Instant>,
    /// True if the first message cannot be decoded because its codec lacks something.
    locked: bool,
}

impl Lane {
    /// Appends a record. It keeps its content only if `keep` is true and all records before it have theirs.
    pub(crate) fn push(&mut self, record: Pending, keep: bool, now: Instant) {
        self.waiting_since.get_or_insert(now);
        if keep && self.offsets.is_empty() {
            self.loaded_cost += record.cost();
            self.loaded.push_back(record);
        } else {
            self.offsets.push((&record).into());
        }
    }

    /// Returns the records and bytes in memory, without those of the running commit.
    pub(crate) fn held(&self) -> (usize, usize) {
        (self.loaded.len(), self.loaded_cost)
    }

    /// Returns true if no record waits and no commit runs.
    pub(crate) fn is_idle(&self) -> bool {
        !self.is_waiting() && !self.is_busy()
    }

    /// Returns true if records wait.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.loaded.is_empty() || !self.offsets.is_empty()
    }

    /// Returns true if a commit runs.
    pub(crate) fn is_busy(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Returns true if a waiting message may be rerouted while this partition fails. Returns false if the first message
    /// cannot be decoded, because rerouting would not help.
    pub(crate) fn may_go_elsewhere(&self) -> bool {
        !self.locked && !self.offsets.free.is_empty()
    }

    /// Sets whether the first message cannot be decoded because its codec lacks something.
    pub(crate) fn set_locked(&mut self, locked: bool) {
        self.locked = locked;
    }

    /// Returns when to read from the produce log again, if the last read failed.
    pub(crate) fn read_at(&self) -> Option<Instant> {
        self.read_at
    }

    /// Sets when to read from the produce log again; `None` if the last read worked.
    pub(crate) fn set_read_at(&mut self, at: Option<Instant>) {
        self.read_at = at;
    }

    /// Returns the earliest start time for a lane whose partition works; `None` if it can start now. Small batches
    /// linger while `is_busy` is true.
    pub(crate) fn not_before(
        &self,
        is_busy: bool,
        options: &ProduceLogOptions,
        now: Instant,
    ) -> Option<Instant> {
        let small = self.offsets.is_empty()
            && self.loaded.len() < options.batch_records
            && self.loaded_cost < options.batch_bytes;
        let lingers = is_busy && small && options.linger > Duration::ZERO;
        self.waiting_since.filter(|_| lingers)?.checked_add(options.linger).filter(|&at| at > now)
    }

    /// Takes out the next batch, for a commit to the lane's own partition.
    pub(crate) fn start(&mut self, options: &ProduceLogOptions, now: Instant) -> Work {
        if self.loaded.is_empty() {
            let count = self.offsets.len().min(options.batch_records.max(1));
            let places = std::iter::from_fn(|| self.offsets.pop()).take(count).collect();
            return self.reread(places, now);
        }
        let (mut records, mut bytes) = (Vec::new(), 0usize);
        while let Some(record) = self.loaded.pop_front() {
            let cost = record.cost();
            let full = bytes.saturating_add(cost) > options.batch_bytes;
            if !records.is_empty() && (full || records.len() >= options.batch_records) {
                self.loaded.push_front(record);
                break;
            }
            bytes += cost;
            self.loaded_cost -= cost;
            records.push(record);
        }
        self.in_flight = records.iter().map(Place::from).collect();
        self.waiting_since = self.is_waiting().then_some(now);
        Work::Loaded(records)
    }

    /// Takes out the next batch, for a commit to another partition.
    pub(crate) fn start_elsewhere(&mut self, options: &ProduceLogOptions, now: Instant) -> Work {
        let count = self.offsets.free.len().min(options.batch_records.max(1));
        let places = self.offsets.free.drain(..count).map(|offset| Place { offset, pinned: false }).collect();
        self.reread(places, now)
    }

    fn reread(&mut self, places: Vec<Place>, now: Instant) -> Work {
        self.in_flight = places;
        self.waiting_since = self.is_waiting().then_some(now);
        Work::Reread(self.in_flight())
    }

    /// Called when the running commit has ended. `back` lists the records still to be done, in ascending order. If
    /// there are any, or if the partition `fails`, the lane drops all content from memory and keeps the offsets.
    pub(crate) fn end(&mut self, back: &[Offset], fails: bool, now: Instant) {
        debug_assert!(back.is_sorted(), "what comes back is ascending");
        let in_flight = std::mem::take(&mut self.in_flight);
        if fails || !back.is_empty() {
            let later = std::mem::take(&mut self.offsets);
            for place in in_flight.into_iter().filter(|place| back.binary_search(&place.offset).is_ok()) {
                self.offsets.push(place);
            }
            self.let_go();
            self.offsets.append(later);
        }
        self.waiting_since = self.is_waiting().then_some(now);
    }

    /// Puts back an earlier record in its place. The lane drops all content from memory and keeps the offsets.
    pub(crate) fn put_back(&mut self, record: &Pending, now: Instant) {
        self.waiting_since.get_or_insert(now);
        let later = std::mem::take(&mut self.offsets);
        self.let_go();
        self.offsets.append(later);
        let line = if record.pinned { &mut self.offsets.pinned } else { &mut self.offsets.free };
        line.insert(line.partition_point(|&offset| offset < record.offset), record.offset);
    }

    /// Replaces the loaded records by their offsets, behind the offsets already there.
    fn let_go(&mut self) {
        for record in std::mem::take(&mut self.loaded) {
            self.offsets.push((&record).into());
        }
        self.loaded_cost = 0;
    }

    /// Returns the offsets of the running commit's records.
    pub(crate) fn in_flight(&self) -> Vec<Offset> {
        self.in_flight.iter().map(|place| place.offset).collect()
    }

    /// Empties the lane because its partition no longer exists. Returns the offsets that waited.
    pub(crate) fn discard(&mut self) -> Vec<Offset> {
        let later = std::mem::take(&mut self.offsets);
        self.let_go();
        self.offsets.append(later);
        self.waiting_since = None;
        std::iter::from_fn(|| self.offsets.pop().map(|place| place.offset)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(offset: u32) -> Pending {
        let address = Address {
            route: Bytes::new(),
            pinned: false,
            encrypted: false,
            key: Bytes::new(),
            null_key: false,
        };
        Pending::new(address, Record::new(offset.into(), 0, "", "x"))
    }

    fn offsets(work: &Work) -> Vec<u64> {
        match work {
            Work::Loaded(records) => records.iter().map(|record| record.offset.get()).collect(),
            Work::Reread(offsets) => offsets.iter().map(|offset| offset.get()).collect(),
        }
    }

    #[test]
    fn a_large_payload_keeps_nothing_of_what_it_was_read_with() {
        let frame = Bytes::from(vec![7; 4 * LARGE]);
        let view_of = |len: usize| {
            let (route, key) = (Bytes::new(), frame.slice(..9));
            let address = Address { route, pinned: false, encrypted: false, key, null_key: false };
            let pending = Pending::new(address, Record::new(Offset::ZERO, 0, "", frame.slice(..len)));
            assert_eq!((&pending.key[..], &pending.payload[..]), (&frame[..9], &frame[..len]));
            let within = frame.as_ptr_range();
            [pending.key, pending.payload].map(|part| within.contains(&part.as_ptr()))
        };
        assert_eq!(view_of(LARGE - 1), [true, true]);
        assert_eq!(view_of(LARGE), [false, false]);
    }

    #[test]
    fn a_failed_batch_comes_again_first_and_whole_and_content_is_let_go() {
        let (options, now) = (ProduceLogOptions { batch_records: 2, ..Default::default() }, Instant::now());
        let mut lane = Lane::default();
        (0..5).for_each(|n| lane.push(record(n), true, now));
        let work = lane.start(&options, now);
        assert!(matches!(work, Work::Loaded(_)) && lane.is_busy());
        assert_eq!(offsets(&work), [0, 1]);
        lane.push(record(5), true, now);
        lane.end(&lane.in_flight(), true, now);
        assert_eq!(lane.held(), (0, 0));
        lane.push(record(6), true, now);
        let mut seen = Vec::new();
        while lane.is_waiting() {
            let work = lane.start(&options, now);
            assert!(matches!(work, Work::Reread(_)));
            seen.extend(offsets(&work));
            lane.end(&[], false, now);
        }
        assert_eq!(seen, [0, 1, 2, 3, 4, 5, 6]);
        assert!(lane.is_idle());
    }

    #[test]
    fn a_batch_is_bounded_by_bytes_and_always_holds_a_record() {
        let (options, now) = (ProduceLogOptions { batch_bytes: 10, ..Default::default() }, Instant::now());
        let mut lane = Lane::default();
        (0..2).for_each(|n| lane.push(record(n), true, now));
        assert_eq!(offsets(&lane.start(&options, now)), [0]);
        assert_eq!(lane.held().0, 1);
    }

    #[test]
    fn what_is_pinned_stays_in_its_place_while_the_rest_goes_elsewhere() {
        let (options, now) = (ProduceLogOptions { batch_records: 2, ..Default::default() }, Instant::now());
        let mut lane = Lane::default();
        (0..6).for_each(|n| lane.push(Pending { pinned: n % 3 == 0, ..record(n) }, false, now));
        let first = lane.start(&options, now);
        assert_eq!(offsets(&first), [0, 1], "its own partition gets them in order");
        lane.end(&lane.in_flight(), true, now);
        let elsewhere = lane.start_elsewhere(&options, now);
        assert_eq!(offsets(&elsewhere), [1, 2]);
        lane.end(&[2u32.into()], true, now);
        assert!(lane.may_go_elsewhere());
        lane.push(Pending { pinned: true, ..record(6) }, true, now);
        lane.push(record(7), true, now);
        let mut rest = Vec::new();
        while lane.is_waiting() {
            rest.extend(offsets(&lane.start(&options, now)));
            lane.end(&[], false, now);
        }
        assert_eq!(rest, [0, 2, 3, 4, 5, 6, 7]);
    }

    #[test]
    fn a_small_batch_lingers_only_while_the_dispatcher_is_busy() {
        let (options, now) = (ProduceLogOptions { batch_records: 3, ..Default::default() }, Instant::now());
        let mut lane = Lane::default();
        lane.push(record(0), true, now);
        assert_eq!(lane.not_before(false, &options, now), None);
        assert_eq!(lane.not_before(true, &options, now), Some(now + options.linger));
        assert_eq!(lane.not_before(true, &options, now + options.linger), None);
        (1..3).for_each(|n| lane.push(record(n), true, now));
        assert_eq!(lane.not_before(true, &options, now), None, "a full batch does not wait");
    }

    #[test]
    fn once_content_is_missing_what_follows_waits_as_offsets_too() {
        let now = Instant::now();
        let mut lane = Lane::default();
        lane.push(record(0), true, now);
        lane.push(record(1), false, now);
        lane.push(record(2), true, now);
        assert_eq!(lane.held().0, 1);
        assert_eq!(lane.discard(), [0u32, 1, 2].map(Offset::from));
        assert!(lane.is_idle());
    }
}
