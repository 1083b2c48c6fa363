//! The status that a broker reports for each backup.

use std::time::Duration;

/// The status of a backup. The byte counts grow while it runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupReport {
    /// Its id.
    pub id: String,
    /// The directory or URL.
    pub to: String,
    /// When it began, in Unix milliseconds.
    pub begun_at_ms: i64,
    /// How long it has taken.
    pub took: Duration,
    /// Its state.
    pub state: BackupState,
    /// The number of files.
    pub files: u64,
    /// The bytes of all files.
    pub total_bytes: u64,
    /// The bytes of files that were linked instead of copied.
    pub linked_bytes: u64,
    /// The bytes of files that were copied.
    pub copied_bytes: u64,
}

/// The state of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BackupState {
    /// It is being written.
    Running,
    /// It is complete and durable.
    Done {
        /// The number of topics in it.
        topics: usize,
        /// The number of links and other entries that are not in it. The manifest names them.
        left_out: usize,
        /// How long writes of the broker had to wait for the snapshot.
        paused: Duration,
    },
    /// It failed. What it had written was removed as far as possible.
    Failed {
        /// The reason.
        error: String,
    },
}
