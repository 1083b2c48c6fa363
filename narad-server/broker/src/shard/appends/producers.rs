//! The producers of one partition: decides if a batch is new, a repeat or out of order.
//!
//! It does no I/O and reads no clock. It must learn only of batches that are committed, so that a failed commit changes
//! nothing.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};

use narad_core::format::Offset;
use serde::{Deserialize, Serialize};

use super::mark::{Mark, after};

/// How many batches of a producer are remembered. Kafka's clients have at most five in flight.
const KEPT_BATCHES: usize = 5;
const MAX_PRODUCERS: usize = 10_000;
/// How long a producer is remembered after its last batch, in milliseconds.
pub(super) const KEPT_MS: i64 = 24 * 3600 * 1000;

/// A batch that asks to be stored.
#[derive(Debug, Clone, Copy)]
pub(super) struct Request {
    /// `None` if the batch has no sequence.
    pub(super) mark: Option<Mark>,
    /// False if the batch is refused for another reason, unless it is a repeat.
    pub(super) is_admitted: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The sequence is no obstacle.
    New,
    /// The batch is stored already, from this offset on.
    Repeat(Offset),
    /// The batch does not begin at `expected`, which is `None` if the producer's last batch may be forgotten.
    OutOfOrder { expected: Option<u32> },
    /// The producer has used this higher epoch.
    OldEpoch(u16),
}

#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct Producers {
    by_id: HashMap<u64, Producer>,
    /// The ids by the offset of their last batch.
    by_age: BTreeMap<Offset, u64>,
}

/// A producer. The summary stores it as it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Producer {
    id: u64,
    epoch: u16,
    /// When its last batch was committed, in Unix milliseconds.
    last_ms: i64,
    /// True if later batches may have been deleted before they were noted.
    may_be_ahead: bool,
    /// Oldest first, and never empty.
    batches: Vec<Stored>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Stored {
    first: u32,
    count: u32,
    offset: Offset,
}

impl Producers {
    /// Returns the verdicts for the first `requests`, at least one. The new batches among them can share a commit.
    ///
    /// No verdict but `New` depends on that commit: the list ends before a request whose verdict would.
    pub(super) fn plan(&self, requests: &[Request]) -> Vec<Verdict> {
        let mut planned: HashMap<u64, Mark> = HashMap::new();
        let mut verdicts = Vec::with_capacity(requests.len());
        for request in requests {
            let Some(mark) = request.mark else {
                verdicts.push(Verdict::New);
                continue;
            };
            let sequence = mark.sequence;
            let verdict = match planned.get(&sequence.producer) {
                None => self.judge(mark),
                Some(last) if (last.sequence.epoch, last.next()) == (sequence.epoch, sequence.first) => {
                    Verdict::New
                }
                Some(_) => break,
            };
            if verdict == Verdict::New && request.is_admitted {
                planned.insert(sequence.producer, mark);
            }
            verdicts.push(verdict);
        }
        verdicts
    }

    fn judge(&self, Mark { sequence, count }: Mark) -> Verdict {
        let Some(known) = self.by_id.get(&sequence.producer) else {
            let may_begin = sequence.first == 0 || sequence.is_oldest;
            return if may_begin { Verdict::New } else { Verdict::OutOfOrder { expected: None } };
        };
        if sequence.epoch < known.epoch {
            return Verdict::OldEpoch(known.epoch);
        }
        let batches = if sequence.epoch == known.epoch { &*known.batches } else { &[] };
        if let Some(stored) = batches.iter().find(|one| (one.first, one.count) == (sequence.first, count)) {
            return Verdict::Repeat(stored.offset);
        }
        let expected = batches.last().map_or(0, |last| after(last.first, last.count));
        let may_skip = known.may_be_ahead && sequence.is_after(expected);
        if sequence.first == expected || (may_skip && sequence.is_oldest) {
            Verdict::New
        } else {
            Verdict::OutOfOrder { expected: (!may_skip).then_some(expected) }
        }
    }

    /// Notes a batch that was committed at `offset`, behind all that were noted before.
    pub(super) fn note(&mut self, Mark { sequence, count }: Mark, offset: Offset, at_ms: i64) {
        let before = self.remove(sequence.producer).filter(|before| before.epoch == sequence.epoch);
        let mut batches = before.map(|before| before.batches).unwrap_or_default();
        if batches.len() >= KEPT_BATCHES {
            batches.remove(0);
        }
        batches.reserve_exact(1);
        batches.push(Stored { first: sequence.first, count, offset });
        self.insert(Producer {
            id: sequence.producer,
            epoch: sequence.epoch,
            last_ms: at_ms,
            may_be_ahead: false,
            batches,
        });
        if self.by_id.len() > MAX_PRODUCERS
            && let Some((_, &oldest)) = self.by_age.first_key_value()
        {
            self.remove(oldest);
        }
    }

    /// Notes that records cannot be read. They may have had marks of any producer.
    pub(super) fn note_hole(&mut self) {
        self.by_id.values_mut().for_each(|producer| producer.may_be_ahead = true);
    }

    /// Forgets the producers whose last batch is a day old.
    pub(super) fn expire(&mut self, now_ms: i64) {
        while let Some((_, &oldest)) = self.by_age.first_key_value()
            && self.by_id.get(&oldest).is_some_and(|one| now_ms.saturating_sub(one.last_ms) >= KEPT_MS)
        {
            self.remove(oldest);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Returns all producers, oldest first.
    pub(super) fn list(&self) -> Vec<Producer> {
        self.by_age.values().filter_map(|id| self.by_id.get(id)).cloned().collect()
    }

    /// Undoes [`list`](Self::list).
    pub(super) fn from_list(list: Vec<Producer>) -> Self {
        let mut producers = Self::default();
        list.into_iter().for_each(|producer| producers.insert(producer));
        producers
    }

    fn insert(&mut self, producer: Producer) {
        if let Some(last) = producer.batches.last() {
            self.by_age.insert(last.offset, producer.id);
            self.by_id.insert(producer.id, producer);
        }
    }

    fn remove(&mut self, id: u64) -> Option<Producer> {
        let producer = self.by_id.remove(&id)?;
        self.by_age.remove(&producer.batches.last()?.offset);
        Some(producer)
    }
}
