//! Reads the directory without taking it over from its owner.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use narad_core::disk::{DirEntry, Disk, File, FileKind, Metadata, OpenMode};
use object_store::{ObjectStore, path::Path as ObjectPath};
use tokio::runtime::Handle;

use super::{
    found::Found,
    tree::{FileState, Name, Tree},
    window::{Windows, fill, wanted},
};
use crate::{Error, SharedLog, log::PATIENCE, names::Names, store::Store, take_over};

/// The number of attempts to read the bucket, whose owner may delete objects concurrently.
const TRIES: usize = 5;

/// A read-only view of the directory in a bucket, as the next owner would find it now.
///
/// It writes nothing to the bucket, so it does not disturb the owner. It does not see later changes. If the owner
/// deletes an old object that is still needed, a read fails and says that the bucket has changed. Every attempt to
/// change a file fails with `ReadOnlyFilesystem`.
///
/// ```
/// use std::{path::Path, sync::Arc};
///
/// use narad_bucket::{BucketDisk, BucketSnapshot, Local, Options};
/// use narad_core::disk::{Disk, OpenMode, OsDisk};
/// use object_store::memory::InMemory;
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let (bucket, prefix) = (Arc::new(InMemory::new()), "narad".into());
/// # let dir = std::env::temp_dir().join(format!("narad-snapshot-{}", std::process::id()));
/// let local = Local { disk: Arc::new(OsDisk), dir: dir.clone() };
/// let owner = BucketDisk::open(local, bucket.clone(), &prefix, Options::default()).await?;
/// owner.open(&dir.join("0.log"), OpenMode::CreateNew)?;
/// owner.close().await?;
///
/// let snapshot = BucketSnapshot::open(bucket, &prefix, "/snapshot").await?;
/// assert_eq!(snapshot.metadata(Path::new("/snapshot/0.log"))?.len, 0);
/// # std::fs::remove_dir_all(dir)?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct BucketSnapshot {
    log: Arc<SharedLog>,
    tree: Tree,
    changes: u64,
    dir: PathBuf,
    runtime: Handle,
}

impl BucketSnapshot {
    /// Reads the names of all files, and the content of small ones. The files appear below `dir`, which does not have
    /// to exist.
    ///
    /// Must be called within a tokio runtime. The calls of the disk block, and panic in async code.
    ///
    /// # Errors
    /// `Unavailable`, and `Damaged` if an object is missing or damaged.
    pub async fn open(
        store: Arc<dyn ObjectStore>,
        prefix: &ObjectPath,
        dir: impl Into<PathBuf>,
    ) -> Result<Self, Error> {
        let mut tries = 1;
        let (log, Found { tree, next, .. }) = loop {
            match read(Arc::clone(&store), prefix).await {
                Err(Error::Damaged { .. } | Error::Replaced) if tries < TRIES => tries += 1,
                read => break read?,
            }
        };
        Ok(Self { log: Arc::new(log), tree, changes: next, dir: dir.into(), runtime: Handle::current() })
    }

    /// Returns how many changes the directory had got when it was read.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Returns the directories that an owner has created on its own disk alone.
    pub fn outside_dirs(&self) -> Vec<String> {
        self.tree.excluded().filter(|dir| dir.id != 0).map(|dir| dir.path).collect()
    }

    /// Returns the prefix of the directory that contains `path`: `path` itself or a folder above it. Returns `None` if
    /// there is no such directory.
    ///
    /// # Errors
    /// `Unavailable`.
    pub async fn find_prefix(
        store: &dyn ObjectStore,
        path: &ObjectPath,
    ) -> Result<Option<ObjectPath>, Error> {
        let parts: Vec<_> = path.parts().collect();
        for count in (0..=parts.len()).rev() {
            let prefix = ObjectPath::from_iter(parts.iter().take(count).cloned());
            if Store::new(store, PATIENCE).read(&Names::new(&prefix).session(1)).await?.is_some() {
                return Ok(Some(prefix));
            }
        }
        Ok(None)
    }

    fn find<'p>(&self, path: &'p Path) -> io::Result<(&'p str, Name)> {
        let name = path.strip_prefix(&self.dir).ok().and_then(Path::to_str);
        name.and_then(|name| Some((name, self.tree.get(name)?))).ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

pub(super) async fn read(
    store: Arc<dyn ObjectStore>,
    prefix: &ObjectPath,
) -> Result<(SharedLog, Found), Error> {
    let (log, entries) = take_over::look(store, Names::new(prefix)).await?;
    let found = Found::read(&log, entries).await?;
    found.preload(&log, |_| false).await?;
    Ok((log, found))
}

fn read_only<T>() -> io::Result<T> {
    Err(io::ErrorKind::ReadOnlyFilesystem.into())
}

impl Disk for BucketSnapshot {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        if mode != OpenMode::Read {
            return read_only();
        }
        let Name::File(number) = self.find(path)?.1 else { return Err(io::ErrorKind::IsADirectory.into()) };
        let state = self.tree.file(number).ok_or(io::ErrorKind::NotFound)?.clone();
        let (log, runtime) = (Arc::clone(&self.log), self.runtime.clone());
        Ok(Box::new(SnapshotFile { log, runtime, state, windows: Windows::default() }))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let (dir, Name::Dir) = self.find(path)? else { return Err(io::ErrorKind::NotADirectory.into()) };
        let children = self.tree.children(dir);
        Ok(children.map(|(entry, name)| DirEntry { name: entry.into(), kind: name.kind() }).collect())
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        match self.find(path)?.1 {
            Name::Dir => Ok(Metadata { kind: FileKind::Directory, len: 0, modified_ms: 0, id: None }),
            Name::File(number) => {
                let file = self.tree.file(number).ok_or(io::ErrorKind::NotFound)?;
                Ok(Metadata { kind: FileKind::File, len: file.len, modified_ms: file.modified_ms, id: None })
            }
        }
    }

    fn create_dir(&self, _: &Path) -> io::Result<()> {
        read_only()
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        read_only()
    }

    fn remove_file(&self, _: &Path) -> io::Result<()> {
        read_only()
    }

    fn remove_dir(&self, _: &Path) -> io::Result<()> {
        read_only()
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        read_only()
    }

    fn lock(&self, _: &Path) -> io::Result<Box<dyn File>> {
        read_only()
    }

    fn available_bytes(&self, _: &Path) -> io::Result<u64> {
        Ok(0)
    }
}

#[derive(Debug)]
struct SnapshotFile {
    log: Arc<SharedLog>,
    runtime: Handle,
    state: FileState,
    windows: Windows,
}

impl File for SnapshotFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let wanted = wanted(buf, offset, self.state.len);
        if wanted.is_empty() {
            return Ok(0);
        }
        let window = self.windows.at(0, &self.state, &wanted);
        let fetch = self.log.read_extents(window.range.clone(), self.state.extents.within(&window.range));
        match self.runtime.block_on(self.windows.read(&window, offset, fetch)) {
            Err(error) if error.kind() == io::ErrorKind::StaleNetworkFileHandle => {
                Err(io::Error::other("the bucket has changed since the snapshot was opened; open it again"))
            }
            read => fill(buf, &read?),
        }
    }

    fn write_at(&self, _: &[u8], _: u64) -> io::Result<usize> {
        read_only()
    }

    fn sync_data(&self) -> io::Result<()> {
        read_only()
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        read_only()
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.state.len)
    }
}
