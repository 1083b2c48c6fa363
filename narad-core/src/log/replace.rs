//! Replaces a file as a whole: after a crash it has its old content or its new one.

use std::path::{Path, PathBuf};

use crate::{
    disk::{Disk, DiskExt, File, FileExt, OpenMode, if_there, parent_of},
    error::{Error, Result},
    format::crc32c,
};

/// Bytes copied at a time.
const CHUNK: usize = 1 << 20;

/// A new file that is written from its start.
#[derive(Debug)]
pub(super) struct NewFile {
    pub(super) path: PathBuf,
    pub(super) len: u64,
    file: Box<dyn File>,
}

impl NewFile {
    /// Creates the file. Removes what an earlier attempt has left under that name.
    pub(super) fn create(disk: &dyn Disk, path: PathBuf) -> Result<Self> {
        if if_there(disk.metadata(&path)).map_err(|error| Error::io("stat", &path, error))?.is_some() {
            disk.remove_file(&path).map_err(|error| Error::io("unlink", &path, error))?;
        }
        let file =
            disk.open(&path, OpenMode::CreateNew).map_err(|error| Error::io("create", &path, error))?;
        Ok(Self { path, len: 0, file })
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> Result<()> {
        self.file
            .write_all_at(bytes, self.len)
            .map_err(|(_, error)| Error::io("write", &self.path, error))?;
        self.len += bytes.len() as u64;
        Ok(())
    }

    /// Appends the first `len` bytes of the file at `from`.
    pub(super) fn copy(&mut self, disk: &dyn Disk, from: &Path, len: u64) -> Result<()> {
        let source = disk.open(from, OpenMode::Read).map_err(|error| Error::io("open", from, error))?;
        let mut chunk = Vec::new();
        for at in (0..len).step_by(CHUNK) {
            chunk.resize(usize::try_from(len - at).map_or(CHUNK, |left| left.min(CHUNK)), 0);
            source.read_exact_at(&mut chunk, at).map_err(|error| Error::io("read", from, error))?;
            self.append(&chunk)?;
        }
        Ok(())
    }

    pub(super) fn sync(&self) -> Result<()> {
        self.file.sync_data().map_err(|error| Error::io("fsync", &self.path, error))
    }

    /// Durably gives the synced file the name `to`. After an error it may have either name.
    pub(super) fn rename(self, disk: &dyn Disk, to: &Path) -> Result<()> {
        drop(self.file);
        disk.rename(&self.path, to).map_err(|error| Error::io("rename", &self.path, error))?;
        sync_dir(disk, parent_of(to))
    }
}

pub(super) fn sync_dir(disk: &dyn Disk, dir: &Path) -> Result<()> {
    disk.sync_dir(dir).map_err(|error| Error::io("fsync", dir, error))
}

/// Durably replaces a state file by `content` and its checksum.
pub(super) fn write_state(disk: &dyn Disk, path: &Path, content: &[u8]) -> Result<()> {
    let mut file = NewFile::create(disk, path.with_extension("tmp"))?;
    file.append(&[content, &crc32c(content).to_be_bytes()].concat())?;
    file.sync()?;
    file.rename(disk, path)
}

/// Returns the content of a state file of at most `limit` bytes. `None` if it is missing or damaged.
pub(super) fn read_state(disk: &dyn Disk, path: &Path, limit: usize) -> Result<Option<Vec<u8>>> {
    let bytes = if_there(disk.read_small(path, limit)).map_err(|error| Error::io("read", path, error))?;
    let checked = bytes.as_deref().and_then(<[u8]>::split_last_chunk);
    Ok(checked
        .filter(|(content, crc)| crc32c(content).to_be_bytes() == **crc)
        .map(|(content, _)| content.to_vec()))
}
