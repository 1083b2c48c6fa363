//! Makes sure that only one process uses a directory, with an advisory lock on `LOCK`.
//!
//! The file system holds the lock, so a file left by a dead process is harmless. The pid in the file is for people only
//! and never decides anything.

use std::{io, path::Path};

use super::{Disk, DiskExt, File, FileExt, files::stat, sparing_reserve};
use crate::{Error, Result};

const LOCK: &str = "LOCK";

/// Takes the lock. It is held until the returned file is dropped.
///
/// # Errors
/// `Locked` with the holder's pid when the directory is in use.
pub(crate) fn lock_dir(disk: &dyn Disk, dir: &Path) -> Result<Box<dyn File>> {
    let path = dir.join(LOCK);
    match disk.lock(&path) {
        Ok(file) => {
            note_pid(&*file);
            Ok(file)
        }
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            Err(Error::Locked { path: dir.to_owned(), holder: holder(disk, &path) })
        }
        Err(error) => Err(Error::io("lock", path, error)),
    }
}

/// Fails as [`lock_dir`] does, but keeps no lock and creates no file.
pub(crate) fn check_unlocked(disk: &dyn Disk, dir: &Path) -> Result<()> {
    match stat(disk, &dir.join(LOCK))? {
        Some(_) => lock_dir(disk, dir).map(drop),
        None => Ok(()),
    }
}

/// Best effort: a full disk must not prevent a start.
fn note_pid(file: &dyn File) {
    let pid = format!("{}\n", std::process::id());
    let written = sparing_reserve(|| file.write_all_at(pid.as_bytes(), 0)).map_or(0, |()| pid.len());
    // No pid is better than that of an earlier process.
    if sparing_reserve(|| file.set_len(written as u64)).is_err() || written == 0 {
        tracing::debug!("could not note the pid in LOCK");
    }
}

fn holder(disk: &dyn Disk, path: &Path) -> String {
    let bytes = disk.read_small(path, 32).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    match text.lines().next().and_then(|line| line.trim().parse::<u32>().ok()) {
        Some(pid) => format!("process {pid}"),
        None => "another process".to_owned(),
    }
}
