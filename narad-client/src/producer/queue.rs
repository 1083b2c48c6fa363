//! The batches of a producer that wait for a lane. Does no I/O.
//!
//! All messages of a key wait for the same lane, and a lane sends one batch at a time. So a repeat cannot change their
//! order. Messages without a key wait together, for any lane.

use std::{
    collections::{BTreeMap, VecDeque},
    hash::{DefaultHasher, Hasher},
};

use super::{
    batch::{Batch, Sealed},
    lane::Lane,
    new_message::Prepared,
    sent::{Outcome, Sent},
};
use crate::Error;

/// The most requests that a producer has in flight.
const LANES: usize = 8;
const DEFAULT_BUFFER_BYTES: usize = 8 << 20;

#[derive(Debug)]
pub(super) struct Queue {
    /// The batches for each lane.
    keyed: [VecDeque<Batch>; LANES],
    unkeyed: VecDeque<Batch>,
    /// The lanes that have nothing to send.
    idle: [Option<Lane>; LANES],
    /// The batches that wait or are in flight, by their numbers.
    unfinished: BTreeMap<u64, Outcome>,
    next_number: u64,
    /// The size of the unfinished batches.
    bytes: usize,
    /// The size at which the queue is full.
    pub(super) buffer_bytes: usize,
    pub(super) is_closed: bool,
    /// The first failure that no flush has reported.
    pub(super) failure: Option<Error>,
}

/// Returns the lane that keeps the order of `message`, or `None` if any lane can send it.
pub(super) fn lane_of(message: &Prepared<'_>) -> Option<usize> {
    let hash = match (message.message.partition, message.message.key) {
        (Some(partition), _) => u64::from(partition),
        (None, []) => return None,
        (None, key) => {
            let mut hasher = DefaultHasher::new();
            hasher.write(key);
            hasher.finish()
        }
    };
    usize::try_from(hash % LANES as u64).ok()
}

impl Queue {
    pub(super) fn new() -> Self {
        Self {
            keyed: Default::default(),
            unkeyed: VecDeque::new(),
            idle: std::array::from_fn(|index| Some(Lane::new(index))),
            unfinished: BTreeMap::new(),
            next_number: 0,
            bytes: 0,
            buffer_bytes: DEFAULT_BUFFER_BYTES,
            is_closed: false,
            failure: None,
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= self.buffer_bytes
    }

    /// Adds a message for `lane`. Also returns the idle lane that the caller must start for it.
    pub(super) fn push(&mut self, lane: Option<usize>, message: &Prepared<'_>) -> (Sent, Option<Lane>) {
        let batches = lane.and_then(|lane| self.keyed.get_mut(lane)).unwrap_or(&mut self.unkeyed);
        if let Some(batch) = batches.back_mut().filter(|batch| !batch.is_full()) {
            let before = batch.bytes();
            let sent = batch.push(message);
            self.bytes += batch.bytes() - before;
            return (sent, None);
        }
        // Behind a full batch, the next one is likely to fill up too.
        let capacity = batches.back().map_or(0, |full| full.bytes() + full.bytes() / 8);
        let mut batch = Batch::new(self.next_number, capacity);
        self.next_number += 1;
        let sent = batch.push(message);
        self.bytes += batch.bytes();
        self.unfinished.insert(batch.number, batch.outcome.clone());
        batches.push_back(batch);
        let idle = match lane {
            Some(lane) => self.idle.get_mut(lane).and_then(Option::take),
            None => self.idle.iter_mut().find_map(Option::take),
        };
        (sent, idle)
    }

    /// Returns the oldest batch that `lane` can send. Without one, keeps the lane as idle.
    pub(super) fn next_for(&mut self, lane: Lane) -> Option<(Lane, Sealed)> {
        let own = self.keyed.get_mut(lane.index);
        let waiting = own.into_iter().chain([&mut self.unkeyed]).filter(|batches| !batches.is_empty());
        let oldest = waiting.min_by_key(|batches| batches.front().map(|batch| batch.number));
        if let Some(batch) = oldest.and_then(VecDeque::pop_front) {
            return Some((lane, batch.seal()));
        }
        let place = self.idle.get_mut(lane.index)?;
        *place = Some(lane);
        None
    }

    /// Notes that each message of `batch` has its outcome.
    pub(super) fn finish(&mut self, batch: &Sealed, failure: Option<&Error>) {
        self.unfinished.remove(&batch.number);
        self.bytes -= batch.bytes();
        if self.failure.is_none() {
            self.failure = failure.cloned();
        }
    }

    pub(super) fn unfinished(&self) -> Vec<Outcome> {
        self.unfinished.values().cloned().collect()
    }
}
