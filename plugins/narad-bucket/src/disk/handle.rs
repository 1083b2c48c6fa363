//! `BucketDisk`: opens the directory, and implements `Disk` and `Replica` for it.

use std::{
    collections::BTreeMap,
    fmt, io,
    path::{Path, PathBuf},
    pin::Pin,
    slice,
    sync::Arc,
    time::Duration,
};

use narad_core::{
    disk::{DirEntry, Disk, File, FileId, FileKind, Metadata, OpenMode},
    internal::{Replica, if_there, parent_of},
};
use object_store::ObjectStore;
use tokio::task::JoinHandle;

use super::{
    Figures,
    change::{Exclude, Kind, Rename},
    copy::{LocalCopy, is_unfinished},
    file::OpenFile,
    local_file::LocalFile,
    restore,
    state::{Shared, replaced},
    tree::{FileState, below},
};
use crate::{Error, Options, SharedLog};

/// The local disk and the directory on it.
#[derive(Debug, Clone)]
pub struct Local {
    /// The disk.
    pub disk: Arc<dyn Disk>,
    /// The directory that is kept in the bucket. Created if it is missing.
    pub dir: PathBuf,
}

/// A disk that keeps one directory in a bucket. Other paths are on the local disk only.
///
/// ```
/// use std::sync::Arc;
///
/// use narad_bucket::{BucketDisk, Local, Options};
/// use narad_core::{disk::Disk, internal::FileExt, disk::OpenMode, disk::OsDisk};
/// use object_store::{memory::InMemory, path::Path};
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let (bucket, prefix) = (Arc::new(InMemory::new()), Path::from("narad"));
/// # let scratch = std::env::temp_dir().join(format!("narad-bucket-{}", std::process::id()));
/// let (dir, other_dir) = (scratch.join("one"), scratch.join("other"));
/// let local = Local { disk: Arc::new(OsDisk), dir: dir.clone() };
/// let disk = BucketDisk::open(local, bucket.clone(), &prefix, Options::default()).await?;
/// let file = disk.open(&dir.join("0.log"), OpenMode::CreateNew)?;
/// tokio::task::spawn_blocking(move || {
///     file.write_all_at(b"a message", 0).map_err(|(_, error)| error)?;
///     file.sync_data()
/// })
/// .await??;
///
/// // The machine is lost. Another one goes on.
/// let local = Local { disk: Arc::new(OsDisk), dir: other_dir.clone() };
/// let disk = BucketDisk::open(local, bucket, &prefix, Options::default()).await?;
/// assert_eq!(disk.metadata(&other_dir.join("0.log"))?.len, 9);
/// # std::fs::remove_dir_all(scratch)?;
/// # Ok(())
/// # }
/// ```
pub struct BucketDisk {
    pub(super) shared: Arc<Shared>,
    pub(super) tasks: Vec<JoinHandle<()>>,
}

impl fmt::Debug for BucketDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BucketDisk").field("dir", &self.shared.dir).finish_non_exhaustive()
    }
}

impl Drop for BucketDisk {
    fn drop(&mut self) {
        self.abandon();
    }
}

impl BucketDisk {
    /// Takes the directory over from its owner, if it has one, and brings the local copy up to date. If the bucket has
    /// nothing below `prefix`, the content of the local directory goes there first. So it does if the bucket has lost an
    /// object, and the directory is a complete copy from the last owner, written since the machine started.
    ///
    /// Must be called within a tokio runtime with more than one thread. The calls of the disk may block; do not call
    /// them in async code.
    ///
    /// # Errors
    /// The errors of [`SharedLog::take_over`], and `Directory` if the local directory cannot be used, is ahead of
    /// the bucket, or cannot replace a lost object. Once this call has stopped the old owner, it waits for a store that
    /// does not answer, so that no retry stops an owner again.
    pub async fn open(
        local: Local,
        store: Arc<dyn ObjectStore>,
        prefix: &object_store::path::Path,
        options: Options,
    ) -> Result<Self, Error> {
        restore::Opening::prepare(local, store, prefix, options).await?.finish().await
    }

    pub(super) fn start(shared: Arc<Shared>) -> Self {
        let tasks = vec![
            tokio::spawn(Arc::clone(&shared).keep_sending()),
            tokio::spawn(Arc::clone(&shared).keep_up()),
        ];
        Self { shared, tasks }
    }

    /// The log of changes.
    pub fn log(&self) -> &SharedLog {
        &self.shared.log
    }

    /// Returns statistics on the changes sent to the bucket since startup, and on those still pending.
    pub fn figures(&self) -> Figures {
        self.shared.figures()
    }

    /// Sends all changes to the bucket, makes a checkpoint and gives the directory up, so that the next start is quick.
    /// Call it when every file is closed. No file can be changed after that.
    ///
    /// # Errors
    /// `Replaced`, and `Unavailable` if the bucket did not answer. The next owner then does what is left.
    pub async fn close(&self) -> Result<(), Error> {
        Box::pin(self.shared.last_checkpoint()).await?;
        let cleaned = self.shared.clean_up().await;
        self.shared.log.end().await.and(cleaned)
    }

    /// Sends no more changes, as after a crash. Calls that wait for the bucket fail, and so do later changes.
    pub fn abandon(&self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }

    /// Like [`close`](Self::close), but takes at most `time`. The checkpoint gets half of it, and is otherwise left to the
    /// next owner. So are old objects that are not deleted in time.
    ///
    /// # Errors
    /// `Replaced`, and `Unavailable` if the bucket lacks the last changes or the next owner has to wait for its turn.
    pub async fn close_within(&self, time: Duration) -> Result<(), Error> {
        self.shared.close_within(time).await
    }
}

/// Returns the id of a file. It does not change when the local copy is evicted or fetched.
pub(super) fn id_of(file: u64) -> FileId {
    FileId { device: u64::MAX, number: file }
}

fn taken(path: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::AlreadyExists, format!("{} exists", path.display()))
}

impl Disk for BucketDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        let shared = &self.shared;
        let Some(name) = shared.name_of(path)? else { return self.open_local(path, mode) };
        if mode == OpenMode::CreateNew {
            return shared.with_room(|| self.create(path, &name));
        }
        match shared.find_or_add(&name, path)? {
            Some(file) => Ok(Box::new(OpenFile::open(shared, file, mode)?.fetched()?)),
            None => shared.local.open(path, mode),
        }
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        let shared = &self.shared;
        if !path.starts_with(&shared.dir) {
            return shared.local.create_dir(path);
        }
        let Some(name) = shared.name_of(path)? else {
            return shared.with_room(|| shared.local.create_dir(path));
        };
        shared.with_room(|| {
            let _names = shared.names.lock();
            if shared.is_kept_dir(&name) {
                return Err(taken(path));
            }
            shared.in_kept_dir(parent_of(path), || shared.local.create_dir(path))?;
            if shared.state.lock().tree.excluded_id(&name).is_some() {
                let id = shared.mark_new(path)?;
                shared.record(Kind::Exclude(Exclude { path: name.clone(), id }))?;
            }
            shared.list_folders(slice::from_ref(&name));
            shared.record(Kind::CreateDir(name.clone()))
        })
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let shared = &self.shared;
        let Some(name) = shared.name_of(path)?.filter(|name| shared.is_kept_dir(name)) else {
            return shared.local.list(path);
        };
        // The disk can have more: what stays on this machine, and what a user has added.
        let mut local = if_there(shared.local.list(path))?.unwrap_or_default();
        local.retain(|entry| !is_unfinished(entry));
        let mut entries: BTreeMap<_, _> = local.into_iter().map(|entry| (entry.name, entry.kind)).collect();
        let state = shared.state.lock();
        let kept =
            state.tree.children(&name).filter(|(child, _)| !state.tree.is_excluded(&below(&name, child)));
        entries.extend(kept.map(|(child, name)| (child.into(), name.kind())));
        Ok(entries.into_iter().map(|(name, kind)| DirEntry { name, kind }).collect())
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        let shared = &self.shared;
        let Some(name) = shared.name_of(path)? else { return shared.local.metadata(path) };
        let Some(number) = shared.find(&name) else {
            return shared.in_kept_dir(path, || shared.local.metadata(path));
        };
        let id = Some(id_of(number));
        let kept = |file: &FileState| {
            let (kind, len, modified_ms) = (FileKind::File, file.visible_len(), file.modified_ms);
            (!file.is_excluded).then_some(Metadata { kind, len, modified_ms, id })
        };
        match shared.with_file(number, kept).flatten() {
            Some(metadata) => Ok(metadata),
            None => Ok(Metadata { id, ..shared.local.metadata(path)? }),
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let shared = &self.shared;
        let (Some(from_name), Some(to_name)) = (shared.name_of(from)?, shared.name_of(to)?) else {
            return shared.local.rename(from, to);
        };
        if shared.crosses_border(&from_name, &to_name) {
            let reason = format!("the bucket keeps only one of {} and {}", from.display(), to.display());
            return Err(io::Error::new(io::ErrorKind::CrossesDevices, reason));
        }
        let _names = shared.names.lock();
        if shared.is_kept_dir(&to_name) && shared.state.lock().tree.children(&to_name).next().is_some() {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        if shared.get(&to_name).is_some() {
            shared.take_inventory();
        }
        // The process may die during the rename, so the list has both names meanwhile.
        let folders = shared.folders_from(&from_name);
        let renamed: Vec<String> = folders.iter().map(|old| old.replacen(&from_name, &to_name, 1)).collect();
        shared.list_folders(&renamed);
        let moved = shared.in_kept_dir(parent_of(to), || shared.local.rename(from, to));
        let moved = self.unless_copy_is_missing(&from_name, moved).inspect_err(|_| {
            shared.unlist_folders(&renamed);
        })?;
        if moved.is_none() && shared.find(&to_name).is_some() {
            if_there(shared.local.remove_file(to))?;
        }
        // First, because a list that is written anew comes from the tree.
        shared.record(Kind::Rename(Rename { from: from_name, to: to_name }))?;
        shared.unlist_folders(&folders);
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let shared = &self.shared;
        let Some(name) = shared.name_of(path)? else { return shared.local.remove_file(path) };
        let _names = shared.names.lock();
        shared.take_inventory();
        let topic = shared.entry_of_marker(&name);
        let copy = self.unless_copy_is_missing(&name, shared.local.remove_file(path))?;
        shared.record(Kind::Remove(name))?;
        shared.unlist_folders(topic.as_slice());
        if copy.is_none() {
            shared.fewer_copies_missing.notify_one();
        }
        Ok(())
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        let shared = &self.shared;
        let Some(name) = shared.name_of(path)? else { return shared.local.remove_dir(path) };
        let _names = shared.names.lock();
        if shared.is_kept_dir(&name) {
            if shared.state.lock().tree.children(&name).next().is_some() {
                return Err(io::ErrorKind::DirectoryNotEmpty.into());
            }
            for entry in if_there(shared.local.list(path))?.into_iter().flatten().filter(is_unfinished) {
                if_there(shared.local.remove_file(&path.join(entry.name)))?;
            }
        }
        shared.take_inventory();
        self.unless_copy_is_missing(&name, shared.local.remove_dir(path))?;
        shared.record(Kind::Remove(name.clone()))?;
        shared.unlist_folders(&[name]);
        Ok(())
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        // No need to wait for the bucket: it receives name changes before any later change.
        match self.shared.name_of(path)? {
            Some(name) if self.shared.has_only_copies(&name) => Ok(()),
            _ => self.shared.in_kept_dir(path, || self.shared.local.sync_dir(path)),
        }
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn File>> {
        let shared = &self.shared;
        let Some(name) = shared.name_of(path)? else { return shared.local.lock(path) };
        if let Some(file) = shared.find(&name) {
            // A later fetch would replace the file that is locked.
            OpenFile::open(shared, file, OpenMode::ReadWrite)?.fetched()?;
        }
        let (file, lock) = {
            let _names = shared.names.lock();
            let lock = shared.in_kept_dir(parent_of(path), || shared.local.lock(path))?;
            (shared.find(&name).map_or_else(|| shared.record_file(name).map(|(file, _)| file), Ok)?, lock)
        };
        let mut locked = OpenFile::open(shared, file, OpenMode::ReadWrite)?;
        locked.lock = Some(lock);
        Ok(Box::new(locked))
    }

    fn available_bytes(&self, path: &Path) -> io::Result<u64> {
        self.shared.local.available_bytes(path)
    }

    fn total_bytes(&self, path: &Path) -> io::Result<u64> {
        self.shared.local.total_bytes(path)
    }

    fn replica(&self) -> Option<&dyn Replica> {
        Some(self)
    }
}

impl Replica for BucketDisk {
    fn settled(&self) -> Pin<Box<dyn Future<Output = io::Result<()>> + Send + '_>> {
        Box::pin(self.shared.settled())
    }

    fn away_for(&self) -> Duration {
        self.shared.away_for()
    }

    fn troubles(&self) -> Vec<String> {
        self.shared.troubles()
    }

    fn prove_ownership(&self) -> Pin<Box<dyn Future<Output = io::Result<()>> + Send + '_>> {
        Box::pin(async { self.shared.prove_ownership().await.map_err(|_| replaced()) })
    }

    fn has_successor(&self) -> Pin<Box<dyn Future<Output = io::Result<bool>> + Send + '_>> {
        Box::pin(async {
            let log = &self.shared.log;
            // A new owner creates its session before it changes anything else.
            Ok(log.store().read(&log.successor()).await.map_err(io::Error::other)?.is_some())
        })
    }

    fn keeps(&self, dir: &Path) -> bool {
        self.shared.name_below(dir).is_ok_and(|name| self.shared.is_kept_dir(&name))
    }

    fn exclude(&self, dir: &Path) -> io::Result<()> {
        self.shared.exclude(&self.shared.name_below(dir)?)
    }

    fn include(&self, dir: PathBuf) -> Pin<Box<dyn Future<Output = io::Result<()>> + Send + '_>> {
        Box::pin(async move { self.shared.include(self.shared.name_below(&dir)?).await })
    }
}

impl BucketDisk {
    /// Opens a file that the bucket does not keep. In the directory, local copies make room for it.
    fn open_local(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        let shared = &self.shared;
        if mode == OpenMode::Read || !path.starts_with(&shared.dir) {
            return shared.local.open(path, mode);
        }
        let file = shared.with_room(|| shared.local.open(path, mode))?;
        Ok(Box::new(LocalFile { shared: Arc::clone(shared), file }))
    }

    /// Returns `None` if a local call has failed only because the copy of `name` is missing.
    fn unless_copy_is_missing(&self, name: &str, result: io::Result<()>) -> io::Result<Option<()>> {
        let shared = &self.shared;
        let is_kept_file = |file| shared.with_file(file, |file| !file.is_excluded) == Some(true);
        if shared.is_kept_dir(name) || shared.find(name).is_some_and(is_kept_file) {
            return if_there(result);
        }
        result.map(Some)
    }

    fn create(&self, path: &Path, name: &str) -> io::Result<Box<dyn File>> {
        let shared = &self.shared;
        let _names = shared.names.lock();
        if shared.get(name).is_some() {
            return Err(taken(path));
        }
        let local = shared.in_kept_dir(parent_of(path), || shared.local.open(path, OpenMode::CreateNew))?;
        let (file, id) = shared.record_file(name.to_owned())?;
        Ok(Box::new(OpenFile::new(
            shared.mark_open(file),
            OpenMode::ReadWrite,
            Some(LocalCopy { id, file: local }),
        )))
    }
}
