//! The offsets of a log that are known to be lost, and how they are stored. Does no I/O.

use std::ops::Range;

use crate::format::Offset;

/// The first byte of a stored range.
const PENDING: u8 = 0;
const ACCEPTED: u8 = 1;

/// Ranges of offsets in ascending order. None is empty, and no two touch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Ranges(Vec<Range<Offset>>);

impl Ranges {
    pub(super) fn all(&self) -> &[Range<Offset>] {
        &self.0
    }

    /// Returns the parts that lie in `range`.
    pub(super) fn within(&self, range: Range<Offset>) -> impl Iterator<Item = Range<Offset>> {
        let touching = self.0.get(self.touching(&range)).unwrap_or_default().iter();
        touching
            .map(move |one| one.start.max(range.start)..one.end.min(range.end))
            .filter(|part| !part.is_empty())
    }

    /// Returns the indexes of the ranges that overlap `range` or border on it.
    fn touching(&self, range: &Range<Offset>) -> Range<usize> {
        let first = self.0.partition_point(|one| one.end < range.start);
        first..self.0.partition_point(|one| one.start <= range.end).max(first)
    }

    fn insert(&mut self, range: Range<Offset>) {
        if range.is_empty() {
            return;
        }
        let at = self.touching(&range);
        let touching = self.0.get(at.clone()).unwrap_or_default().iter();
        let merged = touching.fold(range, |all, one| all.start.min(one.start)..all.end.max(one.end));
        self.0.splice(at, [merged]);
    }

    fn remove(&mut self, range: &Range<Offset>) {
        if range.is_empty() {
            return;
        }
        let at = self.touching(range);
        let touching = self.0.get(at.clone()).unwrap_or_default().iter();
        let sides = touching.flat_map(|one| [one.start..range.start, range.end..one.end]);
        let rest: Vec<_> = sides.filter(|side| !side.is_empty()).collect();
        self.0.splice(at, rest);
    }
}

/// The lost offsets of a log. No offset is in both lists.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Known {
    /// The losses that wait for an operator.
    pub(super) pending: Ranges,
    pub(super) accepted: Ranges,
}

impl Known {
    /// Adds offsets that a read could not return. Those that are accepted stay so.
    pub(super) fn meet(&mut self, lost: Range<Offset>) {
        self.pending.insert(lost.clone());
        for accepted in self.accepted.within(lost) {
            self.pending.remove(&accepted);
        }
    }

    pub(super) fn accept(&mut self, lost: &[Range<Offset>]) {
        for range in lost {
            self.pending.remove(range);
            self.accepted.insert(range.clone());
        }
    }

    pub(super) fn forget(&mut self, range: &Range<Offset>) {
        self.pending.remove(range);
        self.accepted.remove(range);
    }

    /// Returns the lost offsets in `range`, accepted or not.
    pub(super) fn within(&self, range: Range<Offset>) -> impl Iterator<Item = Range<Offset>> {
        self.pending.within(range.clone()).chain(self.accepted.within(range))
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for (state, ranges) in [(PENDING, &self.pending), (ACCEPTED, &self.accepted)] {
            for range in ranges.all() {
                bytes.push(state);
                bytes.extend(range.start.to_i64().to_be_bytes());
                bytes.extend(range.end.to_i64().to_be_bytes());
            }
        }
        bytes
    }

    /// Returns `None` for bytes that [`encode`](Self::encode) has not written.
    pub(super) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let offset = |bytes: &[u8; 8]| Offset::from_i64(i64::from_be_bytes(*bytes));
        let mut known = Self::default();
        while let Some((&state, rest)) = bytes.split_first() {
            let (start, rest) = rest.split_first_chunk()?;
            let (end, rest) = rest.split_first_chunk()?;
            let range = offset(start)?..offset(end)?;
            match state {
                PENDING => known.meet(range),
                ACCEPTED => known.accept(std::slice::from_ref(&range)),
                _ => return None,
            }
            bytes = rest;
        }
        Some(known)
    }
}
