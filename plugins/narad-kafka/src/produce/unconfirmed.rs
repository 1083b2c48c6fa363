//! Finds out from the order of arrivals whether a producer still owes a partition an earlier batch.
//!
//! A batch can follow no stored one for two reasons. The batch before it has failed, perhaps at another node or before a
//! restart. Or the partition has forgotten the producer. Only the client knows which, so it gets an error that makes it try
//! again. It then begins with its oldest batch that is not confirmed, and the partition may take that one.
//!
//! An entry can be dropped at any time: that costs its producer one more attempt.

use std::{
    collections::{HashMap, hash_map::Entry},
    hash::{BuildHasher, RandomState},
    time::Duration,
};

use narad_broker::{PartitionId, Sequence};
use parking_lot::Mutex;
use tokio::time::Instant;

/// The most entries. Only producers that give up after a failure, or go to another node, leave one behind.
const MAX_ENTRIES: usize = 100_000;
/// How long later batches are held back for one that does not come again. Another node may have stored it.
const AWAITED_FOR: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct Unconfirmed {
    all: Mutex<HashMap<Key, Awaited>>,
    hasher: RandomState,
}

/// A producer at a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Key {
    producer: u64,
    epoch: u16,
    /// A hash of the topic's name, which can be long.
    topic: u64,
    partition: PartitionId,
}

#[derive(Debug)]
struct Awaited {
    /// Where the oldest batch begins that is not confirmed.
    oldest: u32,
    /// When that batch last arrived, or became the oldest.
    since: Instant,
    /// Where the batch begins that arrived last.
    last: u32,
}

/// A batch that has arrived.
#[derive(Debug, Clone, Copy)]
pub(super) struct Arrival {
    key: Key,
    pub(super) sequence: Sequence,
    /// True if an earlier batch has arrived, and was not confirmed then.
    pub(super) is_behind: bool,
}

impl Unconfirmed {
    /// Notes a batch that has arrived. Sets [`Sequence::is_oldest`] if its producer has gone back to it.
    pub(super) fn arrive(&self, topic: &str, partition: PartitionId, mut sequence: Sequence) -> Arrival {
        let Sequence { producer, epoch, first, .. } = sequence;
        let key = Key { producer, epoch, topic: self.hasher.hash_one(topic), partition };
        let new = Awaited { oldest: first, since: Instant::now(), last: first };
        let mut all = self.all.lock();
        if all.len() >= MAX_ENTRIES {
            *all = HashMap::new();
        }
        let mut is_behind = false;
        if let Some(awaited) = all.get_mut(&key) {
            sequence.is_oldest = !sequence.is_after(awaited.oldest);
            is_behind = !sequence.is_oldest;
            if is_behind && new.since.duration_since(awaited.since) < AWAITED_FOR {
                awaited.last = first;
                return Arrival { key, sequence, is_behind };
            }
        }
        all.insert(key, new);
        Arrival { key, sequence, is_behind }
    }

    /// Notes that a batch of `count` records is stored.
    pub(super) fn confirm(&self, Arrival { key, sequence, .. }: Arrival, count: u32) {
        match self.all.lock().entry(key) {
            Entry::Occupied(awaited) if awaited.get().last == sequence.first => _ = awaited.remove(),
            Entry::Occupied(awaited) => {
                let awaited = awaited.into_mut();
                awaited.oldest = sequence.first.wrapping_add(count);
                awaited.since = Instant::now();
            }
            Entry::Vacant(_) => {}
        }
    }

    /// Notes that a batch got an error after which clients do not send it again.
    pub(super) fn give_up(&self, arrival: Arrival) {
        self.all.lock().remove(&arrival.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Eq)]
    enum Place {
        Unknown,
        Oldest,
        Behind,
    }

    fn arrive(all: &Unconfirmed, first: u32) -> Arrival {
        all.arrive("a", PartitionId(0), Sequence::new(7, 0, first))
    }

    fn place(arrival: Arrival) -> Place {
        match (arrival.sequence.is_oldest, arrival.is_behind) {
            (true, _) => Place::Oldest,
            (_, true) => Place::Behind,
            _ => Place::Unknown,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn ka_23_a_batch_is_the_oldest_once_its_producer_has_gone_back_to_it() {
        let all = Unconfirmed::default();

        assert_eq!(place(arrive(&all, 50)), Place::Unknown);
        assert_eq!(place(arrive(&all, 60)), Place::Behind);
        assert_eq!(place(arrive(&all, 50)), Place::Oldest);
        assert_eq!(place(arrive(&all, 40)), Place::Oldest);
        assert_eq!(place(arrive(&all, 50)), Place::Behind);
        assert_eq!(place(all.arrive("b", PartitionId(0), Sequence::new(7, 0, 40))), Place::Unknown);
        assert_eq!(place(all.arrive("a", PartitionId(0), Sequence::new(7, 1, 40))), Place::Unknown);
    }

    #[tokio::test(start_paused = true)]
    async fn ka_23_a_confirmed_batch_hands_its_place_to_the_next_one_also_across_the_wrap() {
        let all = Unconfirmed::default();
        let first = arrive(&all, (1 << 31) - 4);
        arrive(&all, 6);

        all.confirm(first, 10);

        assert_eq!(place(arrive(&all, 16)), Place::Behind);
        assert_eq!(place(arrive(&all, 6)), Place::Oldest);
    }

    #[tokio::test(start_paused = true)]
    async fn ka_23_a_batch_that_never_comes_again_holds_no_later_one_back_for_ever() {
        let all = Unconfirmed::default();
        arrive(&all, 50);

        tokio::time::advance(AWAITED_FOR).await;

        assert_eq!(place(arrive(&all, 90)), Place::Behind);
        assert_eq!(place(arrive(&all, 90)), Place::Oldest);
    }

    #[test]
    fn ka_23_a_confirmed_producer_leaves_nothing_and_others_are_bounded() {
        let all = Unconfirmed::default();
        let arrive = |producer| all.arrive("a", PartitionId(0), Sequence::new(producer, 0, 0));

        all.confirm(arrive(0), 1);
        assert!(all.all.lock().is_empty());
        (0..=MAX_ENTRIES as u64).for_each(|producer| _ = arrive(producer));
        assert!(all.all.lock().len() < MAX_ENTRIES);
    }
}
