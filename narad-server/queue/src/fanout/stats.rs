//! What the fan-out reports about a link, such as how far its child is behind.

use std::sync::Arc;

use narad_core::identity::{Incarnation, PartitionId};

/// The messages that a child has not received yet, including delayed ones that are not due.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct Lag {
    /// Messages of the parent that are not yet copied, summed over the partitions where this is known.
    pub messages: u64,
    /// True if the count is known for every partition.
    pub complete: bool,
    /// True if the count of a partition may be too high.
    pub is_upper_bound: bool,
}

impl Lag {
    /// Adds the lag in other partitions of the parent.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            messages: self.messages.saturating_add(other.messages),
            complete: self.complete && other.complete,
            is_upper_bound: self.is_upper_bound || other.is_upper_bound,
        }
    }
}

/// Statistics of one link since the process started.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct LinkStats {
    /// The parent.
    pub parent: Arc<str>,
    /// The incarnation of the parent.
    pub parent_id: Incarnation,
    /// The child.
    pub child: Arc<str>,
    /// Messages copied, including repeats.
    pub committed: u64,
    /// Messages that the child never receives, because retention deleted them first or they could not be read.
    pub dropped: u64,
    /// One entry for each partition of the parent.
    pub partitions: Vec<PartitionLag>,
}

/// The messages of one partition that a child has not received yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionLag {
    /// The parent's partition.
    pub partition: PartitionId,
    /// Messages that are not yet copied; `None` if the log would have to be opened to count them.
    pub messages: Option<u64>,
    /// True if that number may be too high.
    pub is_upper_bound: bool,
    /// How long the first of them has been due, in seconds.
    pub due_seconds: u64,
}
