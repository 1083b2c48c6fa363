//! Creates and opens the metastore's file.
//!
//! An existing file must never be replaced by a new, empty one: every message would then belong to an unknown topic. So
//! a new file gets its tables under another name, and is renamed when it is complete.

use std::{
    io,
    path::{Path, PathBuf},
};

use narad_core::{
    disk::{Access, Disk, FileKind, OpenMode},
    internal::{DiskExt, parent_of, sparing_reserve},
};
use redb::{Builder, Database, ReadableDatabase, WriteTransaction};

use crate::{
    backend::{DiskBackend, PAGE_BYTES},
    failure::Failure,
    placement, rewrite,
    tables::{FOLDED, NUMBERS, TOPICS},
};

const FILE_NAME: &str = "meta.redb";
/// The name of the file while it is being created. A leftover one is recreated from scratch.
const UNFINISHED_NAME: &str = "meta.redb.new";

/// Returns the path of the metastore's file in `dir`.
pub(super) fn path_in(dir: &Path) -> PathBuf {
    dir.join(FILE_NAME)
}

/// Returns true if nothing exists at `path`.
///
/// # Errors
/// The disk's error if this cannot be determined.
pub(super) fn is_missing(disk: &dyn Disk, path: &Path) -> io::Result<bool> {
    match disk.metadata(path) {
        Ok(_) => Ok(false),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        Err(error) => Err(error),
    }
}

/// Opens the file at `path`, creating it first if needed. The file's name is durable when this returns.
pub(super) fn open_or_create(disk: &dyn Disk, path: &Path) -> Result<Database, Failure> {
    let dir = parent_of(path);
    disk.create_dir_all_durable(dir)?;
    if is_missing(disk, path)? {
        create(disk, path)?;
    }
    // An earlier process may have created these names and died before syncing them.
    disk.sync_dir(parent_of(dir))?;
    disk.sync_dir(dir)?;
    open(disk, path)
}

/// Opens the existing file at `path`. That overwrites its header, for which btrfs needs room. On a full disk, the header
/// waits for the next commit.
pub(super) fn open(disk: &dyn Disk, path: &Path) -> Result<Database, Failure> {
    match sparing_reserve(|| open_as(disk, path, false)) {
        Err(failure) if failure.is_disk_full() => open_as(disk, path, true),
        outcome => outcome,
    }
}

fn open_as(disk: &dyn Disk, path: &Path, holds_header: bool) -> Result<Database, Failure> {
    if disk.metadata(path)?.kind != FileKind::File {
        return Err(refused("it is not a regular file"));
    }
    // The lock on the data directory keeps other brokers away. This lock keeps everything else away.
    let file = disk.lock(path).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => io::Error::new(error.kind(), "it is in use by another process"),
        _ => error,
    })?;
    // In an empty file, redb would create a new database.
    if file.len()? < PAGE_BYTES {
        return Err(refused("it holds no metadata, it is empty or cut short: restore it from a backup"));
    }
    if holds_header {
        // No write makes the header durable then, so read the one that the device has.
        file.sync_data()?;
        file.advise(Access::Uncached);
    }
    let backend = DiskBackend::new(file, path.to_owned());
    let held = backend.held_headers();
    held.take_more(holds_header);
    // The check reads the whole file, which is small. Without it, redb trusts a cleanly closed file, and damage appears
    // as missing topics or as a panic.
    let database = Builder::new().set_check_integrity_on_open(true).create_with_backend(backend)?;
    held.take_more(false);
    {
        let transaction = database.begin_read()?;
        transaction.open_table(TOPICS)?;
        transaction.open_table(FOLDED)?;
        transaction.open_table(NUMBERS)?;
    }
    Ok(database)
}

/// Writes the records of `database`, which is open at `path`, to a file beside it. Returns the path of that file, which
/// is synced and checked. The caller renames it.
pub(super) fn write_copy(disk: &dyn Disk, path: &Path, database: &Database) -> Result<PathBuf, Failure> {
    let unfinished = path.with_file_name(UNFINISHED_NAME);
    let write = || -> Result<(), Failure> {
        let from = database.begin_read()?;
        write_new(disk, &unfinished, |to| rewrite::copy_all(&from, to))?;
        Ok(open(disk, &unfinished)?.close()?)
    };
    if let Err(failure) = write() {
        // The disk may be full.
        _ = disk.remove_file(&unfinished);
        return Err(failure);
    }
    Ok(unfinished)
}

fn create(disk: &dyn Disk, path: &Path) -> Result<(), Failure> {
    let unfinished = path.with_file_name(UNFINISHED_NAME);
    write_new(disk, &unfinished, |transaction| {
        transaction.open_table(TOPICS)?;
        transaction.open_table(FOLDED)?;
        transaction.open_table(NUMBERS)?.insert(placement::IS_CLEAN, 1_u64)?;
        Ok(())
    })?;
    disk.rename(&unfinished, path)?;
    Ok(())
}

/// Writes a new file at `path`, in place of a leftover one. `fill` makes its only commit.
fn write_new(
    disk: &dyn Disk,
    path: &Path,
    fill: impl FnOnce(&WriteTransaction) -> Result<(), Failure>,
) -> Result<(), Failure> {
    match disk.remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
        _ => {}
    }
    let file = disk.open(path, OpenMode::CreateNew)?;
    let database = Builder::new().create_with_backend(DiskBackend::new(file, path.to_owned()))?;
    let transaction = begin_write(&database)?;
    fill(&transaction)?;
    transaction.commit()?;
    database.close()?;
    Ok(())
}

/// Begins a write transaction with a two-phase commit: it syncs the data, then the commit marker. With a single sync,
/// redb could not distinguish a commit torn by a crash from one damaged later, and would silently fall back to the
/// previous one. Data lost by a failed sync could also look durable after a reopen.
pub(super) fn begin_write(database: &Database) -> Result<WriteTransaction, Failure> {
    let mut transaction = database.begin_write()?;
    transaction.set_two_phase_commit(true);
    Ok(transaction)
}

fn refused(reason: &'static str) -> Failure {
    io::Error::new(io::ErrorKind::InvalidData, reason).into()
}
