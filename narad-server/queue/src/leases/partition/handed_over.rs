//! Saves the open leases of a partition for another process, and resumes them there.

use std::time::Duration;

use narad_core::format::Offset;
use serde::{Deserialize, Serialize};

use super::{Lease, PartitionQueue, SavedQueue};

/// An open lease. The two processes share no clock, so it has no point in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedLease {
    offset: Offset,
    nonce: u64,
    left: Duration,
    length: Duration,
    #[serde(default)]
    is_repeated: bool,
    #[serde(default)]
    is_picked: bool,
}

impl SavedQueue {
    /// Adds the open leases of `queue`, which must have been saved with their deliveries.
    pub(in crate::leases) fn with_leases_of(mut self, queue: &PartitionQueue, now: Duration) -> Self {
        let save = |(&offset, &Lease { nonce, expires, length, is_repeated, .. })| {
            let is_picked = queue.picked.contains(&offset);
            Some(SavedLease {
                offset,
                nonce,
                left: expires?.checked_sub(now)?,
                length,
                is_repeated,
                is_picked,
            })
        };
        self.leases = queue.leases.iter().filter_map(save).collect();
        self
    }

    pub(in crate::leases) fn has_leases(&self) -> bool {
        !self.leases.is_empty()
    }
}

impl PartitionQueue {
    /// Leases the messages again that were leased in `saved`, from which this queue was just restored.
    pub(in crate::leases) fn resume_leases(&mut self, saved: &SavedQueue, now: Duration) {
        for &SavedLease { offset, nonce, left, length, is_repeated, is_picked } in &saved.leases {
            // The next save has no leases.
            (self.has_details, self.has_changed) = (true, true);
            // It was leased in a run, behind earlier messages of its key.
            self.end_wait_for_key(offset);
            let is_recalled = self.recalled.contains(&offset);
            if self.deliveries(offset) == 0 || !is_recalled && self.passed.contains(offset) {
                continue;
            }
            if !is_recalled {
                self.return_below(offset);
            }
            // The saved count includes this lease.
            self.unsettled.change(offset, |message| message.deliveries -= 1);
            self.start_reading(offset, nonce, length);
            _ = self.begin(offset, nonce, now.saturating_add(left));
            if is_repeated {
                self.note_repeat(offset);
            }
            self.picked.extend(is_picked.then_some(offset));
        }
    }

    /// Counts the unsettled messages below `end` as given out and returned.
    pub(super) fn return_below(&mut self, end: Offset) {
        while let Some(fresh) = Some(self.passed.first_absent(self.next)).filter(|&fresh| fresh < end) {
            self.returned.insert(fresh);
            self.next = fresh.saturating_add(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use narad_core::internal::ConsumerPosition;

    use super::*;
    use crate::leases::due::Now;

    const IN_FLIGHT: u32 = 100;

    #[test]
    fn leases_go_on_for_the_time_that_they_had_left() {
        let (at, seconds) = (|offset: u32| Offset::from(offset), Duration::from_secs);
        let mut queue = PartitionQueue::from_start(Offset::ZERO);
        for nonce in 0..4 {
            let offset = queue.take(seconds(100), at(5), IN_FLIGHT, nonce).unwrap();
            queue.deliver(offset, nonce, seconds(100), seconds(30)).unwrap();
        }
        queue.undeliver(at(0), 0, seconds(100)).unwrap();
        queue.ack(at(2), 2, seconds(100)).unwrap();
        queue.note_repeat(at(1));
        let saved = queue.save(true, Now::at(0)).unwrap().with_leases_of(&queue, seconds(110));

        let (mut next, _) = PartitionQueue::restore(&saved, &ConsumerPosition::default(), at(0), at(5));
        next.resume_leases(&saved, seconds(0));

        next.undeliver(at(1), 1, seconds(0)).unwrap();
        let free: Vec<_> = std::iter::from_fn(|| next.take(seconds(19), at(5), IN_FLIGHT, 9)).collect();
        assert_eq!(free, [at(0), at(4)]);
        assert_eq!(next.ack(at(1), 1, seconds(19)), Ok(()));
        assert_eq!(next.take(seconds(20), at(5), IN_FLIGHT, 9), Some(at(3)));
        assert_eq!(next.deliver(at(3), 9, seconds(20), seconds(30)), Ok(2));
        assert!(!next.save(false, Now::at(0)).unwrap().has_leases());
    }

    #[test]
    fn a_picked_message_stays_picked_until_its_lease_runs_out() {
        let (first, end, seconds) = (Offset::ZERO, Offset::from(1u32), Duration::from_secs);
        let mut queue = PartitionQueue::from_start(first);
        queue.pick(first, seconds(0), end, 7, seconds(30)).unwrap();
        let saved = queue.save(true, Now::at(0)).unwrap().with_leases_of(&queue, seconds(0));

        let (mut next, _) = PartitionQueue::restore(&saved, &ConsumerPosition::default(), first, end);
        next.resume_leases(&saved, seconds(0));

        assert!(next.has_picked());
        next.expire(seconds(30));
        assert!(!next.has_picked());
    }
}
