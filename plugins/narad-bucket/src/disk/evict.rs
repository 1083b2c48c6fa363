//! Removes local copies when they take too much space, or when the disk is full.

use std::{cmp::Reverse, io, sync::Arc, time::Duration};

use narad_core::disk::OpenMode;

use super::{
    blocking::{block_on, run_blocking},
    state::{Shared, State},
    tree::{CopyId, FileState},
};

/// How long a full disk waits for the bucket to confirm a copy.
const ASKING: Duration = Duration::from_secs(1);

impl FileState {
    /// Returns true for a segment that is completely stored in data objects and is not open.
    fn is_spare(&self) -> bool {
        self.open_handles == 0 && self.extents.iter().all(|extent| extent.piece().is_some())
    }
}

/// A local copy of a segment.
struct Candidate {
    file: u64,
    id: CopyId,
    len: u64,
    is_spare: bool,
}

pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

impl Shared {
    /// Returns the bytes of all local copies, and the copies of segments in the order in which they are removed: the
    /// spare ones that were opened longest ago, then the largest of the others.
    fn candidates(&self) -> (u64, Vec<Candidate>) {
        let (mut bytes, mut found) = (0, Vec::new());
        let state = self.state.lock();
        for (number, file) in state.tree.files().filter(|(_, file)| !file.is_excluded) {
            let Some(id) = file.copy else { continue };
            bytes += file.len;
            if file.is_segment() && file.len > 0 && state.lost_object_of(file).is_none() {
                let (len, is_spare) = (file.len, file.is_spare());
                let order = (!is_spare, if is_spare { file.last_opened } else { 0 }, Reverse(len), number);
                found.push((order, Candidate { file: number, id, len, is_spare }));
            }
        }
        drop(state);
        found.sort_unstable_by_key(|(order, _)| *order);
        (bytes, found.into_iter().map(|(_, candidate)| candidate).collect())
    }

    /// Removes spare copies until all copies take at most `limit` bytes, and at most three quarters of the space that
    /// they could have. Asks the bucket first whether it still has each of them.
    pub(super) async fn evict(self: &Arc<Self>, limit: u64) {
        let shared = Arc::clone(self);
        let survey = move || {
            let (bytes, candidates) = shared.candidates();
            (bytes, limit.min(shared.share_of_disk(bytes)), candidates)
        };
        // This fails only when the runtime is shut down.
        let Ok((mut bytes, limit, candidates)) = run_blocking(survey).await else { return };
        for Candidate { file, id, len, .. } in candidates.into_iter().filter(|copy| copy.is_spare) {
            if bytes <= limit || self.log.loss().is_some() {
                return;
            }
            let Ok(is_in_bucket) = self.is_in_bucket(file, self.log.patience).await else { return };
            let shared = Arc::clone(self);
            if is_in_bucket && run_blocking(move || shared.drop_copy(file, id)).await.unwrap_or(false) {
                bytes -= len;
            }
        }
    }

    /// Returns how many bytes the copies may take on this disk, if they take `bytes` now.
    fn share_of_disk(&self, bytes: u64) -> u64 {
        bytes.saturating_add(self.local.available_bytes(&self.dir).unwrap_or(u64::MAX)) / 4 * 3
    }

    /// Returns true if a new copy of `len` bytes fits the limits once the spare ones are gone.
    pub(super) fn could_keep(&self, len: u64) -> bool {
        let (bytes, candidates) = self.candidates();
        let spare: u64 = candidates.iter().filter(|copy| copy.is_spare).map(|copy| copy.len).sum();
        bytes - spare + len <= self.options.keep_local_bytes.min(self.share_of_disk(bytes))
    }

    /// Removes spare copies until the disk has room for a new one of `len` bytes.
    pub(super) async fn evict_for(&self, len: u64) -> io::Result<()> {
        while self.local.available_bytes(&self.dir)? < len {
            let mut spare = self.candidates().1;
            spare.retain(|copy| copy.is_spare);
            let mut spare = spare.into_iter();
            loop {
                let copy = spare.next().ok_or(io::ErrorKind::StorageFull)?;
                if self.is_in_bucket(copy.file, self.log.patience).await?
                    && self.drop_copy(copy.file, copy.id)
                {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Removes one copy because the disk is full, even one that is in use. Returns false if there is none left.
    pub(super) fn make_room(&self) -> bool {
        // A bucket that does not answer must not hold up the topics that it does not keep.
        let may_go =
            |file| self.away_for() >= ASKING || block_on(self.is_in_bucket(file, ASKING)).unwrap_or(true);
        self.candidates().1.into_iter().any(|copy| may_go(copy.file) && self.drop_copy(copy.file, copy.id))
    }

    /// Repeats `work` while the disk is full and local copies can make room. No lock may be held.
    pub(super) fn with_room<T>(&self, work: impl Fn() -> io::Result<T>) -> io::Result<T> {
        loop {
            match work() {
                Err(error) if is_full(&error) && self.make_room() => {}
                done => return done,
            }
        }
    }

    /// Removes a local copy. Its handles go on with memory and the bucket. Returns false if the file is gone, if the
    /// bucket lacks some of its bytes, or if the inventory cannot be removed.
    pub(super) fn drop_copy(&self, file: u64, id: CopyId) -> bool {
        let _names = self.names.lock();
        let _changing = self.lock_of(file).write();
        let must_stay = |state: &State| {
            self.log.loss().is_some() || state.tree.file(file).is_none_or(|file| state.is_original(file))
        };
        // A copy that stays must not cost the inventory.
        if must_stay(&self.state.lock()) {
            return false;
        }
        let (path, is_open) = {
            let Ok(_no_inventory) = self.withdraw_inventory() else { return false };
            let mut state = self.state.lock();
            if must_stay(&state) {
                return false;
            }
            let Some(file) = state.tree.file_mut(file).filter(|file| file.copy == Some(id)) else {
                return true;
            };
            file.copy = None;
            if !file.stays_in_memory() {
                file.extents.pieces().for_each(|piece| piece.forget());
            }
            (self.dir.join(&file.path), file.open_handles > 0)
        };
        // The handles would hold on to the space.
        if is_open && let Ok(copy) = self.local.open(&path, OpenMode::ReadWrite) {
            _ = copy.set_len(0);
        }
        if let Err(error) = self.local.remove_file(&path) {
            tracing::debug!(path = %path.display(), %error, "a local copy could not be removed");
        }
        true
    }

    /// Marks a file as open, so that its local copy is removed last.
    pub(super) fn mark_open(self: &Arc<Self>, file: u64) -> OpenGuard {
        let mut state = self.state.lock();
        state.open_count += 1;
        let open_count = state.open_count;
        if let Some(file) = state.tree.file_mut(file) {
            file.last_opened = open_count;
            file.open_handles += 1;
        }
        OpenGuard { shared: Arc::clone(self), file }
    }
}

/// Keeps a file marked as open until it is dropped.
#[derive(Debug)]
pub(super) struct OpenGuard {
    pub(super) shared: Arc<Shared>,
    pub(super) file: u64,
}

impl Drop for OpenGuard {
    fn drop(&mut self) {
        if let Some(file) = self.shared.state.lock().tree.file_mut(self.file) {
            file.open_handles -= 1;
        }
    }
}
