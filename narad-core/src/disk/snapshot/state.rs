//! Tracks the files of an active snapshot through writes, renames and removals.

use std::{
    collections::{BTreeMap, HashMap},
    io,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};

use super::{old_bytes::OldBytes, reader::SnapshotFile};
use crate::{
    disk::{Disk, File, FileId, Metadata, OpenMode},
    sync::{
        Mutex, RwLock,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
};

/// The memory limit for saved old bytes. Files that are changed in place are small, except for the metadata of very
/// many topics.
const MAX_OLD_BYTES: usize = 64 << 20;
/// The maximum number of removed files that are held open until they are read.
const MAX_REMOVED: usize = 256;
/// A removed file up to this size is kept in memory instead.
const SMALL_FILE: u64 = 64 << 10;

/// A snapshot that is being read. Lock `renaming` first, then a file's `place`, then its `old`, then
/// `names` or `removed`.
#[derive(Debug)]
pub(super) struct SnapshotState {
    pub(super) disk: Arc<dyn Disk>,
    files: RwLock<HashMap<FileId, Arc<FileState>>>,
    /// The files that are not read yet, by their current paths.
    names: Mutex<BTreeMap<PathBuf, Arc<FileState>>>,
    /// Files that were removed and are not read yet, by their number.
    removed: Mutex<HashMap<usize, Arc<dyn File>>>,
    old_bytes: AtomicUsize,
    /// Held while files are renamed: each rename locks several places.
    renaming: Mutex<()>,
    has_ended: AtomicBool,
    failure: Mutex<Option<String>>,
}

#[derive(Debug)]
pub(super) struct FileState {
    number: usize,
    len: u64,
    place: Mutex<Place>,
    old: Mutex<OldBytes>,
}

/// Where a file is now.
#[derive(Debug)]
enum Place {
    At(PathBuf),
    /// The file was unlinked. It is held open, or saved completely in memory.
    Removed,
}

impl SnapshotState {
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        dir: &Path,
        found: Vec<(PathBuf, Metadata)>,
    ) -> io::Result<(Self, Vec<SnapshotFile>)> {
        let (mut files, mut names, mut listed) = (HashMap::new(), BTreeMap::new(), Vec::new());
        for (number, (path, Metadata { len, id, .. })) in found.into_iter().enumerate() {
            let cannot =
                || io::Error::new(io::ErrorKind::Unsupported, "this disk cannot tell its files apart");
            let place = dir.join(&path);
            let state = Arc::new(FileState {
                number,
                len,
                place: Mutex::new(Place::At(place.clone())),
                old: Mutex::default(),
            });
            files.insert(id.ok_or_else(cannot)?, Arc::clone(&state));
            names.insert(place, Arc::clone(&state));
            listed.push(SnapshotFile { path, len, is_sealed: false, state });
        }
        let taken = Self {
            disk,
            files: RwLock::new(files),
            names: Mutex::new(names),
            removed: Mutex::default(),
            old_bytes: AtomicUsize::new(0),
            renaming: Mutex::default(),
            has_ended: AtomicBool::new(false),
            failure: Mutex::default(),
        };
        Ok((taken, listed))
    }

    // ---- called before and during changes

    /// Returns true while disk changes must still save old content for the snapshot.
    pub(super) fn is_active(&self) -> bool {
        !self.has_ended.load(Relaxed)
    }

    /// Keeps the bytes that a change of `file` is about to destroy.
    pub(super) fn keep_bytes(&self, file: &dyn File, range: Range<u64>) {
        let kept = file.id().and_then(|id| {
            let state = id.and_then(|id| self.files.read().get(&id).cloned());
            state.map_or(Ok(()), |state| self.keep(&state, file, range))
        });
        if let Err(error) = kept {
            self.give_up(&format!("the old content of a file cannot be kept: {error}"));
        }
    }

    fn keep(&self, state: &FileState, file: &dyn File, range: Range<u64>) -> io::Result<()> {
        let range = range.start.min(state.len)..range.end.min(state.len);
        let mut old = state.old.lock();
        let bytes = old.keep(file, range)?;
        // Under the lock, because the reader subtracts what it frees.
        if self.old_bytes.fetch_add(bytes, Relaxed) + bytes > MAX_OLD_BYTES {
            self.give_up("too much has changed since; the target is too slow");
        }
        Ok(())
    }

    /// Notes that `file` was opened at `path`. A disk that wraps another one may give a file a new id when it is first
    /// used.
    pub(super) fn note_opened(&self, path: &Path, file: &dyn File) {
        let state = self.names.lock().get(path).cloned();
        if let Some(state) = state
            && let Ok(Some(id)) = file.id()
        {
            self.files.write().entry(id).or_insert(state);
        }
    }

    /// Returns true if the content of `file` is needed.
    pub(super) fn needs(&self, file: &dyn File) -> bool {
        let Ok(Some(id)) = file.id() else { return true };
        let state = self.files.read().get(&id).cloned();
        state.is_some_and(|state| self.removed.lock().contains_key(&state.number))
    }

    /// Removes a file. Its content stays until it is read.
    pub(super) fn remove(&self, path: &Path, remove: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let Some(state) = self.names.lock().get(path).cloned() else { return remove() };
        let mut place = state.place.lock();
        self.hold(&state, path);
        remove()?;
        *place = Place::Removed;
        self.names.lock().remove(path);
        Ok(())
    }

    /// Renames a file or directory. The content of a file that is replaced stays until it is read.
    pub(super) fn rename(
        &self,
        from: &Path,
        to: &Path,
        rename: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let _renaming = self.renaming.lock();
        let (moved, replaced) = {
            let names = self.names.lock();
            let below = names.range(from.to_owned()..).take_while(|(path, _)| path.starts_with(from));
            let moved: Vec<_> = below.map(|(path, state)| (path.clone(), Arc::clone(state))).collect();
            (moved, names.get(to).cloned().filter(|_| from != to))
        };
        // The reader must not look up a file in the middle of its rename.
        let mut places: Vec<_> = moved.iter().map(|(_, state)| state.place.lock()).collect();
        let mut replaced = replaced.as_ref().map(|state| {
            let place = state.place.lock();
            self.hold(state, to);
            place
        });
        rename()?;
        let mut names = self.names.lock();
        if let Some(place) = &mut replaced {
            **place = Place::Removed;
            names.remove(to);
        }
        for ((path, state), place) in moved.iter().zip(&mut places) {
            let rest = path.strip_prefix(from).unwrap_or(path);
            let now = if rest.as_os_str().is_empty() { to.to_owned() } else { to.join(rest) };
            names.remove(path);
            names.insert(now.clone(), Arc::clone(state));
            **place = Place::At(now);
        }
        Ok(())
    }

    /// Keeps the content of a file readable after the file is unlinked.
    fn hold(&self, state: &FileState, path: &Path) {
        let held = if state.len <= SMALL_FILE {
            let file = self.disk.open(path, OpenMode::Read);
            file.and_then(|file| self.keep(state, &*file, 0..state.len))
        } else if self.removed.lock().len() >= MAX_REMOVED {
            Err(io::Error::other(
                "retention or compaction removed too many files since; the target is too slow",
            ))
        } else {
            // A file that is only in a bucket gets a local copy when it is opened for writing and then used.
            self.disk.open(path, OpenMode::ReadWrite).and_then(|file| {
                file.read_at(&mut [0], 0)?;
                self.removed.lock().insert(state.number, file.into());
                Ok(())
            })
        };
        if let Err(error) = held {
            self.give_up(&format!("{} is about to be removed and cannot be kept: {error}", path.display()));
        }
    }

    /// Aborts the snapshot because old content could not be saved.
    pub(super) fn give_up(&self, reason: &str) {
        self.failure.lock().get_or_insert_with(|| reason.to_owned());
        self.end();
    }

    // ---- called by the reader

    /// Ends the snapshot: no more old content is saved.
    pub(super) fn end(&self) {
        self.has_ended.store(true, Relaxed);
        let removed = std::mem::take(&mut *self.removed.lock());
        drop(removed);
        self.files.write().clear();
        self.names.lock().clear();
    }

    /// Fails if the snapshot was aborted.
    pub(super) fn check(&self) -> io::Result<()> {
        match &*self.failure.lock() {
            Some(reason) => Err(io::Error::other(format!("the snapshot was given up: {reason}"))),
            None => Ok(()),
        }
    }

    /// Opens a file for reading. `None` if all of it is kept in memory.
    pub(super) fn open(&self, state: &FileState) -> io::Result<Option<Arc<dyn File>>> {
        match &*state.place.lock() {
            Place::At(path) => self.disk.open(path, OpenMode::Read).map(|file| Some(file.into())),
            Place::Removed => Ok(self.removed.lock().get(&state.number).cloned()),
        }
    }

    /// Hard-links a file, unless it has been unlinked.
    pub(super) fn link(&self, state: &FileState, to: &Path) -> io::Result<()> {
        match &*state.place.lock() {
            Place::At(path) => self.disk.link(path, to),
            Place::Removed => Err(io::ErrorKind::NotFound.into()),
        }
    }

    /// Reads the next bytes of a file as of the snapshot.
    pub(super) fn read(
        &self,
        state: &FileState,
        file: Option<&dyn File>,
        buf: &mut [u8],
    ) -> io::Result<usize> {
        let mut old = state.old.lock();
        let wanted = usize::try_from(state.len - old.read_to()).unwrap_or(usize::MAX).min(buf.len());
        let freed = old.read(file, buf.get_mut(..wanted).unwrap_or_default())?;
        drop(old);
        self.old_bytes.fetch_sub(freed, Relaxed);
        // If the snapshot was aborted meanwhile, a change may have overwritten these bytes before they were read.
        self.check()?;
        Ok(wanted)
    }

    /// Releases a file that the reader no longer needs.
    pub(super) fn forget(&self, state: &FileState) {
        let place = state.place.lock();
        let freed = state.old.lock().forget_before(state.len);
        self.old_bytes.fetch_sub(freed, Relaxed);
        match &*place {
            Place::At(path) => drop(self.names.lock().remove(path)),
            Place::Removed => {
                let removed = self.removed.lock().remove(&state.number);
                drop(place);
                if let Some(file) = removed {
                    free_in_steps(&*file);
                }
            }
        }
    }
}

/// Frees the space of a removed file. If the file system frees much at once, every concurrent fsync waits for it.
fn free_in_steps(file: &dyn File) {
    const STEP: u64 = 4 << 20;
    if !matches!(file.is_unlinked(), Ok(true)) {
        return;
    }
    let mut len = file.len().unwrap_or_default();
    while len > STEP {
        len -= STEP;
        if file.set_len(len).is_err() {
            return;
        }
    }
}
