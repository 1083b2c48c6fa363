//! The open transactions of one partition, with the offsets of their records. It does no I/O.

use std::{collections::BTreeMap, ops::Range};

use narad_core::format::Offset;
use serde::{Deserialize, Serialize};

use super::{Outcome, Transaction, note::Marker};

/// How many separate ranges a transaction can have in a partition. Its marker may have to list them.
pub(super) const MAX_RANGES: usize = 10_000;

/// By the id of their producer, which has at most one. The summary stores them as they are.
#[derive(Debug, Default, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Opens(BTreeMap<u64, Open>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Open {
    pub(super) transaction: Transaction,
    pub(super) began_at_ms: i64,
    /// Ascending, and never empty.
    ranges: Vec<Range<Offset>>,
}

impl Open {
    pub(super) fn first(&self) -> Offset {
        self.ranges.first().map_or(Offset::ZERO, |range| range.start)
    }
}

impl Opens {
    pub(super) fn of(&self, producer: u64) -> Option<&Open> {
        self.0.get(&producer)
    }

    /// Returns the open transaction of a producer, if it is earlier than that with `number`.
    pub(super) fn before(&self, producer: u64, number: u64) -> Option<&Open> {
        self.of(producer).filter(|open| open.transaction.number < number)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Open> {
        self.0.values()
    }

    /// Returns the first offset of the oldest one.
    pub(super) fn first(&self) -> Option<Offset> {
        self.all().map(Open::first).min()
    }

    /// Returns true if a producer can add a batch behind `planned` others, wherever they get their offsets.
    pub(super) fn has_room(&self, producer: u64, planned: usize) -> bool {
        self.of(producer).map_or(0, |open| open.ranges.len()) + planned < MAX_RANGES
    }

    /// Returns the offsets that `marker` must hide. An earlier transaction whose own marker is lost counts as aborted.
    pub(super) fn hidden_by(&self, marker: &Marker) -> Vec<Range<Offset>> {
        let is_aborted =
            |open: &&Open| marker.outcome == Outcome::Abort || open.transaction.number < marker.number;
        self.of(marker.producer).filter(is_aborted).map(|open| open.ranges.clone()).unwrap_or_default()
    }

    /// Notes a committed batch. Returns the offsets of an earlier transaction of its producer, whose marker is lost.
    pub(super) fn add(
        &mut self,
        transaction: &Transaction,
        offsets: Range<Offset>,
        at_ms: i64,
    ) -> Vec<Range<Offset>> {
        let new = || Open { transaction: transaction.clone(), began_at_ms: at_ms, ranges: Vec::new() };
        let open = self.0.entry(transaction.producer).or_insert_with(new);
        let is_next = open.transaction.number != transaction.number;
        let unended = if is_next { std::mem::replace(open, new()).ranges } else { Vec::new() };
        match open.ranges.last_mut().filter(|last| last.end == offsets.start) {
            Some(last) => last.end = offsets.end,
            None => open.ranges.push(offsets),
        }
        unended
    }

    /// Notes a committed marker. Returns the offsets to hide.
    pub(super) fn end(&mut self, marker: &Marker) -> Vec<Range<Offset>> {
        let hidden = [self.hidden_by(marker), marker.hides.clone()].concat();
        self.0.remove(&marker.producer);
        hidden
    }

    /// Notes that compaction has removed a later offset. A pass stays below open transactions, so these have ended.
    /// A pass removes aborted records before their marker. So the records that stay were committed, or still have a marker.
    pub(super) fn note_gap(&mut self) {
        self.0.clear();
    }
}
