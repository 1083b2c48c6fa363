//! A disk of the program's own.

use std::{io, path::Path};

use narad_core::disk::{DirEntry, Disk, File, Metadata, OpenMode, OsDisk};

/// The operating system's disk, which logs each file that the broker deletes.
#[derive(Debug)]
pub(crate) struct LoggedDeletes;

impl Disk for LoggedDeletes {
    fn remove_file(&self, path: &Path) -> io::Result<()> {
        OsDisk.remove_file(path).inspect(|()| tracing::info!(path = %path.display(), "file deleted"))
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        OsDisk.open(path, mode)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        OsDisk.create_dir(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        OsDisk.list(path)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        OsDisk.metadata(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        OsDisk.rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        OsDisk.link(from, to)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        OsDisk.remove_dir(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        OsDisk.sync_dir(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn File>> {
        OsDisk.lock(path)
    }

    fn available_bytes(&self, path: &Path) -> io::Result<u64> {
        OsDisk.available_bytes(path)
    }
}
