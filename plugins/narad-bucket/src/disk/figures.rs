//! The statistics of a `BucketDisk`.

use std::time::Duration;

/// What was sent to the bucket since the start, and what waits.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Figures {
    /// The bytes of all files that the bucket keeps.
    pub kept_bytes: u64,
    /// The writes of changes.
    pub writes: u64,
    /// Their bytes.
    pub written_bytes: u64,
    /// How long they took, added up.
    pub write_time: Duration,
    /// Bytes of changes that the bucket does not have yet.
    pub waiting_bytes: usize,
    /// How long the bucket has not answered; zero if it does.
    pub away_for: Duration,
}
