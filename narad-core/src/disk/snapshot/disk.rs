//! A `Disk` wrapper that supports point-in-time snapshots of a directory. Since it sees every file, it also counts the
//! fsyncs, notes when the disk is full, keeps its reserves, and retries a call that finds no file descriptor.

use std::{
    io,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use super::{
    file::WatchedFile,
    reader::Snapshot,
    state::SnapshotState,
    walk::{Found, walk},
};
use crate::{
    clock::Clock,
    disk::{
        DirEntry, Disk, File, Metadata, OpenMode, ReadThrottle, Replica, Reserves, descriptors::Holders,
        fullness::Fullness, read_throttle::Beside,
    },
    error::is_disk_full,
    sync::RwLock,
};

/// How long a snapshot waits for disk changes in progress. New changes are blocked meanwhile, so this limits the stall
/// if the disk hangs.
const PATIENCE: Duration = Duration::from_millis(100);

/// Why a snapshot ends on a full disk. It may be holding deleted files open, which keeps their space in use.
const FULL: &str = "the disk is full";

/// A `Disk` wrapper that supports snapshots.
#[derive(Debug)]
pub(crate) struct SnapshotDisk {
    disk: Arc<dyn Disk>,
    watch: Arc<Watch>,
    /// Never asked while the snapshot is locked, because closing a file can change the disk.
    pub(crate) holders: Holders,
}

/// What the disk shares with its open files.
#[derive(Debug)]
pub(super) struct Watch {
    /// The most recent snapshot. Every disk change holds the read lock, so holding the write lock excludes all changes.
    latest: RwLock<Option<Arc<SnapshotState>>>,
    fsyncs: AtomicU64,
    fullness: Fullness,
    reserves: Reserves,
}

impl Watch {
    /// See [`Reserves::admit`].
    pub(super) fn admit(&self, path: &Path, grows: impl FnOnce() -> bool) -> io::Result<()> {
        let admitted = self.reserves.admit(path, grows);
        if admitted.is_err()
            && let Some(taken) = active(&self.latest.read())
        {
            taken.give_up(FULL);
        }
        self.fullness.watch(path, admitted)
    }

    /// Runs `work`, which modifies `path`. If a snapshot is active, `keep` first saves the data that it needs.
    pub(super) fn change<T>(
        &self,
        path: &Path,
        keep: impl FnOnce(&SnapshotState),
        work: impl Fn() -> io::Result<T>,
    ) -> io::Result<T> {
        let work = || self.reserves.change(path, &work);
        let latest = self.latest.read();
        let Some(taken) = active(&latest) else { return self.fullness.watch(path, work()) };
        keep(taken);
        let done = match work() {
            Err(error) if is_disk_full(&error) => {
                taken.give_up(FULL);
                work()
            }
            done => done,
        };
        self.fullness.watch(path, done)
    }

    /// Counts and runs an fsync of `path`.
    pub(super) fn sync(&self, path: &Path, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.fsyncs.fetch_add(1, Ordering::Relaxed);
        let outcome = sync();
        // Only the caller can repeat what a failed fsync may have dropped.
        self.reserves.lend_after(path, &outcome);
        self.fullness.watch(path, outcome)
    }

    /// Returns true if the snapshot needs the content of an unlinked file.
    pub(super) fn needs(&self, file: &dyn File) -> bool {
        let latest = self.latest.read();
        active(&latest).is_some_and(|taken| taken.needs(file))
    }
}

/// Returns the snapshot if it still needs the old content of files.
fn active(latest: &Option<Arc<SnapshotState>>) -> Option<&SnapshotState> {
    latest.as_deref().filter(|taken| taken.is_active())
}

impl SnapshotDisk {
    pub(crate) fn new(disk: Arc<dyn Disk>, clock: Arc<dyn Clock>) -> Self {
        let reserves = Reserves::new(Arc::clone(&disk), Arc::clone(&clock));
        let watch = Watch {
            latest: RwLock::new(None),
            fsyncs: AtomicU64::new(0),
            fullness: Fullness::new(clock),
            reserves,
        };
        Self { disk, watch: Arc::new(watch), holders: Holders::default() }
    }

    pub(crate) fn reserves(&self) -> &Reserves {
        &self.watch.reserves
    }

    /// See [`Fullness::since_refusal`].
    pub(crate) fn since_full(&self, dir: &Path) -> Option<Duration> {
        self.watch.fullness.since_refusal(dir)
    }

    /// Returns how many fsyncs of files and directories have begun.
    pub(crate) fn fsyncs(&self) -> u64 {
        self.watch.fsyncs.load(Ordering::Relaxed)
    }

    /// Takes a snapshot of `dir`, except the paths (relative to `dir`) for which `skips` returns true. All disk changes
    /// are blocked while the names and lengths of the files are read.
    ///
    /// # Errors
    /// `ResourceBusy` while another snapshot is read; `TimedOut` if a change takes too long, so try again;
    /// `Unsupported` if the disk cannot tell its files apart; any error of listing the directory.
    pub(crate) fn take(
        &self,
        dir: &Path,
        skips: &dyn Fn(&Path) -> bool,
        clock: &dyn Clock,
        read_throttle: &Arc<ReadThrottle>,
    ) -> io::Result<Snapshot> {
        // Warm the directory cache, so that the second walk is quick. A hung disk then blocks here, before the lock is
        // taken. Errors are ignored, because files can still vanish.
        _ = walk(&*self.disk, dir, skips);
        let begun = clock.monotonic();
        let Some(mut latest) = self.watch.latest.try_write_for(PATIENCE) else {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "a change of the disk does not end"));
        };
        if latest.as_ref().is_some_and(|taken| taken.is_active()) {
            return Err(io::ErrorKind::ResourceBusy.into());
        }
        let Found { dirs, files, others } = walk(&*self.disk, dir, skips)?;
        let (taken, files) = SnapshotState::new(Arc::clone(&self.disk), dir, files)?;
        let taken = Arc::new(taken);
        *latest = Some(Arc::clone(&taken));
        drop(latest);
        let paused = clock.monotonic().saturating_sub(begun);
        let beside = Beside::new(Arc::clone(read_throttle));
        Ok(Snapshot { taken, beside, dirs, files, others, paused })
    }

    fn watched(&self, path: &Path, file: Box<dyn File>) -> Box<dyn File> {
        Box::new(WatchedFile { file, path: path.into(), watch: Arc::clone(&self.watch) })
    }

    /// Runs a disk change that destroys no existing data.
    fn add<T>(&self, path: &Path, work: impl Fn() -> io::Result<T>) -> io::Result<T> {
        self.watch.change(path, |_| {}, work)
    }
}

impl Disk for SnapshotDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        let file = self.holders.retry(|| match mode {
            OpenMode::Read => self.disk.open(path, mode),
            OpenMode::CreateNew => self.add(path, || self.disk.open(path, mode)),
            OpenMode::ReadWrite => {
                let latest = self.watch.latest.read();
                let file = self.disk.open(path, mode)?;
                if let Some(taken) = active(&latest) {
                    taken.note_opened(path, &*file);
                }
                Ok(file)
            }
        })?;
        Ok(self.watched(path, file))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.add(path, || self.disk.create_dir(path))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.holders.retry(|| self.disk.list(path))
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.disk.metadata(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let latest = self.watch.latest.read();
        let rename =
            || self.watch.fullness.watch(to, self.watch.reserves.change(to, || self.disk.rename(from, to)));
        match active(&latest) {
            Some(taken) => taken.rename(from, to, rename),
            None => rename(),
        }
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.add(to, || self.disk.link(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let latest = self.watch.latest.read();
        let remove = || self.disk.remove_file(path);
        match active(&latest) {
            Some(taken) => taken.remove(path, remove),
            None => remove(),
        }
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.add(path, || self.disk.remove_dir(path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        // Only opening the directory can fail for lack of a descriptor, so nothing was synced before the retry.
        self.watch.sync(path, || self.holders.retry(|| self.disk.sync_dir(path)))
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn File>> {
        let file = self.holders.retry(|| self.add(path, || self.disk.lock(path)))?;
        Ok(self.watched(path, file))
    }

    fn available_bytes(&self, path: &Path) -> io::Result<u64> {
        self.disk.available_bytes(path)
    }

    fn total_bytes(&self, path: &Path) -> io::Result<u64> {
        self.disk.total_bytes(path)
    }

    fn replica(&self) -> Option<&dyn Replica> {
        self.disk.replica()
    }
}
