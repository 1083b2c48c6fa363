//! The part of a link that the fan-out needs. The metastore's record of a link holds more.

use std::sync::Arc;

use narad_core::{
    Error,
    format::Offset,
    identity::{Incarnation, PartitionId},
    internal::FanoutCursor,
    store::{Store, TopicSpec},
};

/// A parent topic whose messages are copied to a child topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    /// The parent topic.
    pub parent: Arc<str>,
    /// The parent's incarnation.
    pub parent_id: Incarnation,
    /// The number of the parent's partitions.
    pub parent_partitions: u32,
    /// The child topic.
    pub child: Arc<str>,
    /// The child's incarnation.
    pub child_id: Incarnation,
    /// Distinguishes this attachment from every earlier and later one.
    pub epoch: u64,
    /// How long a message waits before it is copied, in milliseconds.
    pub delay_ms: u64,
    /// The first offset to copy, by partition of the parent. Partitions beyond the list are copied from their start.
    pub starts: Arc<[Offset]>,
}

impl Link {
    /// Moves the child back to `end`, where the open log of a partition ends, if it is beyond that. New messages will
    /// get the offsets of the records that the log has lost, so call it before the first commit. The result survives a
    /// power loss. Blocking.
    ///
    /// # Errors
    /// The child's cursor could not be read or written.
    pub fn cut(
        &self,
        store: &Store,
        parent: &TopicSpec,
        partition: PartitionId,
        end: Offset,
    ) -> Result<(), Error> {
        if self.position(store, parent, partition)? <= end {
            return Ok(());
        }
        store.record_fanout_cursor(parent, partition, &self.child, self.cursor(partition, end))
    }

    /// Returns where copying resumes according to the cursor file. Ignores the file of another attachment. Blocking.
    pub(super) fn position(
        &self,
        store: &Store,
        parent: &TopicSpec,
        partition: PartitionId,
    ) -> Result<Offset, Error> {
        let stored = store.fanout_cursor(parent, partition, &self.child)?;
        let ours = stored.filter(|stored| stored.epoch == self.cursor(partition, stored.next).epoch);
        Ok(ours.map_or_else(|| self.start(partition), |cursor| cursor.next))
    }

    /// Returns the cursor to store for `next`. It lies before the start only if the log has lost records. The inverted
    /// epoch tells such a cursor from an old file that has the same epoch by chance.
    pub(super) fn cursor(&self, partition: PartitionId, next: Offset) -> FanoutCursor {
        FanoutCursor { epoch: if next < self.start(partition) { !self.epoch } else { self.epoch }, next }
    }

    fn start(&self, partition: PartitionId) -> Offset {
        self.starts.get(partition.0 as usize).copied().unwrap_or(Offset::ZERO)
    }
}
