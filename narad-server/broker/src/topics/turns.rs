//! Picks the partition for messages without a key: each in turn. A refused request gives its turn back.
//!
//! While many producers send single messages at once, they stay with a partition for a moment. Their messages then
//! share the work for it, such as a call to its node, and their cost does not grow with the number of partitions.

use std::{
    collections::VecDeque,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use narad_core::identity::PartitionId;
use parking_lot::Mutex;

/// So many produces at once are a crowd.
const CROWD: usize = 8;
/// How long a crowd stays with a partition, and how long it counts after it was last seen.
const STAY: Duration = Duration::from_millis(20);

/// Whose turn it is among the partitions of a topic.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    producers: AtomicUsize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// How many turns have begun, without those that were given back before.
    turns: u32,
    /// The turns that were given back. They come first.
    returned: VecDeque<u32>,
    /// The current turn, and how many requests have it and were not refused.
    current: u32,
    users: u32,
    /// When the current turn ends for a crowd, by the monotonic clock.
    ends_at: Duration,
    crowded_until: Duration,
}

/// The turn of a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Turn {
    number: u32,
    /// True if later requests may share it.
    is_shared: bool,
}

impl Turn {
    pub(crate) fn partition(self, partitions: u32) -> PartitionId {
        PartitionId(self.number.checked_rem(partitions).unwrap_or(0))
    }
}

/// A running produce.
pub(crate) struct Producing<'a>(&'a AtomicUsize);

impl Drop for Producing<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Turns {
    /// Counts a produce until the guard is dropped.
    pub(crate) fn producing(&self) -> Producing<'_> {
        self.producers.fetch_add(1, Ordering::Relaxed);
        Producing(&self.producers)
    }

    /// Returns the next partition.
    pub(crate) fn next(&self, partitions: u32) -> PartitionId {
        self.for_batch().partition(partitions)
    }

    /// Returns the next turn.
    pub(crate) fn for_batch(&self) -> Turn {
        self.state.lock().take(true, false)
    }

    /// Returns the turn for a single message.
    pub(crate) fn for_one(&self, now: Duration) -> Turn {
        let mut state = self.state.lock();
        let moves_on = now >= state.ends_at.min(state.crowded_until);
        if moves_on {
            state.ends_at = now.saturating_add(STAY);
        }
        if self.producers.load(Ordering::Relaxed) >= CROWD {
            state.crowded_until = now.saturating_add(STAY);
        }
        let is_shared = !moves_on || now < state.crowded_until;
        state.take(moves_on, is_shared)
    }

    /// Gives the turn of a refused request to the next one, unless another request may have used it.
    pub(crate) fn give_back(&self, turn: Turn) {
        let mut state = self.state.lock();
        if turn.number == state.current && state.users > 0 {
            state.users -= 1;
            if state.users == 0 {
                state.returned.push_back(turn.number);
            }
        } else if !turn.is_shared {
            state.returned.push_back(turn.number);
        }
    }
}

impl State {
    fn take(&mut self, moves_on: bool, is_shared: bool) -> Turn {
        if moves_on || self.users == 0 {
            self.current = self.returned.pop_front().unwrap_or_else(|| {
                self.turns = self.turns.wrapping_add(1);
                self.turns.wrapping_sub(1)
            });
            self.users = 0;
        }
        self.users = self.users.saturating_add(1);
        Turn { number: self.current, is_shared }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crowd_stays_with_each_partition_for_a_moment_and_few_producers_do_not() {
        let turns = Turns::default();
        let at = |times: &[u64]| -> Vec<u32> {
            times.iter().map(|&ms| turns.for_one(Duration::from_millis(ms)).partition(3).0).collect()
        };
        let few: Vec<_> = (1..CROWD).map(|_| turns.producing()).collect();
        assert_eq!(at(&[0, 0, 0, 0]), [0, 1, 2, 0]);

        let one_more = turns.producing();
        assert_eq!(at(&[100, 100, 119, 120, 139, 140]), [1, 1, 1, 2, 2, 0]);
        assert_eq!(turns.next(3).0, 1, "a batch never stays");

        drop((few, one_more));
        assert_eq!(at(&[141, 160, 160, 160]), [1, 2, 0, 1], "the crowd may be about to send again");
    }

    #[test]
    fn a_turn_that_is_given_back_comes_next_even_after_later_ones() {
        let turns = Turns::default();
        let [first, _accepted, third] = [(); 3].map(|()| turns.for_batch());

        turns.give_back(first);
        turns.give_back(third);

        assert_eq!([(); 3].map(|()| turns.next(4).0), [0, 2, 3]);
    }

    #[test]
    fn a_crowd_uses_up_a_turn_only_if_one_of_its_messages_is_accepted() {
        let turns = Turns::default();
        let _crowd: Vec<_> = (0..CROWD).map(|_| turns.producing()).collect();
        let at = |ms| turns.for_one(Duration::from_millis(ms));

        [at(0), at(1)].into_iter().for_each(|turn| turns.give_back(turn));
        let [refused, accepted] = [at(100), at(101)];
        turns.give_back(refused);

        assert_eq!([accepted, at(200)].map(|turn| turn.partition(4).0), [0, 1]);
    }
}
