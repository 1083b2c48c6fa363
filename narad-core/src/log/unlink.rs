//! Removes the files that have left a log's view, in the order of a queue.

use std::path::Path;

use super::{Inner, indexes::remove_index};
use crate::{
    disk::{
        Doomed,
        files::{sync_dir, unlink},
    },
    error::{Error, Result},
};

impl Inner {
    /// Unlinks detached segments, oldest first, each one durably before the next, so that no failure or crash leaves a
    /// hole in the directory. A failed unlink is counted and retried by the next sweep. Stops when the log is closed,
    /// because another log may then use the directory, with segments of the same names. The next open finds the
    /// segments that are left.
    pub(super) fn unlink_detached(&self) -> Result<()> {
        let _unlinking = self.unlinking.lock();
        let mut paths = std::mem::take(&mut *self.unlink_queue.lock()).into_iter();
        if !paths.as_slice().is_empty() {
            self.check_open_for_reads()?;
            self.record_start();
        }
        while let Some(path) = paths.next() {
            self.check_open_for_reads()?;
            if let Err(error) = self.unlink(&path) {
                tracing::warn!(path = %path.display(), %error, "a file that is no longer needed could not be unlinked; trying again");
                self.runtime.metrics().error("storage", "retention_unlink");
                let mut waiting = self.unlink_queue.lock();
                let newer = std::mem::take(&mut *waiting);
                waiting.extend(std::iter::once(path).chain(paths).chain(newer));
                return Err(error);
            }
        }
        Ok(())
    }

    /// Durably unlinks a segment and then frees its space. If the space were freed first, a power loss could bring the
    /// name back. Its index goes first. If that stays, the next open removes it.
    pub(super) fn unlink(&self, path: &Path) -> Result<()> {
        let disk = &**self.runtime.disk();
        _ = remove_index(disk, path);
        let doomed = Doomed::open(disk, path);
        unlink(disk, path)?;
        sync_dir(disk, &self.dir)?;
        self.runtime.reclaimer().reclaim(doomed);
        Ok(())
    }

    /// Runs `work`, which changes files by their paths, unless the log is closed. A close waits for it, and no segment
    /// is unlinked meanwhile.
    pub(super) fn with_paths<T, E: From<Error>>(&self, work: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        let _unlinking = self.unlinking.lock();
        self.check_open_for_reads()?;
        work()
    }

    /// Waits for an unlink in progress. After a close, no further one starts.
    pub(super) fn wait_for_unlink(&self) {
        drop(self.unlinking.lock());
    }
}
