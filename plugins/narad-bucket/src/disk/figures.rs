//! The statistics of a `BucketDisk`.

use std::{sync::atomic::Ordering, time::Duration};

use super::state::Shared;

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
    /// The time since the last checkpoint that has also deleted what it supersedes; zero if nothing has changed since.
    pub checkpoint_age: Duration,
    /// The bytes that checkpoints have written.
    pub checkpoint_bytes: u64,
    /// How often a local file was found damaged, and repaired from the bucket.
    pub repairs: u64,
}

impl Shared {
    pub(super) fn figures(&self) -> Figures {
        let (away_for, checkpoint_age) = (self.away_for(), self.checkpoint_age());
        let checkpoint_bytes = self.objects.lock().written_bytes;
        let state = self.state.lock();
        let sending = state.sending.as_ref().map_or(0, |sending| sending.len);
        let (writes, written_bytes, write_time) = state.sent;
        let kept = state.tree.files().filter(|(_, file)| !file.is_excluded);
        Figures {
            kept_bytes: kept.map(|(_, file)| file.len).sum(),
            writes,
            written_bytes,
            write_time,
            waiting_bytes: state.queue_bytes + sending,
            away_for,
            checkpoint_age,
            checkpoint_bytes,
            repairs: self.repairs.load(Ordering::Relaxed),
        }
    }
}
