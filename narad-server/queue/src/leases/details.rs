//! Persists a partition's queue state beyond the default group's position. One file holds the state of all groups.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
};

use narad_core::{
    Error,
    format::Offset,
    identity::{Incarnation, PartitionId},
    internal::ConsumerDetails,
    store::TopicSpec,
};
use parking_lot::Mutex;

use super::{
    Group, Queues,
    due::Due,
    group::QueueId,
    partition::{Facts, SavedQueue, decode},
    shared::Shared,
    topic::State,
};

/// The stored state of a partition's queues.
#[derive(Debug)]
pub(super) struct PartitionDetails {
    topic: Incarnation,
    partition: PartitionId,
    shared: Weak<Shared>,
    /// The state of each group, as it was read or last written whole. Ask an open queue instead.
    saved: Mutex<BTreeMap<u64, SavedQueue>>,
    /// The groups that have changed since their last write.
    changed: Mutex<BTreeSet<u64>>,
    /// The groups whose written changes are not in `saved`.
    behind: Mutex<BTreeSet<u64>>,
    /// What the groups know of the messages that they have parked. It is not stored.
    pub(super) facts: Arc<Facts>,
}

impl PartitionDetails {
    /// Returns the state of a group, if one was stored.
    pub(super) fn of(&self, group: u64) -> Option<SavedQueue> {
        self.saved.lock().get(&group).cloned()
    }

    /// Returns true if messages of a group were delivered before and not acked, or are dead.
    pub(super) fn has_repeats(&self, group: u64) -> bool {
        self.saved.lock().get(&group).is_some_and(SavedQueue::has_repeats)
    }

    /// Returns [`SavedQueue::first_returned`] of each group.
    pub(super) fn first_returned(
        &self,
        holds: &impl Fn(Offset, Option<Due>) -> bool,
    ) -> BTreeMap<u64, Option<(Offset, Option<Due>)>> {
        self.saved.lock().iter().map(|(group, saved)| (*group, saved.first_returned(holds))).collect()
    }

    /// Notes that the state of a group has changed. The caller then tells the store.
    pub(super) fn change(&self, group: u64) {
        self.changed.lock().insert(group);
    }

    /// Gets the present state from each queue that has changed since it was last written whole.
    pub(super) fn catch_up(&self, shared: &Shared) {
        let mut changed = std::mem::take(&mut *self.changed.lock());
        changed.append(&mut self.behind.lock());
        let save = |group| {
            let queue = shared.find(QueueId { topic: self.topic, group })?;
            Some((group, queue.with(|state| state.store_whole(self.partition, shared))?))
        };
        // Lock order: the queues first, then `saved`.
        let states: Vec<_> = changed.into_iter().filter_map(save).collect();
        self.saved.lock().extend(states);
    }

    /// Forgets a group that was deleted.
    pub(super) fn forget(&self, group: u64) {
        self.saved.lock().remove(&group);
        self.change(group);
    }
}

impl ConsumerDetails for PartitionDetails {
    fn encode(&self) -> Vec<u8> {
        if let Some(shared) = self.shared.upgrade() {
            self.catch_up(&shared);
        }
        let saved = self.saved.lock();
        if saved.is_empty() {
            return Vec::new();
        }
        // This fails only for types that JSON cannot express.
        serde_json::to_vec(&*saved).unwrap_or_default()
    }

    fn encode_changes(&self) -> Option<Vec<u8>> {
        // Only a whole state has the leases that outlast a stop.
        let shared = self.shared.upgrade().filter(|shared| !shared.is_closed())?;
        let changed = std::mem::take(&mut *self.changed.lock());
        let save = |group| {
            let Some(queue) = shared.find(QueueId { topic: self.topic, group }) else {
                let is_deleted = !self.saved.lock().contains_key(&group);
                return is_deleted.then_some((group, None));
            };
            Some((group, Some(queue.with(|state| state.store_changes(self.partition, &shared))?)))
        };
        let states: BTreeMap<u64, Option<SavedQueue>> = changed.into_iter().filter_map(save).collect();
        let bytes = if states.is_empty() { Some(Vec::new()) } else { serde_json::to_vec(&states).ok() };
        for (group, state) in states {
            match state {
                Some(change) if change.is_change() => _ = self.behind.lock().insert(group),
                Some(whole) => _ = self.saved.lock().insert(group, whole),
                None => {}
            }
        }
        bytes
    }
}

impl State {
    /// Returns the state of a partition, or `None` if its position is enough.
    pub(super) fn save(&self, partition: PartitionId, shared: &Shared) -> Option<SavedQueue> {
        let queue = self.queue(partition)?;
        let saved = self.storable(queue.save(shared.is_closed(), shared.clocks())?);
        Some(if shared.hands_over() { saved.with_leases_of(queue, shared.now()) } else { saved })
    }

    /// Like [`save`](Self::save), for a caller that stores the result.
    fn store_whole(&mut self, partition: PartitionId, shared: &Shared) -> Option<SavedQueue> {
        let saved = self.save(partition, shared)?;
        self.cell(partition)?.queue.as_mut()?.note_stored(&saved);
        Some(saved)
    }

    /// Like [`store_whole`](Self::store_whole), but of a large state it returns only what has changed.
    fn store_changes(&mut self, partition: PartitionId, shared: &Shared) -> Option<SavedQueue> {
        let changes = self.cell(partition)?.queue.as_mut()?.save_changes(shared.clocks());
        changes.map(|changes| self.storable(changes)).or_else(|| self.store_whole(partition, shared))
    }

    /// The reason of a reject can quote its message, and no codec encrypts the details.
    fn storable(&self, mut saved: SavedQueue) -> SavedQueue {
        if self.topic.spec.codec.encrypts() {
            saved.forget_reasons();
        }
        saved
    }
}

impl Queues {
    /// Makes the default group and `groups` forget the offsets from `end` on, where the open log of a partition ends.
    /// They know of such offsets only if the log has lost records, whose offsets new messages will get. So call it
    /// before the first commit to the partition. The result survives a power loss. Blocking.
    ///
    /// # Errors
    /// The state of the groups could not be read or written.
    pub fn cut(
        &self,
        spec: &TopicSpec,
        partition: PartitionId,
        end: Offset,
        groups: &[Group],
    ) -> Result<(), Error> {
        let cut = |saved: &mut BTreeMap<u64, SavedQueue>| {
            for group in groups.iter().filter(|group| group.start(partition) > end) {
                saved.entry(group.id).or_insert_with(|| SavedQueue::from_start(group.start(partition)));
            }
            saved.values_mut().map(|queue| usize::from(queue.cut(end))).sum::<usize>() > 0
        };
        let store = &self.shared.store;
        let details = self.shared.details(spec, partition).and_then(|details| {
            if cut(&mut details.saved.lock()) {
                tracing::warn!(topic = &*spec.name, %partition, %end, "consumers knew of messages beyond the end of the log");
            }
            let is_beyond = |stored: &[u8]| cut(&mut decode(stored).unwrap_or_default());
            store.cut_details(spec, partition, details, is_beyond)
        });
        details.and(store.cut_position(spec, partition, end))
    }
}

impl Shared {
    /// Returns the stored state of a partition. Reads it at the first call. Blocking.
    pub(super) fn details(
        self: &Arc<Self>,
        spec: &TopicSpec,
        partition: PartitionId,
    ) -> Result<Arc<PartitionDetails>, Error> {
        let (topic, key) = (spec.incarnation, (spec.incarnation, partition));
        if let Some(known) = self.known_details(topic, partition) {
            return Ok(known);
        }
        let bytes = self.store.consumer_details(spec, partition)?;
        let saved = decode(&bytes).unwrap_or_else(|error| {
            tracing::error!(
                topic = &*spec.name, %partition, %error,
                "the details of consumers cannot be read; messages will come again"
            );
            BTreeMap::new()
        });
        let read = PartitionDetails {
            topic,
            partition,
            shared: Arc::downgrade(self),
            saved: Mutex::new(saved),
            changed: Mutex::default(),
            behind: Mutex::default(),
            facts: Arc::default(),
        };
        // Another call may have read them meanwhile.
        Ok(Arc::clone(self.details.lock().entry(key).or_insert_with(|| Arc::new(read))))
    }

    /// Returns the stored state of a partition, if it was read.
    pub(super) fn known_details(
        &self,
        topic: Incarnation,
        partition: PartitionId,
    ) -> Option<Arc<PartitionDetails>> {
        self.details.lock().get(&(topic, partition)).cloned()
    }
}
