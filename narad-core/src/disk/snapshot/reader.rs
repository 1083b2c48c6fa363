//! Reads a snapshot.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, Weak},
    time::Duration,
};

use super::state::{FileState, SnapshotState};
use crate::disk::{File, read_throttle::Beside};

/// Bytes read at a time during commits. A commit waits for at most one such read of each reader.
const STEP: usize = 256 << 10;

/// A point-in-time view of all files in a directory. The live files can change while the snapshot is read.
///
/// The broker keeps what the reader has not read yet, so read each file once, and without delay: see
/// [`open`](Self::open). Drop the snapshot as soon as possible.
#[derive(Debug)]
pub struct Snapshot {
    pub(super) taken: Arc<SnapshotState>,
    pub(super) beside: Beside,
    pub(super) dirs: Vec<PathBuf>,
    pub(super) files: Vec<SnapshotFile>,
    pub(super) others: Vec<PathBuf>,
    pub(super) paused: Duration,
}

/// Aborts a [`Snapshot`] from another thread, for example because its reader hangs.
#[derive(Debug, Clone)]
pub struct SnapshotAbort(Weak<SnapshotState>);

impl SnapshotAbort {
    /// Makes further reads of the snapshot fail with `reason`. No more old content is kept, and another snapshot can
    /// be taken.
    pub fn abort(&self, reason: &str) {
        if let Some(taken) = self.0.upgrade() {
            taken.give_up(reason);
        }
    }
}

/// A file in a [`Snapshot`].
#[derive(Debug, Clone)]
pub struct SnapshotFile {
    pub(super) path: PathBuf,
    pub(super) len: u64,
    pub(super) is_sealed: bool,
    pub(super) state: Arc<FileState>,
}

impl SnapshotFile {
    /// Returns the path, relative to the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the number of bytes.
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Returns true if the file never changes again, so that a link to it is as good as a copy.
    pub fn is_sealed(&self) -> bool {
        self.is_sealed
    }

    pub(crate) fn seal(&mut self) {
        self.is_sealed = true;
    }

    /// Returns true if the file is empty.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }
}

impl Snapshot {
    /// Returns the paths of the directories, relative to the snapshot's root. Parents come before their children.
    pub fn dirs(&self) -> &[PathBuf] {
        &self.dirs
    }

    /// Returns a handle that aborts this snapshot.
    pub fn abort_handle(&self) -> SnapshotAbort {
        SnapshotAbort(Arc::downgrade(&self.taken))
    }

    /// Returns the regular files.
    pub fn files(&self) -> &[SnapshotFile] {
        &self.files
    }

    pub(crate) fn files_mut(&mut self) -> &mut [SnapshotFile] {
        &mut self.files
    }

    /// Returns the paths of everything else, such as links. A snapshot does not have their content.
    pub fn others(&self) -> &[PathBuf] {
        &self.others
    }

    /// Returns how long disk changes were blocked while the snapshot was taken.
    pub fn paused(&self) -> Duration {
        self.paused
    }

    /// Opens a file to read it once, from its beginning. When the reader is dropped, the file is forgotten and cannot
    /// be read again.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub fn open(&self, file: &SnapshotFile) -> io::Result<SnapshotReader<'_>> {
        self.taken.check()?;
        let opened = self.taken.open(&file.state)?;
        Ok(SnapshotReader { snapshot: self, state: Arc::clone(&file.state), file: opened })
    }

    /// Saves the files called `name` now, because they may be removed without the snapshot's knowledge. `dir` is its root.
    pub(crate) fn save_all(&self, dir: &Path, name: &str) -> io::Result<()> {
        let mut named = self.files().iter().filter(|file| file.path().ends_with(name));
        named.try_for_each(|file| self.taken.remove(&dir.join(file.path()), || Ok(())))
    }

    /// Hard-links a file to `to` instead of reading it. Use this only for a file that never changes.
    ///
    /// # Errors
    /// The file has been unlinked, or the disk cannot link it there. It can still be read.
    pub fn link(&self, file: &SnapshotFile, to: &Path) -> io::Result<()> {
        self.taken.check()?;
        self.taken.link(&file.state, to)?;
        self.taken.forget(&file.state);
        Ok(())
    }

    /// Fails if the snapshot was aborted because the broker could not keep the old content. Data read before that is
    /// correct.
    ///
    /// # Errors
    /// The reason for the abort.
    pub fn check(&self) -> io::Result<()> {
        self.taken.check()
    }
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        self.taken.end();
    }
}

/// Reads a file of a [`Snapshot`].
#[derive(Debug)]
pub struct SnapshotReader<'a> {
    snapshot: &'a Snapshot,
    state: Arc<FileState>,
    file: Option<Arc<dyn File>>,
}

impl SnapshotReader<'_> {
    /// Reads the next bytes into `buf`. Returns the number of bytes, which is 0 only at the end of the file.
    ///
    /// # Errors
    /// The file cannot be read, or the snapshot was aborted.
    pub fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let len = if self.snapshot.beside.commits() {
            self.snapshot.beside.give_way();
            buf.len().min(STEP)
        } else {
            buf.len()
        };
        let buf = buf.get_mut(..len).unwrap_or_default();
        let taken = &self.snapshot.taken;
        taken.read(&self.state, self.file.as_deref(), buf).or_else(|error| {
            taken.check()?;
            // A file that is only in a bucket can be read through another descriptor after its removal.
            self.file = taken.open(&self.state).map_err(|_| error)?;
            taken.read(&self.state, self.file.as_deref(), buf)
        })
    }
}

impl Drop for SnapshotReader<'_> {
    fn drop(&mut self) {
        self.snapshot.taken.forget(&self.state);
    }
}
