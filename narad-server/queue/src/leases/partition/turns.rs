//! Makes messages that keep failing take turns with the others.
//!
//! A returned message comes before new ones. If that always held, a consumer that gives one back at once would get
//! nothing else. So a message that has failed often lets others go first: twice as many each time, up to a limit. It never
//! waits while a consumer would get nothing.

use std::time::Duration;

use narad_core::format::Offset;

use super::{PartitionQueue, unsettled::Wait};

/// A message lets others go first once this many of its deliveries have failed.
const FAILING: u32 = 5;
/// It lets at most two to the power of this go first.
const MOST_DOUBLINGS: u32 = 10;

/// The place of a failing message in the line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Turn {
    /// It comes when [`Turns::passed`] has reached this.
    at: u64,
    /// Keeps those with the same `at` in the order of their failures.
    number: u64,
}

/// Gives out turns.
#[derive(Debug, Default)]
pub(super) struct Turns {
    /// How many others have gone first: deliveries that needed no turn, and searches that went on elsewhere.
    passed: u64,
    given: u64,
}

impl Turns {
    /// Counts a delivery. `deliveries` includes it.
    pub(super) fn note_delivery(&mut self, deliveries: u32) {
        self.passed += u64::from(deliveries <= FAILING);
    }

    /// Counts a search that has found nothing. Otherwise no turn would come while other partitions keep consumers busy.
    pub(super) fn note_empty_search(&mut self) {
        self.passed += 1;
    }

    /// Returns the turn of a message after so many failed deliveries, or `None` if it needs none.
    pub(super) fn next(&mut self, deliveries: u32) -> Option<Turn> {
        let others: u64 = 1 << deliveries.checked_sub(FAILING)?.min(MOST_DOUBLINGS);
        self.given += 1;
        Some(Turn { at: self.passed + others, number: self.given })
    }
}

impl PartitionQueue {
    /// Returns true if a message waits for its turn.
    pub(in crate::leases) fn has_turns(&self) -> bool {
        self.unsettled.first_turn().is_some()
    }

    /// Like [`take`](Self::take), for a consumer that has room left. It also gets a message before its turn.
    pub(in crate::leases) fn take_out_of_turn(
        &mut self,
        now: Duration,
        end: Offset,
        max_in_flight: u32,
        nonce: u64,
    ) -> Option<Offset> {
        self.take(now, end, max_in_flight, nonce).or_else(|| {
            let has_room = self.leases.len() < max_in_flight as usize;
            (has_room && self.begin_next_turn()).then(|| self.take(now, end, max_in_flight, nonce))?
        })
    }

    /// Makes the next message available if its turn has come.
    pub(super) fn begin_due_turn(&mut self) {
        if self.unsettled.first_turn().is_some_and(|(turn, _)| turn.at <= self.turns.passed) {
            self.begin_next_turn();
        }
    }

    /// Makes the next message available that waits for its turn. Returns false if none does.
    pub(super) fn begin_next_turn(&mut self) -> bool {
        let Some((_, offset)) = self.unsettled.first_turn() else { return false };
        self.begin_turn(offset);
        true
    }

    /// Makes a message available if it waits for its turn.
    pub(super) fn begin_turn(&mut self, offset: Offset) {
        if self.unsettled.get(offset).is_some_and(|message| matches!(message.wait, Wait::Turn(_))) {
            self.unsettled.change(offset, |message| message.wait = Wait::Nothing);
            self.offer(offset);
        }
    }
}
