//! Tracks the last produce log record of each partition while it may be undispatched. Direct and bulk commits use this
//! to avoid overtaking an acknowledged message.
//!
//! The answer errs on the safe side. Only records below the checkpoint are known to be dispatched. So one old record
//! makes every partition with a later record look busy.

use foldhash::HashMap;
use narad_core::{
    format::Offset,
    identity::{Incarnation, PartitionId},
};
use parking_lot::Mutex;

use crate::Staged;

/// Most partitions to track separately.
const MAX_TRACKED: usize = 4096;

/// The end of each partition's possibly undispatched records.
#[derive(Debug)]
pub(crate) struct Unfinished {
    ends: Mutex<Ends>,
}

#[derive(Debug)]
struct Ends {
    /// The end for all partitions that are not tracked separately, such as those with records from before the produce
    /// log was opened.
    others: Offset,
    by_partition: HashMap<(Incarnation, PartitionId), Offset>,
}

impl Unfinished {
    /// Creates the tracker, assuming that the records below `end` may belong to any partition.
    pub(crate) fn new(end: Offset) -> Self {
        Self { ends: Mutex::new(Ends { others: end, by_partition: HashMap::default() }) }
    }

    /// Notes that the produce log holds these messages, below `end`. Call this before acknowledging them. Everything
    /// below `done` is dispatched.
    pub(crate) fn note(&self, messages: &[Staged], end: Offset, done: Offset) {
        let mut ends = self.ends.lock();
        let mut before = None;
        for message in messages {
            let place = (message.id, message.partition);
            if before.replace(place) != Some(place) {
                let last = ends.by_partition.entry(place).or_insert(end);
                *last = end.max(*last);
            }
        }
        if ends.by_partition.len() > MAX_TRACKED {
            ends.forget(done);
        }
    }

    /// Returns true if all of the partition's records are dispatched, given that everything below `done` is.
    pub(crate) fn is_clear(&self, id: Incarnation, partition: PartitionId, done: Offset) -> bool {
        let ends = self.ends.lock();
        ends.others <= done && ends.by_partition.get(&(id, partition)).is_none_or(|&end| end <= done)
    }

    /// Like [`is_clear`](Self::is_clear), for all partitions of a topic.
    pub(crate) fn is_clear_of(&self, id: Incarnation, done: Offset) -> bool {
        let ends = self.ends.lock();
        ends.others <= done && ends.by_partition.iter().all(|((topic, _), &end)| *topic != id || end <= done)
    }
}

impl Ends {
    /// Drops the partitions that are done. If too many remain, stops tracking them separately.
    fn forget(&mut self, done: Offset) {
        self.by_partition.retain(|_, end| *end > done);
        if self.by_partition.len() > MAX_TRACKED {
            let last = self.by_partition.drain().map(|(_, end)| end).max();
            self.others = last.unwrap_or_default().max(self.others);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use narad_core::format::Headers;

    use super::*;

    const ID: Incarnation = Incarnation::new(7);

    fn at(n: u32) -> Offset {
        Offset::from(n)
    }

    fn messages(partitions: std::ops::Range<u32>) -> Vec<Staged> {
        let message = |partition| Staged {
            topic: "orders".into(),
            id: ID,
            partition: PartitionId(partition),
            pinned: false,
            encrypt_for: None,
            key: Bytes::new(),
            payload: Bytes::from_static(b"x"),
            headers: Headers::default(),
            created_at_ms: None,
            null_key: false,
            null_payload: false,
        };
        partitions.map(message).collect()
    }

    #[test]
    fn a_partition_is_clear_once_its_last_record_is_done_whatever_others_have() {
        let unfinished = Unfinished::new(at(0));
        let clear = |partition, done| unfinished.is_clear(ID, PartitionId(partition), at(done));
        assert!(clear(0, 0));
        unfinished.note(&messages(0..2), at(10), at(0));
        unfinished.note(&messages(1..2), at(20), at(0));
        unfinished.note(&messages(1..2), at(15), at(0));
        assert!(!clear(0, 9) && clear(0, 10));
        assert!(!clear(1, 19) && clear(1, 20));
        assert!(clear(2, 0));
        assert!(unfinished.is_clear(Incarnation::new(8), PartitionId(0), at(0)), "another life");
    }

    #[test]
    fn what_was_there_at_the_start_may_be_for_any_partition() {
        let unfinished = Unfinished::new(at(5));
        assert!(
            !unfinished.is_clear(ID, PartitionId(0), at(4)) && unfinished.is_clear(ID, PartitionId(0), at(5))
        );
    }

    #[test]
    fn more_partitions_than_are_told_apart_are_one() {
        let (unfinished, known) = (Unfinished::new(at(0)), u32::try_from(MAX_TRACKED).unwrap());
        unfinished.note(&messages(0..known), at(10), at(0));
        unfinished.note(&messages(known..known + 1), at(20), at(10));
        assert_eq!(unfinished.ends.lock().by_partition.len(), 1, "those that are done are forgotten");
        unfinished.note(&messages(0..known), at(30), at(10));
        assert!(unfinished.ends.lock().by_partition.is_empty());
        assert!(!unfinished.is_clear(ID, PartitionId(known + 1), at(29)));
        assert!(unfinished.is_clear(ID, PartitionId(known + 1), at(30)));
    }
}
