//! Begins a partition's queue anew at an offset.

use std::{ops::Range, sync::Arc};

use narad_core::format::Offset;

use super::PartitionQueue;

impl PartitionQueue {
    /// Settles everything below `to`, and forgets everything else: acks, leases, delivery counts and waits.
    pub(in crate::leases) fn seek(&mut self, to: Offset) {
        let facts = Arc::clone(&self.parked.facts);
        *self = Self {
            most_in_full: self.most_in_full,
            has_dead_letter: self.has_dead_letter,
            max_deliveries: self.max_deliveries,
            // Stored details of an earlier process can call later messages settled, so they must be replaced.
            has_details: true,
            has_changed: true,
            ..Self::from_start(to)
        };
        self.share(&facts);
    }

    /// Returns the parts of `offsets` that the queue has neither settled nor set aside. Some may be no messages.
    pub(in crate::leases) fn in_line(&self, offsets: Range<Offset>) -> Vec<Range<Offset>> {
        self.passed.gaps(offsets.start.max(self.base)..offsets.end).collect()
    }

    /// Returns the parts of `offsets` that are not [in line](Self::in_line).
    pub(in crate::leases) fn behind(&self, offsets: Range<Offset>) -> Vec<Range<Offset>> {
        let base = self.base.min(offsets.end).max(offsets.start);
        let passed = (base < offsets.end).then(|| self.passed.within(base..offsets.end));
        std::iter::once(offsets.start..base).chain(passed.into_iter().flatten()).collect()
    }

    /// Counts the unsettled messages from `from` to `end`, which is the end of the log.
    pub(in crate::leases) fn unsettled_from(&self, from: Offset, end: Offset) -> u64 {
        let dead_before =
            self.unsettled.range(Offset::ZERO..from).filter(|(offset, _)| self.is_dead(*offset));
        self.open_in(from, end).all.saturating_sub(dead_before.count() as u64)
    }
}
