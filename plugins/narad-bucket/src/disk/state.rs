//! The owner's in-memory state: the directory tree, and the changes that are not in the bucket yet.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    io,
    path::{Path, PathBuf},
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use bytes::Bytes;
use narad_core::{
    clock::Clock,
    disk::{Disk, File, FileKind, Metadata},
};
use parking_lot::{Condvar, Mutex, MutexGuard, RwLock};
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};

use super::{
    Figures,
    change::{Change, CreateFile, Kind, SetLen, Write},
    id_of,
    send::Heartbeat,
    tree::{Name, Origin, Tree, sync_waits},
};
use crate::{Position, SharedLog};

/// Files that stay on this machine. `admin-password` holds a plaintext password, which readers of the bucket must not
/// see.
pub(super) const LOCAL_ONLY: [&str; 6] =
    ["LOCK", "admin-password", "ingress-local", "lost+found", SET_ASIDE, super::note::NAME];
/// The folder to which startup moves local entries that the bucket does not have.
pub(super) const SET_ASIDE: &str = "set-aside";
/// Writes block while more than this many bytes are queued for the bucket.
const QUEUE_BYTES: usize = 64 << 20;
/// Files up to this size are always fetched as a whole.
pub(super) const SMALL_FILE: u64 = 256 << 10;

/// Lock `names` first, then `writes`, then `state`. Never hold `state` during I/O.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) local: Arc<dyn Disk>,
    pub(super) dir: PathBuf,
    pub(super) log: Arc<SharedLog>,
    pub(super) _heartbeat: Heartbeat,
    pub(super) clock: Arc<dyn Clock>,
    /// See [`Options::lazy_sync`](crate::Options::lazy_sync).
    pub(super) lazy_sync: fn(&str) -> bool,
    /// See [`Options::keep_local_bytes`](crate::Options::keep_local_bytes).
    pub(super) keep_local_bytes: u64,
    /// See [`Options::write_interval`](crate::Options::write_interval).
    pub(super) write_interval: Duration,
    pub(super) runtime: tokio::runtime::Handle,
    pub(super) state: Mutex<State>,
    /// Held during a change to a name, from the local change until it is recorded.
    pub(super) names: Mutex<()>,
    /// Held for reading during a change to a file, from the local change until it is recorded.
    pub(super) writes: RwLock<()>,
    /// Notified when changes are in the bucket.
    pub(super) progress: Condvar,
    /// [`State::stored`], for async tasks. `None` if another process has taken over.
    pub(super) stored: watch::Sender<Option<u64>>,
    /// Wakes the task that sends changes.
    pub(super) wake: Notify,
    pub(super) sending: tokio::sync::Mutex<()>,
    pub(super) checkpointing: tokio::sync::Mutex<()>,
    pub(super) fetching: Mutex<HashMap<u64, Arc<tokio::sync::Mutex<()>>>>,
    /// The number of the next data object or checkpoint.
    pub(super) next_object: AtomicU64,
    /// Keeps the directory locked.
    pub(super) note: Box<dyn File>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) tree: Tree,
    /// The number of the next change.
    pub(super) next: u64,
    /// The changes that were not sent.
    pub(super) queue: VecDeque<Change>,
    pub(super) queue_bytes: usize,
    /// The entry that is being sent.
    pub(super) sending: Option<Sending>,
    /// All changes before this one are in the bucket.
    pub(super) stored: u64,
    /// A call waits until all changes before this one are in the bucket.
    pub(super) awaited: u64,
    /// How many calls have begun to wait since the last entry was sent.
    pub(super) waiting: usize,
    /// When the entry in flight was sent.
    pub(super) sending_since: Option<Instant>,
    /// How many entries were sent, their bytes, and how long they took.
    pub(super) sent: (u64, u64, Duration),
    /// The position after the last entry in the log.
    pub(super) log_end: Position,
    /// Bytes in the log since the last checkpoint.
    pub(super) log_bytes: usize,
    /// The end of the last change that removed or renamed a segment. New segments wait until the bucket has it.
    pub(super) removals: u64,
    /// How often a file was opened.
    pub(super) open_count: u64,
    pub(super) is_replaced: bool,
    /// Directories that are being included and are not completely in the bucket yet, with their ids.
    pub(super) joining: BTreeMap<String, u64>,
}

/// The result of looking up a file by name.
#[derive(Debug, Clone, Copy)]
pub(super) struct Found {
    pub(super) file: u64,
    /// True if there is a local copy.
    pub(super) is_local: bool,
    /// True for a segment that can be read in parts, without a local copy.
    pub(super) is_large: bool,
}

#[derive(Debug, Clone)]
pub(super) struct Sending {
    pub(super) end: u64,
    pub(super) payload: Bytes,
}

pub(super) fn replaced() -> io::Error {
    io::Error::other("another process has taken the directory over")
}

impl State {
    /// Returns how long the bucket has been unresponsive; zero if it responds.
    pub(super) fn away_for(&self) -> Duration {
        self.sending_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn record(&mut self, kind: Kind, unix_ms: i64) {
        let stays_here = self.tree.excludes(&kind);
        self.tree.apply(self.next, &kind, unix_ms, Origin::Local);
        if stays_here {
            return;
        }
        self.next += 1;
        self.queue_bytes += kind.cost();
        self.queue.push_back(Change { kind: Some(kind) });
    }
}

impl Shared {
    /// Returns the name of a path below the directory, with `/` between its parts. `None` for paths that are not kept
    /// in the bucket.
    pub(super) fn name_of(&self, path: &Path) -> io::Result<Option<String>> {
        let Ok(rest) = path.strip_prefix(&self.dir) else { return Ok(None) };
        if LOCAL_ONLY.iter().any(|name| rest.starts_with(name)) {
            return Ok(None);
        }
        let not_utf8 =
            || io::Error::new(io::ErrorKind::InvalidInput, format!("{} is not valid UTF-8", path.display()));
        rest.to_str().map(|name| Some(name.to_owned())).ok_or_else(not_utf8)
    }

    /// Like [`name_of`](Self::name_of), but fails if `path` is not below the directory.
    pub(super) fn name_below(&self, path: &Path) -> io::Result<String> {
        let elsewhere = || {
            io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("{} is not below the directory of the bucket", path.display()),
            )
        };
        self.name_of(path)?.filter(|name| !name.is_empty()).ok_or_else(elsewhere)
    }

    /// Returns true if a rename would move something into an excluded directory, or out of one.
    pub(super) fn crosses_border(&self, from: &str, to: &str) -> bool {
        let tree = &self.state.lock().tree;
        tree.is_inside_excluded(from) != tree.is_inside_excluded(to)
    }

    pub(super) fn get(&self, name: &str) -> Option<Name> {
        self.state.lock().tree.get(name)
    }

    pub(super) fn find(&self, name: &str) -> Option<Found> {
        let state = self.state.lock();
        let Some(Name::File(number)) = state.tree.get(name) else { return None };
        let file = state.tree.file(number)?;
        let is_large = file.is_segment() && file.len > SMALL_FILE;
        Some(Found { file: number, is_local: file.is_local, is_large })
    }

    /// Returns the names of the files in a directory that have no local copy.
    pub(super) fn files_only_in_bucket(&self, dir: &str) -> Vec<String> {
        let state = self.state.lock();
        let is_remote = |name| matches!(name, Name::File(file) if state.tree.file(file).is_some_and(|file| !file.is_local));
        state
            .tree
            .children(dir)
            .filter(|(_, name)| is_remote(*name))
            .map(|(name, _)| name.to_owned())
            .collect()
    }

    /// Returns the metadata of a file that has no local copy.
    pub(super) fn remote_metadata(&self, name: &str) -> Option<Metadata> {
        let state = self.state.lock();
        let Some(Name::File(number)) = state.tree.get(name) else { return None };
        let file = state.tree.file(number).filter(|file| !file.is_local)?;
        Some(Metadata {
            kind: FileKind::File,
            len: file.len,
            modified_ms: file.modified_ms,
            id: Some(id_of(number)),
        })
    }

    /// Returns true if `name` is a segment, or a directory with segments below.
    pub(super) fn holds_segments(&self, name: &str) -> bool {
        self.state.lock().tree.holds_segments(name)
    }

    pub(super) fn figures(&self) -> Figures {
        let state = self.state.lock();
        let sending = state.sending.as_ref().map_or(0, |sending| sending.payload.len());
        let (writes, written_bytes, write_time) = state.sent;
        let kept = state.tree.files().filter(|(_, file)| !file.is_excluded);
        Figures {
            kept_bytes: kept.map(|(_, file)| file.len).sum(),
            writes,
            written_bytes,
            write_time,
            waiting_bytes: state.queue_bytes + sending,
            away_for: state.away_for(),
        }
    }

    /// Records a change that was made locally.
    pub(super) fn record(&self, kind: Kind) -> io::Result<()> {
        self.record_with(|_| Some(kind))
    }

    /// Records a removal or rename, after which a name can refer to another file.
    pub(super) fn record_removal(&self, kind: Kind, of_segments: bool) -> io::Result<()> {
        self.record_with(|state| {
            if of_segments {
                state.removals = state.next + 1;
            }
            Some(kind)
        })
    }

    /// Records a new file, and returns its number.
    pub(super) fn record_file(&self, path: String) -> io::Result<u64> {
        let mut number = 0;
        self.record_with(|state| {
            number = state.tree.next_file();
            Some(Kind::CreateFile(CreateFile { path, file: number }))
        })?;
        Ok(number)
    }

    /// Records what was written to a file.
    pub(super) fn record_write(&self, file: u64, at: u64, content: &[u8]) -> io::Result<()> {
        self.record_with(|state| {
            let known = state.tree.file(file).filter(|file| !file.is_excluded)?;
            // Zeros past the end of a segment are only preallocation for the next frames.
            let makes_room = known.is_segment() && at >= known.len && content.iter().all(|&byte| byte == 0);
            let write = || Kind::Write(Write { file, at, content: Bytes::copy_from_slice(content) });
            (!makes_room).then(write)
        })
    }

    /// Records the new length of a file.
    pub(super) fn record_len(&self, file: u64, len: u64) -> io::Result<()> {
        self.record_with(|state| {
            let known = state.tree.file(file).filter(|file| !file.is_excluded)?;
            let changes = if known.is_segment() { len < known.len } else { len != known.len };
            changes.then_some(Kind::SetLen(SetLen { file, len }))
        })
    }

    fn record_with(&self, change: impl FnOnce(&mut State) -> Option<Kind>) -> io::Result<()> {
        let unix_ms = self.clock.unix_ms();
        let mut state = self.state.lock();
        if state.is_replaced {
            return Err(replaced());
        }
        if let Some(kind) = change(&mut state) {
            state.record(kind, unix_ms);
        }
        Ok(())
    }

    /// Waits until a file may be written to.
    pub(super) fn wait_before_write(&self, file: u64) -> io::Result<()> {
        let mut state = self.state.lock();
        let Some(known) = state.tree.file(file).filter(|file| !file.is_excluded) else { return Ok(()) };
        if let Some(cut_by) = known.cut_by.filter(|_| known.is_segment()) {
            self.wait(&mut state, cut_by + 1)?;
        }
        while state.queue_bytes > QUEUE_BYTES {
            let next = state.stored + 1;
            self.wait(&mut state, next)?;
        }
        Ok(())
    }

    /// Locks the names. If `segments` is true, first waits until the bucket has all earlier removals and renames of
    /// segments.
    pub(super) fn lock_names(&self, segments: bool) -> io::Result<MutexGuard<'_, ()>> {
        loop {
            let names = self.names.lock();
            let mut state = self.state.lock();
            let removals = if segments { state.removals } else { 0 };
            if state.stored >= removals {
                return Ok(names);
            }
            drop(names);
            self.wait(&mut state, removals)?;
        }
    }

    /// Waits until the changes that have begun are recorded.
    pub(super) async fn wait_for_writes(self: &Arc<Self>) {
        if self.writes.try_write().is_none() {
            let shared = Arc::clone(self);
            // There is nothing to do if this fails: the runtime is shut down.
            _ = tokio::task::spawn_blocking(move || drop(shared.writes.write())).await;
        }
    }

    /// Waits until the bucket has the file, if its syncs must wait. Returns false if the local file must be synced as
    /// well, because it is not a copy.
    pub(super) fn wait_for_file(&self, file: u64) -> io::Result<bool> {
        let mut state = self.state.lock();
        let known = state.tree.file(file).filter(|file| !file.is_excluded);
        let Some(known) = known else { return Ok(false) };
        let is_copy = !state.joining.keys().any(|dir| Path::new(&known.path).starts_with(dir));
        let must_wait = sync_waits(&known.path) && !(self.lazy_sync)(&known.path);
        let end = if must_wait { known.changed + 1 } else { 0 };
        self.wait(&mut state, end)?;
        Ok(is_copy)
    }

    /// Waits until all changes before `end` are in the bucket.
    fn wait(&self, state: &mut MutexGuard<'_, State>, end: u64) -> io::Result<()> {
        loop {
            if state.is_replaced {
                return Err(replaced());
            }
            if state.stored >= end {
                return Ok(());
            }
            if cfg!(test) {
                // The simulation has one thread, so this must not block. The test tries again.
                return Err(io::ErrorKind::WouldBlock.into());
            }
            self.demand(state, end);
            self.progress.wait(state);
        }
    }

    /// Requests that the changes before `end` be sent to the bucket soon.
    fn demand(&self, state: &mut State, end: u64) {
        state.awaited = state.awaited.max(end);
        state.waiting += 1;
        self.wake.notify_one();
    }

    /// Waits until everything that was recorded before this call is in the bucket.
    pub(super) async fn settled(&self) -> io::Result<()> {
        let end = {
            let mut state = self.state.lock();
            if state.stored < state.next {
                let next = state.next;
                self.demand(&mut state, next);
            }
            state.next
        };
        let mut stored = self.stored.subscribe();
        let reached = stored.wait_for(|stored| stored.is_none_or(|stored| stored >= end)).await;
        if reached.is_ok_and(|stored| stored.is_some()) { Ok(()) } else { Err(replaced()) }
    }

    /// Runs a task and blocks until it has ended.
    pub(super) fn wait_for_task<T: Send + 'static>(
        &self,
        task: impl Future<Output = io::Result<T>> + Send + 'static,
    ) -> io::Result<T> {
        if cfg!(test) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let (done, result) = std::sync::mpsc::sync_channel(1);
        self.runtime.spawn(async move { done.send(task.await) });
        result.recv().unwrap_or_else(|_| Err(io::Error::other("the runtime was shut down")))
    }
}
