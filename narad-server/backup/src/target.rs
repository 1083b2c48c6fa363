//! The directory of a backup, on a disk or in an object store.

use std::{
    io,
    path::{Component, Path, PathBuf},
    sync::Arc,
};

use narad_core::{
    disk::Disk,
    internal::{DiskExt, named},
};

use crate::DATA;

/// A directory for a backup.
#[derive(Debug, Clone)]
pub struct BackupDir {
    /// The disk, or an object store behind the `Disk` interface.
    pub disk: Arc<dyn Disk>,
    /// The directory.
    pub dir: PathBuf,
    /// True if `disk` is the one with the data directory, so that files may be linked there.
    pub can_link: bool,
}

impl BackupDir {
    /// Returns the folder that holds the files.
    pub fn data(&self) -> PathBuf {
        self.dir.join(DATA)
    }

    /// Claims the directory for a new backup, and creates it if it is missing. If several brokers do this at the same
    /// time, only one succeeds.
    ///
    /// # Errors
    /// It has files, or cannot be created.
    pub fn claim(&self) -> io::Result<()> {
        let taken = || {
            let reason = "it has files; give a new or empty directory";
            io::Error::new(io::ErrorKind::AlreadyExists, reason)
        };
        match self.disk.list(&self.dir) {
            Ok(entries) if entries.iter().all(|entry| entry.name == "lost+found") => {}
            Ok(_) => return Err(taken()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.disk.create_dir_all_durable(&self.dir)?;
            }
            Err(error) => return Err(error),
        }
        self.disk.create_dir(&self.dir.join(DATA)).map_err(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => taken(),
            _ => named(&self.dir)(error),
        })
    }
}

/// Returns true if `dir` can be the path of a backup on the broker's machine. Does not access the disk.
pub fn is_full_path(dir: &Path) -> bool {
    dir.is_absolute() && !dir.components().any(|part| part == Component::ParentDir)
}

/// Returns true if `dir` is in the data directory, even if links lead there.
pub fn is_inside(disk: &dyn Disk, dir: &Path, data_dir: &Path) -> bool {
    // A path that ends in a dot follows links.
    let id = |path: &Path| disk.metadata(&path.join(".")).ok().and_then(|metadata| metadata.id);
    let Some(data) = id(data_dir) else { return false };
    let Some(existing) = dir.ancestors().find(|above| id(above).is_some()) else { return false };
    // Walk up through the file system, not through the path's components, which may include links.
    let (mut above, mut current) = (existing.to_owned(), id(existing));
    while current != Some(data) {
        above.push("..");
        let next = id(&above);
        if next == current || next.is_none() {
            return false;
        }
        current = next;
    }
    true
}
