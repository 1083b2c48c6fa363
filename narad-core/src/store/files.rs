//! Small operations on directories and state files that return the crate's errors. Removing something never follows a
//! link.

use std::{io, path::Path};

use crate::{
    Error, Result,
    disk::{Disk, Doomed, File, FileExt, FileKind, OpenMode, Reclaimer},
};

/// The largest valid content of a file that [`overwrite`] replaces.
const SECTOR: usize = 512;

/// Returns the kind of the entry at `path` without following links, or `None` if there is no entry.
pub(super) fn kind(disk: &dyn Disk, path: &Path) -> Result<Option<FileKind>> {
    match disk.metadata(path) {
        Ok(metadata) => Ok(Some(metadata.kind)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::io("stat", path, error)),
    }
}

/// Fails unless `path` is a directory.
pub(super) fn require_directory(disk: &dyn Disk, path: &Path) -> Result<()> {
    match kind(disk, path)? {
        Some(FileKind::Directory) => Ok(()),
        _ => Err(unusable(path, "this has to be a directory, and links are not followed")),
    }
}

/// Creates a directory. Returns `false` if the name exists already.
pub(super) fn create_dir(disk: &dyn Disk, path: &Path) -> Result<bool> {
    match disk.create_dir(path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        Err(error) => Err(Error::io("mkdir", path, error)),
    }
}

/// Makes the names in a directory durable.
pub(super) fn sync_dir(disk: &dyn Disk, path: &Path) -> Result<()> {
    disk.sync_dir(path).map_err(|error| Error::io("fsync", path, error))
}

/// Opens a state file to be overwritten in place. Its name is durable only after a `sync_dir`, even if the file
/// existed: the process that created it may have died before its own `sync_dir`.
pub(super) fn open_or_create(disk: &dyn Disk, path: &Path) -> Result<Box<dyn File>> {
    match disk.open(path, OpenMode::CreateNew) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => disk.open(path, OpenMode::ReadWrite),
        opened => opened,
    }
    .map_err(|error| Error::io("open", path, error))
}

/// Removes a directory with everything in it. Its name must already mark it for deletion. Entries that are already gone
/// are not an error.
pub(super) fn remove_tree(disk: &dyn Disk, reclaimer: &Reclaimer, dir: &Path) -> Result<()> {
    let gone = |op: &'static str, path: &Path, result: io::Result<()>| match result {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Error::io(op, path, error)),
        _ => Ok(()),
    };
    let entries = match disk.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        listed => listed.map_err(|error| Error::io("list", dir, error))?,
    };
    for entry in entries {
        let path = dir.join(&entry.name);
        match entry.kind {
            FileKind::Directory => remove_tree(disk, reclaimer, &path)?,
            FileKind::File => {
                let doomed = Doomed::open(disk, &path);
                gone("unlink", &path, disk.remove_file(&path))?;
                reclaimer.reclaim(doomed);
            }
            FileKind::Other => gone("unlink", &path, disk.remove_file(&path))?,
        }
    }
    gone("rmdir", dir, disk.remove_dir(dir))
}

/// The error for an entry of the wrong kind or content.
pub(super) fn unusable(path: &Path, reason: &str) -> Error {
    Error::Unusable { path: path.to_owned(), reason: reason.to_owned() }
}

/// Durably replaces the content of a small file in place. If the sync fails, the old content is put back. Otherwise
/// a reader would assume that the new content is durable.
pub(super) fn overwrite(file: &dyn File, bytes: &[u8], path: &Path) -> Result<()> {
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
