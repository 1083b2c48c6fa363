//! Compares the messages that the lanes hold with their limits.

use crate::ProduceLogOptions;

/// So many bytes are worth an fsync even if no reader waits for them.
const ENOUGH: usize = 512 << 10;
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

    /// Returns true if this ends the leisure of one lane: it is worth an fsync, or the lane would soon spill.
    pub(crate) fn hurries_lane(self, options: &ProduceLogOptions) -> bool {
        self.bytes >= ENOUGH || self.fills(2 * LANE_SHARE, options)
    }

    /// Returns true if this sum of all lanes ends their leisure. The other half of the memory is for what arrives until
    /// the commits begin.
    pub(crate) fn hurries_all(self, options: &ProduceLogOptions) -> bool {
        self.fills(2, options)
    }
}
