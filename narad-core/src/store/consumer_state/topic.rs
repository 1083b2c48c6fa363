//! Holds one topic's consumer positions that are newer than its files. Its lock is never held across file I/O.

use std::{
    collections::{HashMap, hash_map::Entry},
    sync::Arc,
};

use parking_lot::Mutex;

use super::{ConsumerDetails, ConsumerPosition, TrackedPosition};
use crate::{
    identity::{Incarnation, PartitionId},
    store::directory::Directory,
};

#[derive(Debug)]
pub(in crate::store) struct TopicPositions {
    pub(super) directory: Arc<Directory>,
    held: Mutex<HashMap<PartitionId, Arc<TrackedPosition>>>,
}

/// A change to record: a new position or new details.
#[derive(Debug)]
pub(in crate::store) enum Change {
    Position(ConsumerPosition),
    Details(Arc<dyn ConsumerDetails>),
}

/// The result of recording a change.
pub(super) enum Recorded {
    /// Nothing to do: the files have the change or soon will, or the incarnation is gone.
    Nothing,
    /// The change is newer than the position that the committer has written.
    Newer,
    /// The change is newer, and the committer does not have this position on its list yet.
    Unlisted(Arc<TrackedPosition>),
}

impl TopicPositions {
    pub(in crate::store) fn new(directory: Arc<Directory>) -> Self {
        Self { directory, held: Mutex::default() }
    }

    pub(in crate::store) fn is_empty(&self) -> bool {
        self.held.lock().is_empty()
    }

    /// Returns the position in memory, which may be newer than the files.
    pub(in crate::store) fn recorded(
        &self,
        id: Incarnation,
        partition: PartitionId,
    ) -> Option<ConsumerPosition> {
        let held = self.held.lock();
        held.get(&partition).filter(|tracked| tracked.incarnation == id)?.position()
    }

    /// Forgets the incarnation's consumers. None of their positions are written any more.
    pub(in crate::store) fn retire(&self, id: Incarnation) {
        self.held.lock().retain(|_, tracked| {
            let gone = tracked.incarnation == id;
            if gone {
                tracked.retire();
            }
            !gone
        });
    }

    /// Records a change. `phase` is called for a new partition.
    pub(super) fn record(
        &self,
        id: Incarnation,
        partition: PartitionId,
        change: Change,
        phase: impl FnOnce() -> u32,
    ) -> Recorded {
        let mut held = self.held.lock();
        // Check under the map's lock: a retirement first lists the incarnation as retired and then empties the map.
        if self.directory.is_retired(id) {
            return Recorded::Nothing;
        }
        let fresh = || Arc::new(TrackedPosition::new(id, partition, phase()));
        let tracked = match held.entry(partition) {
            Entry::Occupied(same) if same.get().incarnation == id => same.into_mut(),
            Entry::Occupied(mut other) => {
                other.get().retire();
                other.insert(fresh());
                other.into_mut()
            }
            Entry::Vacant(vacant) => vacant.insert(fresh()),
        };
        let mut memory = tracked.memory.lock();
        let was_dirty = match change {
            Change::Position(position) => {
                if memory.position.as_ref() == Some(&position) && (memory.dirty || memory.queued) {
                    return Recorded::Nothing;
                }
                memory.position = Some(position);
                std::mem::replace(&mut memory.dirty, true)
            }
            Change::Details(details) => memory.details.replace(details).is_some(),
        };
        let was_queued = std::mem::replace(&mut memory.queued, true);
        match (was_queued, was_dirty) {
            (false, _) => Recorded::Unlisted(tracked.clone()),
            (true, false) => Recorded::Newer,
            (true, true) => Recorded::Nothing,
        }
    }

    /// Drops the position from memory if the files hold it. Keeps it if it has changed meanwhile.
    pub(super) fn forget_if_written(&self, tracked: &Arc<TrackedPosition>) -> bool {
        let mut held = self.held.lock();
        let mut memory = tracked.memory.lock();
        if (memory.dirty || memory.details.is_some()) && !memory.retired {
            return false;
        }
        memory.queued = false;
        if held.get(&tracked.partition).is_some_and(|other| Arc::ptr_eq(other, tracked)) {
            held.remove(&tracked.partition);
        }
        true
    }
}
