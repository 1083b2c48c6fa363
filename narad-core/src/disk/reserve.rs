//! The reserve: a file that only occupies space, so that a full disk can always be emptied.
//!
//! 1. Work inside [`with_reserve`] takes room from it when the disk refuses a change.
//! 2. Until the reserve is whole again, no other work makes a file longer. So messages never get that room.
//!
//! The file is never read, so it is never synced.

use std::{
    cell::Cell,
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::{Mutex, RwLock};

use super::{Disk, FileExt, FileKind, OpenMode};
use crate::{clock::Clock, error::is_disk_full};

/// The least size of a reserve: many times what one change takes.
const BYTES: u64 = 1 << 20;
/// How many bytes to free at a time. Another program can take the freed space at once, and the next change needs some too.
const STEP: u64 = 1 << 17;
/// How often to try a refill for which the free space seems too small. The system hides the blocks that only root can use.
const RETRY: Duration = Duration::from_secs(1);

thread_local! {
    static MAY_USE: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work`, whose changes in this thread may use the reserve of a full disk. Use it only for a start, and for work that
/// frees space or ends a transaction. It must not keep more than a few blocks.
pub fn with_reserve<T>(work: impl FnOnce() -> T) -> T {
    struct Restore(bool);

    impl Drop for Restore {
        fn drop(&mut self) {
            MAY_USE.set(self.0);
        }
    }

    let _restore = Restore(MAY_USE.replace(true));
    work()
}

/// Returns true inside [`with_reserve`].
pub(crate) fn may_use_reserve() -> bool {
    MAY_USE.get()
}

/// The reserves of a disk. Each serves the files below one directory.
#[derive(Debug)]
pub(crate) struct Reserves {
    disk: Arc<dyn Disk>,
    clock: Arc<dyn Clock>,
    all: RwLock<Vec<Arc<Reserve>>>,
}

#[derive(Debug)]
struct Reserve {
    dir: PathBuf,
    file: PathBuf,
    /// Its whole size in bytes.
    wanted: AtomicU64,
    /// True if the file may be shorter than that.
    is_short: AtomicBool,
    /// When a refill has last failed. Locked while the file changes.
    failed_at: Mutex<Option<Duration>>,
}

impl Reserves {
    pub(crate) fn new(disk: Arc<dyn Disk>, clock: Arc<dyn Clock>) -> Self {
        Self { disk, clock, all: RwLock::default() }
    }

    /// Makes `file` the reserve of `dir`. Touches no file.
    pub(crate) fn keep(&self, dir: &Path, file: &Path) {
        let mut all = self.all.write();
        all.retain(|reserve| reserve.dir != dir);
        all.push(Arc::new(Reserve {
            dir: dir.to_owned(),
            file: file.to_owned(),
            wanted: AtomicU64::new(BYTES),
            is_short: AtomicBool::new(true),
            failed_at: Mutex::default(),
        }));
    }

    /// Makes the reserve of `dir` hold about `bytes` more than its least size, from its next refill on.
    pub(crate) fn widen(&self, dir: &Path, bytes: u64) {
        let wanted = BYTES.saturating_add(bytes - bytes % STEP);
        if let Some(reserve) = self.of(dir)
            && reserve.wanted.fetch_max(wanted, Ordering::SeqCst) < wanted
        {
            reserve.is_short.store(true, Ordering::SeqCst);
        }
    }

    /// Returns the bytes that the reserve of `path` has left.
    pub(crate) fn bytes(&self, path: &Path) -> u64 {
        self.of(path).map_or(0, |reserve| self.kept(&reserve))
    }

    /// Call it before a write to `path`. Refills the reserve if the write `grows` its file.
    ///
    /// # Errors
    /// `StorageFull` if the write would take room that the reserve lacks.
    pub(crate) fn admit(&self, path: &Path, grows: impl FnOnce() -> bool) -> io::Result<()> {
        let is_short = |reserve: &&Arc<Reserve>| {
            reserve.is_short.load(Ordering::SeqCst) && path.starts_with(&reserve.dir)
        };
        let short = self.all.read().iter().find(is_short).cloned();
        match short {
            Some(reserve) if !may_use_reserve() && grows() && !self.refill(&reserve) => Err(io::Error::new(
                io::ErrorKind::StorageFull,
                "no space left on device, but for the reserve",
            )),
            _ => Ok(()),
        }
    }

    /// Runs a change of `path`. Inside [`with_reserve`], frees room and repeats it while the disk is full.
    pub(crate) fn change<T>(&self, path: &Path, work: impl Fn() -> io::Result<T>) -> io::Result<T> {
        loop {
            let outcome = work();
            match self.lend_after(path, &outcome) {
                None => return outcome,
                Some(true) => {}
                // A refill that has failed may have held the room meanwhile.
                Some(false) => return work(),
            }
        }
    }

    /// Frees a part of the reserve if `outcome` calls for that. Returns `Some(false)` if nothing was left.
    pub(crate) fn lend_after<T>(&self, path: &Path, outcome: &io::Result<T>) -> Option<bool> {
        outcome.as_ref().err().filter(|error| is_disk_full(error) && may_use_reserve())?;
        let reserve = self.of(path)?;
        let _turn = reserve.failed_at.lock();
        reserve.is_short.store(true, Ordering::SeqCst);
        let kept = self.kept(&reserve);
        Some(kept > 0 && self.shrink_to(&reserve, kept.saturating_sub(STEP)).is_ok())
    }

    fn of(&self, path: &Path) -> Option<Arc<Reserve>> {
        self.all.read().iter().find(|reserve| path.starts_with(&reserve.dir)).cloned()
    }

    /// Fills a reserve completely or not at all. Returns false if the disk has no room for that.
    fn refill(&self, reserve: &Reserve) -> bool {
        let mut failed_at = reserve.failed_at.lock();
        let wanted = reserve.wanted.load(Ordering::SeqCst);
        let kept = self.kept(reserve);
        if kept < wanted {
            let now = self.clock.monotonic();
            if failed_at.is_some_and(|at| now.saturating_sub(at) < RETRY)
                && self.disk.available_bytes(&reserve.dir).is_ok_and(|room| room < wanted - kept)
            {
                return false;
            }
            if let Err(error) = self.write(reserve, kept, wanted) {
                _ = self.shrink_to(reserve, kept);
                if is_disk_full(&error) {
                    *failed_at = Some(now);
                    return false;
                }
                // Messages must not wait for a file that no free space can repair.
                tracing::warn!(path = %reserve.file.display(), %error, "could not fill the reserve for a full disk");
            }
        }
        reserve.is_short.store(false, Ordering::SeqCst);
        true
    }

    /// Returns the size of the file, or 0 if its path holds anything else.
    fn kept(&self, reserve: &Reserve) -> u64 {
        let found = self.disk.metadata(&reserve.file).ok();
        found.filter(|found| found.kind == FileKind::File).map_or(0, |found| found.len)
    }

    fn write(&self, reserve: &Reserve, kept: u64, wanted: u64) -> io::Result<()> {
        let file = if kept > 0 {
            self.disk.open(&reserve.file, OpenMode::ReadWrite)?
        } else {
            _ = self.disk.remove_file(&reserve.file);
            self.disk.open(&reserve.file, OpenMode::CreateNew)?
        };
        (kept..wanted).step_by(BYTES as usize).try_for_each(|at| {
            file.write_all_at(&noise(at, BYTES.min(wanted - at)), at).map_err(|(_, error)| error)
        })
    }

    fn shrink_to(&self, reserve: &Reserve, len: u64) -> io::Result<()> {
        // A file system that copies on write can need room to shorten a file.
        let shorten = || self.disk.open(&reserve.file, OpenMode::ReadWrite)?.set_len(len);
        match (len > 0).then(shorten) {
            Some(Err(error)) if is_disk_full(&error) => self.disk.remove_file(&reserve.file),
            Some(outcome) => outcome,
            None => self.disk.remove_file(&reserve.file),
        }
    }
}

/// Returns `len` bytes that do not compress. Zeros would occupy nothing on a file system that compresses.
fn noise(seed: u64, len: u64) -> Vec<u8> {
    let mut bytes = vec![0; len.next_multiple_of(8) as usize];
    let mut state = seed | 1;
    for word in bytes.as_chunks_mut::<8>().0 {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        *word = state.to_le_bytes();
    }
    bytes.truncate(len as usize);
    bytes
}
