//! A snapshot of the data directory, for a backup.

use std::path::{Path, PathBuf};

use super::{Store, layout::is_of_the_machine};
use crate::{
    Error, Result,
    disk::{Snapshot, SnapshotFile},
    log::segment_base,
};

impl Store {
    /// Takes a snapshot of the data directory: what a `kill -9` would leave at this instant. Opened by another store,
    /// it recovers as after a crash. It has everything that was committed before this call.
    ///
    /// Disk changes are blocked until all files are listed, and resume while the snapshot is read. Blocking.
    ///
    /// # Errors
    /// `Closed`; `Io` with `ResourceBusy` while another snapshot is read, with `TimedOut` if a change takes too long,
    /// and with any error of listing the directory.
    pub fn snapshot(&self) -> Result<Snapshot> {
        self.inner.check_open()?;
        let root = self.inner.layout.root();
        let taken = self.inner.runtime.snapshot(root, &is_of_the_machine);
        let mut snapshot = taken.map_err(|error| Error::io("snapshot", root, error))?;
        // narad-bucket removes this marker on the disk below, when a topic moves to the bucket.
        snapshot.save_all(root, "NOT-IN-BUCKET").map_err(|error| Error::io("snapshot", root, error))?;
        mark_sealed(snapshot.files_mut());
        Ok(snapshot)
    }
}

/// Marks the segments that never change again: those followed by a segment that has frames. The writer cuts a segment
/// for the last time before it writes to the next one.
fn mark_sealed(files: &mut [SnapshotFile]) {
    let mut with_frames: Option<PathBuf> = None;
    // The files of a directory follow each other, in the order of their names.
    for file in files.iter_mut().rev() {
        if file.path().file_name().and_then(segment_base).is_none() {
            continue;
        }
        let dir = file.path().parent().unwrap_or(Path::new("")).to_owned();
        if with_frames.as_ref() == Some(&dir) {
            file.seal();
        } else if !file.is_empty() {
            with_frames = Some(dir);
        }
    }
}
