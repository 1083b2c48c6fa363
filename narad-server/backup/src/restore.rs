//! Copies files out of a backup.

use std::{
    io,
    path::{Path, PathBuf},
};

use narad_core::{
    disk::{Disk, OpenMode},
    internal::{DiskExt, FileExt, named},
};
use sha2::{Digest, Sha256};

use crate::{BackupDir, FileRecord, Manifest, copy_side_by_side};

/// The size of the copy buffer, in bytes.
const STEP: usize = 1 << 20;
/// A file in a bucket is synced after this many bytes, so that producers never wait behind more.
const SYNC_AFTER: u64 = 8 << 20;
/// The file that a data directory in a bucket has while it is restored.
pub const UNFINISHED: &str = "RESTORE-UNFINISHED";

/// The folder of the metadata. A backup adds an empty file to it, whose name begins with [`GENERATION`].
pub(crate) const META: &str = "meta";
pub(crate) const GENERATION: &str = "from-backup-";

/// Returns through how many backups the data directory `root` has come.
///
/// # Errors
/// Its folder `meta` cannot be listed.
pub fn restores(disk: &dyn Disk, root: &Path) -> io::Result<u64> {
    Ok(newest_generation(disk.list(&root.join(META))?.iter().map(|entry| Path::new(&entry.name))))
}

pub(crate) fn newest_generation<'a>(names: impl Iterator<Item = &'a Path>) -> u64 {
    names.filter_map(|name| name.to_str()?.strip_prefix(GENERATION)?.parse().ok()).max().unwrap_or(0)
}

/// What was copied out of a backup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Restored {
    /// The number of files.
    pub files: u64,
    /// Their total size in bytes.
    pub bytes: u64,
}

/// Copies the files and directories whose paths `wants` selects to the existing directory `to`, and checks them. They
/// survive a power loss when this returns.
///
/// # Errors
/// A file is damaged or incomplete, or cannot be copied. The error names it.
pub fn restore(
    backup: &BackupDir,
    manifest: &Manifest,
    wants: impl Fn(&Path) -> bool,
    disk: &dyn Disk,
    to: &Path,
) -> io::Result<Restored> {
    restore_until(backup, manifest, &wants, disk, to, &|| false)
}

/// Like [`restore`], but gives up once `is_stopped` returns true.
///
/// # Errors
/// As [`restore`].
pub fn restore_until(
    backup: &BackupDir,
    manifest: &Manifest,
    wants: &dyn Fn(&Path) -> bool,
    disk: &dyn Disk,
    to: &Path,
    is_stopped: &(dyn Fn() -> bool + Sync),
) -> io::Result<Restored> {
    let dirs: Vec<PathBuf> =
        manifest.dirs.iter().filter(|dir| wants(dir.as_ref())).map(|dir| to.join(dir)).collect();
    for dir in &dirs {
        disk.create_dir_all_durable(dir).map_err(named(dir))?;
    }
    let files: Vec<_> = manifest.files.iter().filter(|file| wants(file.path.as_ref())).collect();
    copy_side_by_side(
        &files,
        |file| file.len,
        |file| copy(backup, file, disk, &to.join(&file.path), is_stopped).map_err(named(file.path.as_ref())),
    )?;

    for dir in dirs.iter().map(PathBuf::as_path).chain([to]) {
        disk.sync_dir(dir).map_err(named(dir))?;
    }
    Ok(Restored { files: files.len() as u64, bytes: files.iter().map(|file| file.len).sum() })
}

fn copy(
    backup: &BackupDir,
    file: &FileRecord,
    disk: &dyn Disk,
    to: &Path,
    is_stopped: &dyn Fn() -> bool,
) -> io::Result<()> {
    let damaged =
        |reason: &str| io::Error::new(io::ErrorKind::InvalidData, format!("the backup is damaged: {reason}"));
    let from = backup.disk.open(&backup.data().join(&file.path), OpenMode::Read)?;
    let to = disk.open(to, OpenMode::CreateNew)?;
    let (mut checksum, mut buf, mut at) = (Sha256::new(), vec![0; STEP], 0);
    let mut synced = 0;
    loop {
        if is_stopped() {
            return Err(io::Error::other("the restore was stopped"));
        }
        // A bucket does not keep zeros that are appended to a segment: it takes them for preallocated space. These may
        // be a message, so each write begins one byte before the end.
        let overlap = usize::from(at > 0);
        let start = at - overlap as u64;
        let read = from.read_full_at(&mut buf, start)?;
        let Some(new) = buf.get(overlap..read).filter(|new| !new.is_empty()) else { break };
        checksum.update(new);
        to.write_all_at(buf.get(..read).unwrap_or_default(), start).map_err(|(_, error)| error)?;
        at += new.len() as u64;
        if disk.replica().is_some() && at - synced >= SYNC_AFTER {
            to.sync_data()?;
            synced = at;
        }
    }
    if at != file.len {
        return Err(damaged(&format!("the file has {at} bytes, not {}", file.len)));
    }
    if file.sha256.as_ref().is_some_and(|expected| *expected != hex::encode(checksum.finalize())) {
        return Err(damaged("the checksum of the file is wrong"));
    }
    to.sync_data()
}
