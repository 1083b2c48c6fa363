//! Settles offsets without a delivery: those that retention has deleted, compaction has removed, or that cannot be read.

use std::{ops::Range, time::Duration};

use narad_core::format::Offset;

use super::PartitionQueue;

impl PartitionQueue {
    /// Moves the frontier up to `oldest` if retention has passed it, and ends the leases below. Returns the number of
    /// offsets that were deleted before they were settled.
    pub(in crate::leases) fn jump_to(&mut self, oldest: Offset) -> u64 {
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
            lost += passed.saturating_sub(before.saturating_sub(self.passed.len()));
            self.base = oldest;
            self.advance();
        }
        lost
    }

    /// Settles every offset of a removed or unreadable range, except leased ones: their holders find the damage themselves.
    /// Returns the number of skipped offsets.
    pub(in crate::leases) fn skip(&mut self, range: Range<Offset>, now: Duration) -> u64 {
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
        self.has_details |= self.has_many_acks();
        self.has_changed |= self.has_details;
        skipped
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
            self.unsettled.touch_all(start..end);
            self.passed.insert(start..end);
            from = end;
        }
        let above = self.returned.split_off(&range.start);
        self.returned.extend(above.into_iter().filter(|offset| *offset >= range.end));
    }
}
