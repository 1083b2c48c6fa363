//! Small operations on directories and state files that return the crate's errors. Removing something never follows a
//! link.

use std::{io, ops::Range, path::Path};

use super::{DirEntry, Disk, DiskExt, File, FileExt, FileKind, Metadata, OpenMode, if_there, parent_of};
use crate::{Error, Result};

/// The largest valid content of a file that [`overwrite`] replaces.
const SECTOR: usize = 512;
/// Bytes that [`read_chunks`] reads at a time.
const CHUNK: usize = 1 << 20;

/// What [`read`] has found.
pub(crate) enum Content {
    Missing,
    /// A directory, link, FIFO or similar.
    NoFile,
    Bytes(Vec<u8>),
}

/// Returns the metadata of the entry at `path` without following links, or `None` if there is no entry.
pub(crate) fn stat(disk: &dyn Disk, path: &Path) -> Result<Option<Metadata>> {
    if_there(disk.metadata(path)).map_err(|error| Error::io("stat", path, error))
}

/// Like [`stat`], for the kind alone.
pub(crate) fn kind(disk: &dyn Disk, path: &Path) -> Result<Option<FileKind>> {
    Ok(stat(disk, path)?.map(|metadata| metadata.kind))
}

/// Reads the first `limit` bytes of a file.
pub(crate) fn read(disk: &dyn Disk, path: &Path, limit: usize) -> Result<Content> {
    match kind(disk, path)? {
        None => Ok(Content::Missing),
        Some(FileKind::File) => {
            let bytes =
                if_there(disk.read_small(path, limit)).map_err(|error| Error::io("read", path, error))?;
            Ok(bytes.map_or(Content::Missing, Content::Bytes))
        }
        Some(_) => Ok(Content::NoFile),
    }
}

/// Passes a part of the file at `path` to `each`, chunk by chunk, with the position of the chunk.
pub(crate) fn read_chunks(
    file: &dyn File,
    path: &Path,
    part: Range<u64>,
    mut each: impl FnMut(&[u8], u64) -> Result<()>,
) -> Result<()> {
    let mut chunk = Vec::new();
    for at in part.clone().step_by(CHUNK) {
        chunk.resize(usize::try_from(part.end - at).map_or(CHUNK, |left| left.min(CHUNK)), 0);
        file.read_exact_at(&mut chunk, at).map_err(|error| Error::io("read", path, error))?;
        each(&chunk, at)?;
    }
    Ok(())
}

/// Lists a directory. A missing one has no entries.
pub(crate) fn list_if_there(disk: &dyn Disk, dir: &Path) -> Result<Vec<DirEntry>> {
    Ok(if_there(disk.list(dir)).map_err(|error| Error::io("list", dir, error))?.unwrap_or_default())
}

/// Fails unless `path` is a directory.
pub(crate) fn require_directory(disk: &dyn Disk, path: &Path) -> Result<()> {
    match kind(disk, path)? {
        Some(FileKind::Directory) => Ok(()),
        _ => Err(unusable(path, "this has to be a directory, and links are not followed")),
    }
}

/// Creates a directory if it is missing, and makes its name durable. An earlier process may have created it and died
/// before that.
pub(crate) fn make_directory(disk: &dyn Disk, dir: &Path) -> Result<()> {
    disk.create_dir_all_durable(dir).map_err(|error| Error::io("mkdir", dir, error))?;
    require_directory(disk, dir)?;
    sync_dir(disk, parent_of(dir))
}

/// Creates a directory. Returns `false` if the name exists already.
pub(crate) fn create_dir(disk: &dyn Disk, path: &Path) -> Result<bool> {
    match disk.create_dir(path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        Err(error) => Err(Error::io("mkdir", path, error)),
    }
}

/// Makes the names in a directory durable.
pub(crate) fn sync_dir(disk: &dyn Disk, path: &Path) -> Result<()> {
    disk.sync_dir(path).map_err(|error| Error::io("fsync", path, error))
}

/// Opens a file and makes its content durable.
pub(crate) fn sync_file(disk: &dyn Disk, path: &Path) -> Result<()> {
    open_file(disk, path, OpenMode::Read)?.sync_data().map_err(|error| Error::io("fsync", path, error))
}

/// Removes a file, unless it is gone already.
pub(crate) fn unlink(disk: &dyn Disk, path: &Path) -> Result<()> {
    if_there(disk.remove_file(path)).map(drop).map_err(|error| Error::io("unlink", path, error))
}

pub(crate) fn open_file(disk: &dyn Disk, path: &Path, mode: OpenMode) -> Result<Box<dyn File>> {
    let op = if mode == OpenMode::CreateNew { "create" } else { "open" };
    disk.open(path, mode).map_err(|error| Error::io(op, path, error))
}

/// Opens a state file to be overwritten in place. Its name is durable only after a `sync_dir`, even if the file
/// existed: the process that created it may have died before its own `sync_dir`.
pub(crate) fn open_or_create(disk: &dyn Disk, path: &Path) -> Result<Box<dyn File>> {
    match disk.open(path, OpenMode::CreateNew) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => disk.open(path, OpenMode::ReadWrite),
        opened => opened,
    }
    .map_err(|error| Error::io("open", path, error))
}

/// The error for an entry of the wrong kind or content.
pub(crate) fn unusable(path: &Path, reason: &str) -> Error {
    Error::Unusable { path: path.to_owned(), reason: reason.to_owned() }
}

/// Durably replaces the content of a small file in place. If the sync fails, the old content is put back. Otherwise
/// a reader would assume that the new content is durable.
pub(crate) fn overwrite(file: &dyn File, bytes: &[u8], path: &Path) -> Result<()> {
    let mut before = vec![0; SECTOR];
    let read = file.read_full_at(&mut before, 0).unwrap_or(0);
    before.truncate(read);
    file.write_all_at(bytes, 0).map_err(|(_, error)| Error::io("write", path, error))?;
    let len = file.len().map_err(|error| Error::io("stat", path, error))?;
    if len != bytes.len() as u64 {
        // A file of the wrong length is ignored, even if its first bytes are correct.
        file.set_len(bytes.len() as u64).map_err(|error| Error::io("truncate", path, error))?;
    }
    file.sync_data().map_err(|error| {
        // Shorter content was not valid, and would mix with the new.
        if before.len() >= bytes.len() {
            _ = file.write_all_at(&before, 0);
        }
        Error::io("fsync", path, error)
    })
}
