//! Stores backups in an object store, each file as plain objects.

use std::{
    collections::HashSet,
    fmt, io,
    path::{Component, Path},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use narad_core::disk::{DirEntry, Disk, File, FileKind, Metadata, OpenMode};
use object_store::{ObjectStore, path::Path as ObjectPath};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::{
    refusal::describe,
    store::{self, Created, Store},
};

/// The maximum size of an object. Larger files are split over several objects.
const PART: usize = 8 << 20;
/// How long a request is retried before it fails.
const PATIENCE: Duration = Duration::from_secs(300);

/// A folder in an object store, used for backups. Each file is written once, sequentially.
///
/// A file of up to 8 MiB is one object with the file's name. The next 8 MiB of a larger file are in `NAME.part-1`, and
/// so on. A file is durable once `sync_data` has returned. A directory at the top is claimed with the object `NAME.claim`,
/// so that only one of several writers can create it. Other directories need no object.
///
/// ```
/// use std::{path::Path, sync::Arc};
///
/// use narad_bucket::BackupFolder;
/// use narad_core::{disk::Disk, internal::FileExt, disk::OpenMode};
/// use object_store::memory::InMemory;
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let folder = BackupFolder::new(Arc::new(InMemory::new()), "backups/monday".into());
/// tokio::task::spawn_blocking(move || {
///     let file = folder.open(Path::new("data/hwm"), OpenMode::CreateNew)?;
///     file.write_all_at(b"12", 0).map_err(|(_, error)| error)?;
///     file.sync_data()?;
///     let mut content = [0; 2];
///     folder.open(Path::new("data/hwm"), OpenMode::Read)?.read_exact_at(&mut content, 0)?;
///     assert_eq!(&content, b"12");
///     std::io::Result::Ok(())
/// })
/// .await??;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct BackupFolder {
    store: Arc<dyn ObjectStore>,
    prefix: ObjectPath,
    runtime: Handle,
}

impl fmt::Debug for BackupFolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackupFolder").field("prefix", &self.prefix).finish_non_exhaustive()
    }
}

impl BackupFolder {
    /// Opens the folder `prefix`. Sends no request. Must be called within a tokio runtime. The calls of the disk block,
    /// and panic in async code.
    pub fn new(store: Arc<dyn ObjectStore>, prefix: ObjectPath) -> Self {
        Self { store, prefix, runtime: Handle::current() }
    }

    fn object(&self, path: &Path) -> io::Result<ObjectPath> {
        let mut object = self.prefix.clone();
        for part in path.components() {
            match part {
                Component::Normal(name) => {
                    let name = name.to_str().ok_or(io::ErrorKind::InvalidInput)?;
                    object = object.join(name);
                }
                Component::CurDir => {}
                _ => return Err(io::ErrorKind::InvalidInput.into()),
            }
        }
        Ok(object)
    }

    fn store(&self) -> Store<'_> {
        Store::new(&*self.store, PATIENCE)
    }

    fn run<T>(&self, request: impl Future<Output = Result<T, object_store::Error>>) -> io::Result<T> {
        self.runtime.block_on(request).map_err(|error| io::Error::other(describe(&error)))
    }

    fn create(&self, path: &ObjectPath, content: &Bytes) -> io::Result<()> {
        match self.run(self.store().create(path, content))? {
            Created::Ours => Ok(()),
            Created::Other(_) => Err(io::ErrorKind::AlreadyExists.into()),
        }
    }

    fn part(&self, path: &ObjectPath, number: u64) -> ObjectPath {
        if number == 0 { path.clone() } else { with_suffix(path, &format!("part-{number}")) }
    }

    /// Returns the name of the object that claims a directory. `None` for a directory that is not at the top.
    fn claim(&self, dir: &Path) -> io::Result<Option<ObjectPath>> {
        let dir = self.object(dir)?;
        Ok((dir.parts().count() == self.prefix.parts().count() + 1).then(|| with_suffix(&dir, "claim")))
    }

    fn read_part(&self, path: &ObjectPath, number: u64) -> io::Result<Option<Bytes>> {
        let read = |name: &ObjectPath| self.run(self.store().read(name));
        let name = self.part(path, number);
        // Older backups have the later parts of a file under a name that was encoded twice.
        let older = ObjectPath::from(name.as_ref());
        match read(&name)? {
            None if number > 0 && older != name => read(&older),
            found => Ok(found),
        }
    }
}

/// Appends `.suffix` to a name that is already encoded.
fn with_suffix(path: &ObjectPath, suffix: &str) -> ObjectPath {
    let name = format!("{path}.{suffix}");
    ObjectPath::parse(&name).unwrap_or_else(|_| name.into())
}

fn unsupported<T>() -> io::Result<T> {
    Err(io::ErrorKind::Unsupported.into())
}

impl Disk for BackupFolder {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        let path = self.object(path)?;
        match mode {
            OpenMode::CreateNew => {
                Ok(Box::new(NewFile { folder: self.clone(), path, content: Mutex::default() }))
            }
            OpenMode::Read => {
                let first = self.read_part(&path, 0)?.ok_or(io::ErrorKind::NotFound)?;
                Ok(Box::new(StoredFile { folder: self.clone(), path, window: Mutex::new(Some((0, first))) }))
            }
            OpenMode::ReadWrite => unsupported(),
        }
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        let Some(claim) = self.claim(path)? else { return Ok(()) };
        let token = format!("{:016x}\n", store::token().map_err(io::Error::other)?);
        self.create(&claim, &token.into())
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let folder = self.object(path)?;
        let depth = folder.parts().count();
        let (mut entries, mut seen) = (Vec::new(), HashSet::new());
        for object in self.run(self.store().list(&folder, None))?.keys() {
            let mut below = object.parts().skip(depth);
            let Some(name) = below.next() else { continue };
            let kind = if below.next().is_some() { FileKind::Directory } else { FileKind::File };
            if seen.insert(name.as_ref().to_owned()) {
                entries.push(DirEntry { name: name.as_ref().into(), kind });
            }
        }
        Ok(entries)
    }

    fn metadata(&self, _: &Path) -> io::Result<Metadata> {
        unsupported()
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        unsupported()
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let object = self.object(path)?;
        self.run(self.store().delete(vec![object]))
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.run(self.store().delete(self.claim(path)?.into_iter().collect()))
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn lock(&self, _: &Path) -> io::Result<Box<dyn File>> {
        unsupported()
    }

    fn available_bytes(&self, _: &Path) -> io::Result<u64> {
        Ok(u64::MAX)
    }
}

/// A file that is being written.
#[derive(Debug)]
struct NewFile {
    folder: BackupFolder,
    path: ObjectPath,
    content: Mutex<Content>,
}

#[derive(Debug, Default)]
struct Content {
    /// The number of the part that is not complete yet.
    part: u64,
    bytes: Vec<u8>,
    /// The last part that has an object.
    created: Option<u64>,
}

impl Content {
    fn end(&self) -> u64 {
        self.part * PART as u64 + self.bytes.len() as u64
    }
}

impl NewFile {
    fn send(&self, content: &mut Content) -> io::Result<()> {
        let path = self.folder.part(&self.path, content.part);
        let bytes = Bytes::copy_from_slice(&content.bytes);
        if content.created == Some(content.part) {
            return self.folder.run(self.folder.store().put(&path, &bytes));
        }
        // A late request of a backup that has failed must not replace an object of the next one.
        self.folder.create(&path, &bytes)?;
        content.created = Some(content.part);
        Ok(())
    }

    fn append(&self, content: &mut Content, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(PART - content.bytes.len()));
            content.bytes.extend_from_slice(now);
            bytes = later;
            if content.bytes.len() == PART {
                self.send(content)?;
                content.bytes.clear();
                content.part += 1;
            }
        }
        Ok(())
    }

    /// Appends zeros up to `end`.
    fn fill(&self, content: &mut Content, end: u64) -> io::Result<()> {
        const ZEROS: &[u8] = &[0; 64 << 10];
        while content.end() < end {
            let missing = usize::try_from(end - content.end()).unwrap_or(usize::MAX);
            self.append(content, ZEROS.get(..missing).unwrap_or(ZEROS))?;
        }
        Ok(())
    }
}

impl File for NewFile {
    fn read_at(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
        unsupported()
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        let mut content = self.content.lock();
        if offset < content.end() {
            return unsupported();
        }
        self.fill(&mut content, offset)?;
        self.append(&mut content, buf)?;
        Ok(buf.len())
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut content = self.content.lock();
        if content.bytes.is_empty() && content.part > 0 {
            return Ok(());
        }
        self.send(&mut content)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut content = self.content.lock();
        if len < content.end() {
            return unsupported();
        }
        self.fill(&mut content, len)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.content.lock().end())
    }
}

/// An existing file, open for reading.
#[derive(Debug)]
struct StoredFile {
    folder: BackupFolder,
    path: ObjectPath,
    /// The part that was read last, with its number.
    window: Mutex<Option<(u64, Bytes)>>,
}

impl File for StoredFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let part = offset / PART as u64;
        let mut window = self.window.lock();
        if window.as_ref().is_none_or(|(number, _)| *number != part) {
            *window = self.folder.read_part(&self.path, part)?.map(|bytes| (part, bytes));
        }
        let Some((_, bytes)) = &*window else { return Ok(0) };
        let from = usize::try_from(offset % PART as u64).unwrap_or(usize::MAX);
        io::Read::read(&mut bytes.get(from..).unwrap_or_default(), buf)
    }

    fn write_at(&self, _: &[u8], _: u64) -> io::Result<usize> {
        unsupported()
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        unsupported()
    }

    fn len(&self) -> io::Result<u64> {
        unsupported()
    }
}

#[cfg(test)]
mod tests {
    use narad_core::internal::FileExt;
    use object_store::{ObjectStoreExt, memory::InMemory};

    use super::*;

    #[tokio::test]
    async fn a_file_of_several_parts_with_holes_reads_as_it_was_written() {
        let folder = BackupFolder::new(Arc::new(InMemory::new()), "a".into());
        let check = move || {
            let path = Path::new("some/file name");
            let file = folder.open(path, OpenMode::CreateNew).unwrap();
            file.write_all_at(b"begin", 3).unwrap();
            file.write_all_at(&vec![7; PART], PART as u64 - 2).unwrap();
            file.set_len(2 * PART as u64 + 5).unwrap();
            file.sync_data().unwrap();

            let file = folder.open(path, OpenMode::Read).unwrap();
            let mut content = vec![1; 3 * PART];
            let len = file.read_full_at(&mut content, 0).unwrap();
            let mut expected = vec![0; 2 * PART + 5];
            expected[3..8].copy_from_slice(b"begin");
            expected[PART - 2..2 * PART - 2].fill(7);
            assert!(content[..len] == expected);
            assert_eq!(folder.list(Path::new("")).unwrap()[0].name, "some");
            assert_eq!(folder.list(Path::new("some")).unwrap().len(), 3);

            let missing = folder.open(Path::new("other"), OpenMode::Read);
            assert_eq!(missing.unwrap_err().kind(), io::ErrorKind::NotFound);
        };
        tokio::task::spawn_blocking(check).await.unwrap();
    }

    #[tokio::test]
    async fn a_late_writer_does_not_replace_a_file() {
        let folder = BackupFolder::new(Arc::new(InMemory::new()), "a".into());
        let check = move || {
            let open = |mode| folder.open(Path::new("hwm"), mode).unwrap();
            let (late, next, mut content) = (open(OpenMode::CreateNew), open(OpenMode::CreateNew), [0; 6]);
            late.write_all_at(b"old", 0).unwrap();
            for at in [0, 3] {
                next.write_all_at(b"new", at).unwrap();
                next.sync_data().unwrap();
            }

            assert_eq!(late.sync_data().unwrap_err().kind(), io::ErrorKind::AlreadyExists);

            open(OpenMode::Read).read_exact_at(&mut content, 0).unwrap();
            assert_eq!(&content, b"newnew");
        };
        tokio::task::spawn_blocking(check).await.unwrap();
    }

    #[tokio::test]
    async fn only_one_of_two_writers_creates_a_directory_at_the_top() {
        let folder = BackupFolder::new(Arc::new(InMemory::new()), "a".into());
        let check = move || {
            let (dir, other) = (Path::new("data"), folder.clone());
            folder.create_dir(dir).unwrap();

            assert_eq!(other.create_dir(dir).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
            folder.remove_dir(dir).unwrap();
            other.create_dir(dir).unwrap();
        };
        tokio::task::spawn_blocking(check).await.unwrap();
    }

    #[tokio::test]
    async fn all_parts_lie_below_the_prefix_and_those_of_older_backups_are_found() {
        let (store, prefix) = (Arc::new(InMemory::new()), ObjectPath::parse("~ops/monday").unwrap());
        let folder = BackupFolder::new(store.clone(), prefix);
        let last_byte = |folder: BackupFolder| {
            let mut byte = [0];
            folder
                .open(Path::new("file"), OpenMode::Read)
                .unwrap()
                .read_exact_at(&mut byte, PART as u64)
                .unwrap();
            byte
        };
        let writer = folder.clone();
        let write = move || {
            let file = writer.open(Path::new("file"), OpenMode::CreateNew).unwrap();
            file.write_all_at(&vec![7; PART + 1], 0).unwrap();
            file.sync_data().unwrap();
        };
        tokio::task::spawn_blocking(write).await.unwrap();

        let part = "~ops/monday/file.part-1";
        store.rename(&ObjectPath::parse(part).unwrap(), &ObjectPath::from(part)).await.unwrap();

        assert_eq!(tokio::task::spawn_blocking(move || last_byte(folder)).await.unwrap(), [7]);
    }
}
