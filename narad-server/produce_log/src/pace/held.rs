//! Compares the messages that the lanes hold with their limits.

use crate::ProduceLogOptions;

/// One partition may use only an eighth of the memory, so that a slow partition leaves room for others.
pub(crate) const LANE_SHARE: usize = 8;

/// An amount of messages in memory.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Held {
    pub(crate) records: usize,
    pub(crate) bytes: usize,
}

impl Held {
    /// Returns true if this is at least one `share` of the memory of all lanes.
    pub(crate) fn fills(self, share: usize, options: &ProduceLogOptions) -> bool {
        self.records >= options.memory_records / share || self.bytes >= options.memory_bytes / share
    }
}
