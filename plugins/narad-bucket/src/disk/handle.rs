//! `BucketDisk`: opens the directory, and implements `Disk` and `Replica` for it.

use std::{
    fmt, io,
    path::{Path, PathBuf},
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use narad_core::disk::{DirEntry, Disk, File, FileId, FileKind, Metadata, OpenMode, Replica, parent_of};
use object_store::ObjectStore;
use tokio::task::JoinHandle;

use super::{
    Figures,
    change::{Exclude, Kind, Rename},
    excluded,
    file::{OpenFile, RemoteFile},
    restore,
    state::{Found, Shared},
    tree::Name,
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
/// use narad_core::disk::{Disk, FileExt, OpenMode, OsDisk};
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
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

impl BucketDisk {
    /// Checks that a local directory can be a copy of a bucket, or that the bucket is new. Changes nothing.
    ///
    /// # Errors
    /// As [`open`](Self::open).
    pub async fn check(
        local: &Local,
        store: &dyn ObjectStore,
        prefix: &object_store::path::Path,
    ) -> Result<(), Error> {
        restore::check(local, store, prefix).await
    }

    /// Takes the directory over from its owner, if it has one, and brings the local copy up to date. If the bucket has
    /// nothing below `prefix`, the content of the local directory goes there first.
    ///
    /// Must be called within a tokio runtime with more than one thread. The calls of the disk may block; do not call
    /// them in async code.
    ///
    /// # Errors
    /// The errors of [`SharedLog::take_over`], and `Directory` if the local directory cannot be used.
    pub async fn open(
        local: Local,
        store: Arc<dyn ObjectStore>,
        prefix: &object_store::path::Path,
        options: Options,
    ) -> Result<Self, Error> {
        let shared = Shared::take_over(local, store, prefix, options).await?;
        let tasks = vec![
            tokio::spawn(Arc::clone(&shared).keep_sending()),
            tokio::spawn(Arc::clone(&shared).keep_checkpoints()),
        ];
        Ok(Self { shared, tasks })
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
    /// `Replaced`, and `Unavailable` if the bucket did not answer. The next start then takes longer.
    pub async fn close(&self) -> Result<(), Error> {
        self.shared.checkpoint().await?;
        self.shared.log.end().await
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
        let Some(name) = shared.name_of(path)? else { return shared.local.open(path, mode) };
        if mode == OpenMode::CreateNew {
            return self.create(path, name);
        }
        let Some(Found { file, is_local, is_large }) = shared.find_or_add(&name, path)? else {
            return shared.local.open(path, mode);
        };
        if !is_local && is_large && mode == OpenMode::Read {
            return Ok(Box::new(RemoteFile::new(Arc::clone(shared), file)));
        }
        // From here on, the local copy stays. It may have been removed just before.
        let opened = shared.mark_open(file);
        if shared.find(&name).is_some_and(|found| !found.is_local) {
            self.fetch(file)?;
        }
        Ok(Box::new(OpenFile::new(opened, shared.local.open(path, mode)?)))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        let shared = &self.shared;
        let Some(name) = shared.name_of(path)? else { return shared.local.create_dir(path) };
        let _names = shared.names.lock();
        shared.local.create_dir(path)?;
        if shared.state.lock().tree.excluded_id(&name).is_some() {
            let id = excluded::mark(&*shared.local, path)?;
            shared.record(Kind::Exclude(Exclude { path: name.clone(), id }))?;
        }
        shared.record(Kind::CreateDir(name))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = self.shared.local.list(path)?;
        if let Some(name) = self.shared.name_of(path)? {
            let missing = self.shared.files_only_in_bucket(&name);
            entries
                .extend(missing.into_iter().map(|name| DirEntry { name: name.into(), kind: FileKind::File }));
        }
        Ok(entries)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        let name = self.shared.name_of(path)?;
        if let Some(remote) = name.as_ref().and_then(|name| self.shared.remote_metadata(name)) {
            return Ok(remote);
        }
        let metadata = self.shared.local.metadata(path)?;
        let known = name.and_then(|name| self.shared.find(&name));
        Ok(Metadata { id: known.map(|found| id_of(found.file)).or(metadata.id), ..metadata })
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
        let moves_segments = shared.holds_segments(&from_name);
        let _names = shared.lock_names(moves_segments || shared.holds_segments(&to_name))?;
        if shared.find(&from_name).is_none_or(|found| found.is_local) {
            shared.local.rename(from, to)?;
        } else if shared.find(&to_name).is_some_and(|found| found.is_local) {
            shared.local.remove_file(to)?;
        }
        // Segments can be put into a directory later.
        if moves_segments || shared.get(&from_name) == Some(Name::Dir) {
            self.forget_durably(from)?;
        }
        shared.record_removal(Kind::Rename(Rename { from: from_name, to: to_name }), moves_segments)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let shared = &self.shared;
        let Some(name) = shared.name_of(path)? else { return shared.local.remove_file(path) };
        let _names = shared.names.lock();
        if shared.find(&name).is_none_or(|found| found.is_local) {
            shared.local.remove_file(path)?;
        }
        let is_segment = shared.holds_segments(&name);
        if is_segment {
            self.forget_durably(path)?;
        }
        shared.record_removal(Kind::Remove(name), is_segment)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        let shared = &self.shared;
        let Some(name) = shared.name_of(path)? else { return shared.local.remove_dir(path) };
        let _names = shared.names.lock();
        if !shared.files_only_in_bucket(&name).is_empty() {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        shared.local.remove_dir(path)?;
        shared.record(Kind::Remove(name))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        // No need to wait for the bucket: it receives name changes before any later change.
        self.shared.local.sync_dir(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn File>> {
        let shared = &self.shared;
        let Some(name) = shared.name_of(path)? else { return shared.local.lock(path) };
        if let Some(Found { file, is_local: false, .. }) = shared.find(&name) {
            self.fetch(file)?;
        }
        let _names = shared.names.lock();
        let local = shared.local.lock(path)?;
        let file = match shared.find(&name) {
            Some(found) => found.file,
            None => shared.record_file(name)?,
        };
        Ok(Box::new(OpenFile::new(shared.mark_open(file), local)))
    }

    fn available_bytes(&self, path: &Path) -> io::Result<u64> {
        self.shared.local.available_bytes(path)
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
        self.shared.state.lock().away_for()
    }

    fn exclude(&self, dir: &Path) -> io::Result<()> {
        self.shared.exclude(&self.shared.name_below(dir)?)
    }

    fn include(&self, dir: PathBuf) -> Pin<Box<dyn Future<Output = io::Result<()>> + Send + '_>> {
        Box::pin(async move { self.shared.include(self.shared.name_below(&dir)?).await })
    }
}

impl BucketDisk {
    /// Makes the removal of a segment's name durable. If the name came back after a power loss, the next start could
    /// mistake the old segment for a later one with the same name.
    fn forget_durably(&self, path: &Path) -> io::Result<()> {
        self.shared.local.sync_dir(parent_of(path))
    }

    /// Makes a local copy of a file.
    pub(super) fn fetch(&self, file: u64) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        self.shared.wait_for_task(async move { shared.fetch(file).await })
    }

    pub(super) fn create(&self, path: &Path, name: String) -> io::Result<Box<dyn File>> {
        let shared = &self.shared;
        let _names = shared.lock_names(shared.holds_segments(&name))?;
        if shared.get(&name).is_some() {
            return Err(taken(path));
        }
        let local = shared.local.open(path, OpenMode::CreateNew)?;
        let file = shared.record_file(name)?;
        Ok(Box::new(OpenFile::new(shared.mark_open(file), local)))
    }
}
