//! Remembers the oldest batch of each producer and partition that was not confirmed as stored.
//!
//! A producer that its partition does not know may begin anywhere. If its first batch fails, the second one must not take
//! its place. That failure can come before the batch reaches the partition: from its checksum, or while a shard opens.

use std::{
    collections::{HashMap, hash_map::Entry},
    hash::{BuildHasher, RandomState},
};

use narad_broker::{PartitionId, Sequence};
use parking_lot::Mutex;

/// The most entries. Only producers that give up after a failure leave one behind.
const MAX_ENTRIES: usize = 100_000;

#[derive(Debug, Default)]
pub(crate) struct Unconfirmed {
    oldest: Mutex<HashMap<Key, Sequence>>,
    hasher: RandomState,
}

/// A producer at a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Key {
    producer: u64,
    /// A hash of the topic's name, which can be long.
    topic: u64,
    partition: PartitionId,
}

impl Unconfirmed {
    /// Notes a batch that has arrived. Sets [`Sequence::must_follow`] if an earlier one is not confirmed.
    pub(super) fn arrive(&self, topic: &str, partition: PartitionId, sequence: &mut Sequence) -> Key {
        let key = Key { producer: sequence.producer, topic: self.hasher.hash_one(topic), partition };
        let mut all = self.oldest.lock();
        if all.len() >= MAX_ENTRIES {
            *all = HashMap::new();
        }
        match all.entry(key) {
            Entry::Occupied(oldest) if oldest.get().epoch > sequence.epoch => {}
            Entry::Occupied(oldest)
                if oldest.get().epoch == sequence.epoch && sequence.is_after(oldest.get().first) =>
            {
                sequence.must_follow = true;
            }
            entry => _ = entry.insert_entry(*sequence),
        }
        key
    }

    /// Notes that a batch is stored. Its partition knows the producer from now on.
    pub(super) fn confirm(&self, key: Key) {
        self.oldest.lock().remove(&key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn must_follow(all: &Unconfirmed, topic: &str, epoch: u16, first: u32) -> bool {
        let mut sequence = Sequence::new(7, epoch, first);
        all.arrive(topic, PartitionId(0), &mut sequence);
        sequence.must_follow
    }

    #[test]
    fn ka_23_only_the_batches_behind_an_unconfirmed_one_must_follow() {
        let all = Unconfirmed::default();

        assert!(!must_follow(&all, "a", 0, 50));
        assert!(must_follow(&all, "a", 0, 60));
        assert!(!must_follow(&all, "a", 0, 50), "its repeat");
        assert!(!must_follow(&all, "b", 0, 60), "another topic");
        assert!(!must_follow(&all, "a", 0, 40), "an earlier batch");
        assert!(must_follow(&all, "a", 0, 50));
        assert!(!must_follow(&all, "a", 1, 60), "a higher epoch");
    }

    #[test]
    fn ka_23_a_confirmed_producer_leaves_nothing_and_others_are_bounded() {
        let all = Unconfirmed::default();
        let arrive = |producer| all.arrive("a", PartitionId(0), &mut Sequence::new(producer, 0, 0));

        all.confirm(arrive(0));
        assert!(all.oldest.lock().is_empty());
        (0..=MAX_ENTRIES as u64).for_each(|producer| _ = arrive(producer));
        assert!(all.oldest.lock().len() < MAX_ENTRIES);
    }
}
