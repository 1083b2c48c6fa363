//! Counts the writes that memory holds until a checkpoint, and says when they are too many.
//!
//! A node has a disk for each of its shards, so the limits also look at the sum of all disks.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

/// Make a checkpoint when the log has this many entries. A start reads each of them, and those that arrive during the
/// checkpoint.
const LOG_ENTRIES: u64 = 800;
/// Make a checkpoint when the logs of all disks have this many bytes.
const LOG_BYTES: u64 = 64 << 20;
/// Writes wait while the logs of all disks have this many bytes.
const FULL_BYTES: u64 = 384 << 20;
/// A disk below this size ignores both limits of bytes, so that another disk's failing checkpoints cannot stop it.
const OWN_BYTES: u64 = 16 << 20;

/// The size of a part of the log.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LogSize {
    pub(super) entries: u64,
    pub(super) bytes: u64,
}

impl LogSize {
    /// Counts an entry with a payload of `len` bytes.
    pub(super) fn add(&mut self, len: usize) {
        self.entries += 1;
        self.bytes += len as u64;
    }
}

/// The entries of one disk that no checkpoint has stored.
#[derive(Debug, Default)]
pub(super) struct Held {
    size: LogSize,
    all_bytes: Arc<AtomicU64>,
}

impl Held {
    pub(super) fn new(size: LogSize, all_bytes: Arc<AtomicU64>) -> Self {
        all_bytes.fetch_add(size.bytes, Relaxed);
        Self { size, all_bytes }
    }

    pub(super) fn size(&self) -> LogSize {
        self.size
    }

    pub(super) fn add(&mut self, len: usize) {
        self.size.add(len);
        self.all_bytes.fetch_add(len as u64, Relaxed);
    }

    pub(super) fn free(&mut self, stored: LogSize) {
        self.size.entries -= stored.entries;
        self.size.bytes -= stored.bytes;
        self.all_bytes.fetch_sub(stored.bytes, Relaxed);
    }

    /// Returns true if it is time for a checkpoint.
    pub(super) fn is_long(&self) -> bool {
        self.size.entries >= LOG_ENTRIES || self.reaches(LOG_BYTES)
    }

    /// Returns true if writes must wait for a checkpoint.
    pub(super) fn is_full(&self) -> bool {
        self.reaches(FULL_BYTES)
    }

    fn reaches(&self, limit: u64) -> bool {
        self.size.bytes >= OWN_BYTES && self.all_bytes.load(Relaxed) >= limit
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.free(self.size);
    }
}
