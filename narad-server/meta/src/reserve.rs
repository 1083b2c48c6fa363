//! Reserves disk space, so that deletes and shorter retentions can be stored even on a full disk.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use narad_core::{
    disk::{Disk, FileKind, OpenMode},
    internal::FileExt,
};
use parking_lot::Mutex;

/// The size of the reserve in bytes: many times what one change takes.
const BYTES: u64 = 1 << 20;
/// How many bytes to free at a time. On a full disk, other writers use up the freed space at once, and the next change
/// needs some too.
const STEP: u64 = 1 << 17;

/// A file that only occupies space. It is a best effort: without it, changes fail on a full disk like any other. It is
/// never read, so it is never synced.
#[derive(Debug)]
pub(super) struct Reserve {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    one_at_a_time: Mutex<()>,
}

impl Reserve {
    pub(super) fn new(disk: Arc<dyn Disk>, dir: &Path) -> Self {
        Self { disk, path: dir.join("reserve"), one_at_a_time: Mutex::default() }
    }

    /// Fills the reserve. Returns true if it is complete. If the disk is full, the reserve keeps its size.
    pub(super) fn fill(&self) -> bool {
        let _turn = self.one_at_a_time.lock();
        let kept = self.kept();
        if kept == BYTES {
            return true;
        }
        let filled = self.write_from(kept).is_ok();
        if !filled {
            let _ = self.shrink_to(kept);
        }
        filled
    }

    /// Frees a part of the reserve. Returns false if it was empty.
    pub(super) fn release(&self) -> bool {
        let _turn = self.one_at_a_time.lock();
        let kept = self.kept();
        kept > 0 && self.shrink_to(kept.saturating_sub(STEP)).is_ok()
    }

    /// Returns the size of the reserve, or 0 if its path holds anything else.
    fn kept(&self) -> u64 {
        match self.disk.metadata(&self.path) {
            Ok(found) if found.kind == FileKind::File && found.len <= BYTES => found.len,
            _ => 0,
        }
    }

    fn write_from(&self, kept: u64) -> io::Result<()> {
        let file = if kept > 0 {
            self.disk.open(&self.path, OpenMode::ReadWrite)?
        } else {
            let _ = self.disk.remove_file(&self.path);
            self.disk.open(&self.path, OpenMode::CreateNew)?
        };
        let missing = vec![0; usize::try_from(BYTES - kept).unwrap_or_default()];
        file.write_all_at(&missing, kept).map_err(|(_, error)| error)
    }

    fn shrink_to(&self, len: u64) -> io::Result<()> {
        if len == 0 {
            return self.disk.remove_file(&self.path);
        }
        self.disk.open(&self.path, OpenMode::ReadWrite)?.set_len(len)
    }
}

#[cfg(test)]
mod tests {
    use narad_core::testkit::SimDisk;

    use super::*;

    #[test]
    fn space_is_given_back_in_parts_and_a_full_disk_takes_none_of_the_rest() {
        let disk = SimDisk::new(1);
        let reserve = Reserve::new(Arc::new(disk.clone()), Path::new("/"));
        let len = || disk.contents("/reserve").map_or(0, |bytes| bytes.len() as u64);
        assert!(reserve.fill());
        let mut left = BYTES;
        while left > 0 {
            assert!(reserve.release());
            left -= STEP;
            assert_eq!(len(), left);
            // Other files take the freed space at once.
            disk.set_capacity(Some(disk.used_bytes()));
            assert!(!reserve.fill());
            assert_eq!(len(), left);
        }
        assert!(!reserve.release());
        disk.set_capacity(None);
        assert!(reserve.fill());
        assert_eq!(len(), BYTES);
    }
}
