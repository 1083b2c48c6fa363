//! The statistics of a `BucketDisk`.

use std::time::Duration;

/// Statistics on the changes sent to the bucket since startup, and on those still pending.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Figures {
    /// The bytes of all files that the bucket keeps.
    pub kept_bytes: u64,
    /// The number of writes that sent changes to the bucket.
    pub writes: u64,
    /// The total size of the writes.
    pub written_bytes: u64,
    /// The total duration of the writes.
    pub write_time: Duration,
    /// Bytes of changes that the bucket does not have yet.
    pub waiting_bytes: usize,
    /// How long the bucket has been unresponsive; zero if it responds.
    pub away_for: Duration,
}
