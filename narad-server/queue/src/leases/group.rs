//! Identifies consumer groups and their queues.

use std::sync::Arc;

use narad_core::{
    format::Offset,
    identity::{Incarnation, PartitionId},
};

use super::QueueTopic;

/// A consumer group of a topic. Consumers that name no group belong to the default group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Group {
    /// Distinguishes this group from every earlier and later one of the topic; 0 for the default group.
    pub id: u64,
    /// Its name; empty for the default group.
    pub name: Arc<str>,
    /// The first offset that it gets, by partition. In partitions beyond the list it begins with the first message.
    pub starts: Arc<[Offset]>,
}

impl Group {
    /// Returns true for the default group.
    pub fn is_default(&self) -> bool {
        self.id == 0
    }

    /// Returns the first offset that the group gets.
    pub(super) fn start(&self, partition: PartitionId) -> Offset {
        self.starts.get(partition.0 as usize).copied().unwrap_or_default()
    }

    /// Returns where the group begins in a log whose oldest message is `oldest`. If no start was recorded for a named
    /// group, it is not known what was deleted before the group existed. Nothing counts as lost then.
    pub(super) fn first(&self, partition: PartitionId, oldest: Offset) -> Offset {
        if !self.is_default() && self.starts.is_empty() { oldest } else { self.start(partition) }
    }
}

impl QueueTopic {
    pub(super) fn id(&self) -> QueueId {
        QueueId { topic: self.spec.incarnation, group: self.group.id }
    }
}

/// Names the queue of one group of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct QueueId {
    pub(super) topic: Incarnation,
    /// As in [`Group::id`].
    pub(super) group: u64,
}
