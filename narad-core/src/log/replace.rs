//! Replaces a file as a whole: after a crash it has its old content or its new one.

use std::path::{Path, PathBuf};

use crate::{
    disk::{
        Disk, DiskExt, File, FileExt, OpenMode,
        files::{open_file, read_chunks, stat, sync_dir},
        if_there, parent_of,
    },
    error::{Error, Result},
    format::crc32c,
};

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
        if stat(disk, &path)?.is_some() {
            disk.remove_file(&path).map_err(|error| Error::io("unlink", &path, error))?;
        }
        let file = open_file(disk, &path, OpenMode::CreateNew)?;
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
        let source = open_file(disk, from, OpenMode::Read)?;
        read_chunks(&*source, from, 0..len, |chunk, _| self.append(chunk))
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
