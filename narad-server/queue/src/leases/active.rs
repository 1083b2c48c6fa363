//! Keeps track of the active partitions: those that may have a record to give out. A search skips the others.
//!
//! A partition becomes inactive when a search finds nothing in it. It becomes active when its queue changes
//! ([`State::change`]), or its log: by a commit, by retention or by closing. A consume checks the logs when it begins,
//! but long polls share a recent check. For consumers that wait, the pump checks after each commit.

use narad_core::{format::Offset, identity::PartitionId};

use super::topic::{Cell, State};

impl State {
    /// Activates `only`, or each partition if it is `None`, if its log has changed since the last search.
    pub(super) fn refresh_active(&mut self, only: Option<PartitionId>) {
        for number in self.numbers(only) {
            if self.cells.get(number as usize).is_some_and(Cell::log_has_changed) {
                self.activate(PartitionId(number));
            }
        }
    }

    pub(super) fn activate(&mut self, partition: PartitionId) {
        if let Some(cell) = self.cell(partition).filter(|cell| !cell.is_elsewhere) {
            cell.searched = None;
            self.active.insert(partition);
        }
    }

    /// Notes that a search has found nothing in the records below `end`.
    pub(super) fn deactivate(&mut self, partition: PartitionId, end: Offset) {
        if let Some(Cell { queue: Some(queue), searched, .. }) = self.cell(partition) {
            *searched = Some(queue.first_unsettled()..end);
            self.active.remove(&partition);
        }
    }

    /// Returns the first active partition at or after `from`. After the last one comes the first.
    pub(super) fn next_active(&self, from: PartitionId) -> Option<PartitionId> {
        self.active.range(from..).next().or_else(|| self.active.first()).copied()
    }

    /// Returns the active partitions that must be opened for a consumer of `pinned`, or of any partition if it is `None`.
    pub(super) fn shut(&self, pinned: Option<PartitionId>) -> impl Iterator<Item = PartitionId> {
        let numbers = self.numbers(pinned);
        let needed = self.active.range(PartitionId(numbers.start)..PartitionId(numbers.end)).copied();
        needed.filter(|partition| self.cells.get(partition.0 as usize).is_some_and(Cell::is_shut))
    }
}

impl Cell {
    /// Returns true if the partition is inactive, and its log has closed, has grown, or has lost unsettled records.
    fn log_has_changed(&self) -> bool {
        let (Some(searched), Some(log)) = (&self.searched, &self.log) else { return false };
        log.is_closed()
            || log.stable_offset() != searched.end
            || !searched.is_empty() && log.oldest_offset() > searched.start
    }
}

#[cfg(test)]
mod tests {
    use std::{path::Path, sync::Arc, time::Duration};

    use narad_core::{
        format::Batch,
        identity::Incarnation,
        internal::testkit::seed,
        runtime::{Runtime, RuntimeOptions},
        store::{Store, StoreOptions, TopicSpec},
        testkit::SimDisk,
    };

    use super::*;
    use crate::leases::{Consume, Group, QueueTopic, Queues, Settle};

    #[tokio::test]
    async fn a_partition_is_searched_again_only_after_a_change() {
        let mut options = RuntimeOptions::default();
        options.disk = Arc::new(SimDisk::new(seed()));
        let runtime = Runtime::new(options);
        let store = Store::open(&runtime, Path::new("/data"), StoreOptions::default()).unwrap();
        let queues = Queues::new(&runtime, store.clone());
        let topic = QueueTopic {
            version: 1,
            spec: Arc::new(TopicSpec::new("t", Incarnation::new(1), 5, Arc::new(narad_codecs::None))),
            visibility: Duration::from_secs(3600),
            max_in_flight: 8,
            max_acked_ahead: 8,
            has_dead_letter: false,
            max_deliveries: 0,
            ordered: false,
            group: Group::default(),
        };
        for partition in topic.spec.partitions_here() {
            queues.opened(&topic, partition).await.unwrap();
        }
        let queue = queues.shared.topic(&topic).unwrap();
        let active = || queue.with(|state| Vec::from_iter(state.active.clone()));
        let consume = || queues.consume(&topic, Consume { max: 2, ..Consume::default() });

        store.log(&topic.spec, PartitionId(3)).unwrap().commit(Batch::of(b"", b"a")).unwrap();
        let leased = consume().await.unwrap().pop().unwrap();
        assert!(consume().await.unwrap().is_empty());
        assert_eq!(active(), [], "a lease keeps no partition active");

        queues.settle(&topic, leased.receipt, Settle::Ack).await.unwrap();
        assert_eq!(active(), [PartitionId(3)]);
        assert!(consume().await.unwrap().is_empty());
        assert_eq!(active(), []);
    }
}
