//! `SimDisk`, and the methods with which a test controls and examines it.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use rand::{RngExt, rngs::StdRng};

use super::{
    Call, CallKind, Fault, FaultId,
    content::Content,
    state::{Entered, Shared},
    tree::{Edit, Names, Node, ROOT, Tree},
};
use crate::{
    clock::Clock,
    testkit::{ManualClock, SeedGuard},
};

/// Which unsynced changes survive a power loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Survival {
    /// Each sector, length and name survives at random, based on the seed.
    Random,
    /// None: only synced data survives.
    Nothing,
    /// All of them, as if the system had written everything back in time.
    Everything,
}

impl Survival {
    /// Returns how many of `n` consecutive changes survive.
    pub(super) fn of(self, n: usize, rng: &mut StdRng) -> usize {
        match self {
            Self::Random => rng.random_range(0..=n),
            Self::Nothing => 0,
            Self::Everything => n,
        }
    }
}

/// An in-memory file system with an empty root directory. Clones share one disk.
///
/// # What survives a power loss
/// * Files: everything covered by `sync_data` survives. Of later writes, each 512-byte sector survives or not, in its
///   state after any one of the writes to it. Changes of the length survive in order, up to any point. A write that
///   grows the file may survive up to the end of a sector inside it. If the length survives without the bytes, they
///   read as zeros.
/// * Directories: the names covered by `sync_dir` survive. Each later create, rename or unlink survives or not
///   independently. A rename survives as a whole. A change that survives includes earlier changes of the same name.
/// * After a failed `sync_data`, each dirty sector is either written or dropped. A later sync does not write dropped
///   ones.
///
/// All random choices come from the seed, in the order of the calls. With several threads, that order can vary. All
/// paths start at the root, relative ones too; `..` is refused.
///
/// ```
/// use std::path::Path;
/// use narad_core::{disk::Disk, internal::DiskExt, internal::FileExt, disk::OpenMode, testkit::SimDisk};
///
/// let disk = SimDisk::new(7);
/// disk.create_dir_all_durable(Path::new("/data"))?;
/// let file = disk.open(Path::new("/data/hwm"), OpenMode::CreateNew)?;
/// file.write_all_at(&[1; 8], 0).map_err(|(_, error)| error)?;
/// file.sync_data()?;
/// disk.sync_dir(Path::new("/data"))?;
/// disk.power_loss();
/// assert!(file.len().is_err(), "handles of before the crash are stale");
/// assert_eq!(disk.contents("/data/hwm").as_deref(), Some(&[1; 8][..]));
/// # Ok::<(), std::io::Error>(())
/// ```
#[derive(Debug, Clone)]
pub struct SimDisk {
    pub(super) shared: Arc<Shared>,
    /// The epoch of this handle's process. A handle with `None` keeps working after a crash.
    process: Option<u64>,
}

impl SimDisk {
    /// Creates an empty disk that makes its random choices from `seed`. Its own clock stands still.
    pub fn new(seed: u64) -> Self {
        Self::with_clock(seed, Arc::new(ManualClock::new()))
    }

    /// Creates an empty disk that takes modification times from `clock`.
    pub fn with_clock(seed: u64, clock: Arc<dyn Clock>) -> Self {
        let tree = Tree::new(clock.unix_ms());
        let shared = Shared::new(tree, Arc::new(SeedGuard::new(seed)), seed, clock);
        Self { shared: Arc::new(shared), process: None }
    }

    /// Returns the seed of this disk, or of the disk it was forked from.
    pub fn seed(&self) -> u64 {
        self.shared.seed.get()
    }

    // ---- crashes

    /// Simulates a power loss: unsynced changes survive or not, at random. Open handles become stale (every call on
    /// them is `EIO`) and locks are released. Faults stay active until [`clear_faults`](Self::clear_faults).
    pub fn power_loss(&self) {
        self.power_loss_keeping(Survival::Random);
    }

    /// Like [`power_loss`](Self::power_loss), but the test chooses what survives.
    pub fn power_loss_keeping(&self, survival: Survival) {
        let mut state = self.shared.state();
        let state = &mut *state;
        state.drop_handles();
        state.tree.lose_power(survival, &mut state.rng);
    }

    /// Simulates a crash of the process only. Everything written stays visible, and unsynced data stays unsynced.
    /// Handles become stale and locks are released.
    pub fn crash_process(&self) {
        self.shared.state().drop_handles();
    }

    /// Copies the whole disk, including its unsynced state, so that a test can try many crashes from one point. The
    /// copy has no handles, locks, faults or logged calls. Its random choices differ from this disk's and from those of
    /// other forks, so each fork crashes differently.
    pub fn fork(&self) -> Self {
        let mut state = self.shared.state();
        let (mut tree, draws_from) = (state.tree.clone(), state.rng.random());
        tree.lose_handles();
        let fork = Shared::new(tree, self.shared.seed.clone(), draws_from, state.clock.clone());
        let mut copy = fork.state();
        (copy.capacity, copy.lying) = (state.capacity, state.lying);
        drop(copy);
        Self { shared: Arc::new(fork), process: None }
    }

    /// Returns a handle for one process: after the next crash, every call through it is `EIO`. Give it to the code
    /// under test. Threads and destructors that run after the crash then cannot change the disk.
    #[must_use]
    pub fn process(&self) -> Self {
        let epoch = self.shared.state().epoch;
        Self { shared: self.shared.clone(), process: Some(epoch) }
    }

    // ---- faults

    /// Activates a fault.
    pub fn inject(&self, fault: Fault) -> FaultId {
        self.shared.state().faults.inject(fault)
    }

    /// Returns how many calls an injected fault has hit.
    pub fn fired(&self, fault: FaultId) -> u64 {
        self.shared.state().faults.fired(fault)
    }

    /// Removes one fault.
    pub fn remove_fault(&self, fault: FaultId) {
        self.shared.state().faults.remove(fault);
    }

    /// Removes every fault.
    pub fn clear_faults(&self) {
        self.shared.state().faults.clear();
    }

    /// If `lying` is true, every sync reports success and does nothing.
    pub fn lie_about_syncs(&self, lying: bool) {
        self.shared.state().lying = lying;
    }

    /// Limits the total size of all files. A write beyond it stores what fits and then fails with `ENOSPC`. `None`: no
    /// limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.shared.state().capacity = bytes;
    }

    // ---- the call log

    /// Returns every call since the start or the last [`take_calls`](Self::take_calls), in order, including failed
    /// ones.
    pub fn calls(&self) -> Vec<Call> {
        self.shared.state().calls.clone()
    }

    /// Like [`calls`](Self::calls), and clears the log.
    pub fn take_calls(&self) -> Vec<Call> {
        std::mem::take(&mut self.shared.state().calls)
    }

    /// Returns how many of the logged calls are of `kind`.
    pub fn count(&self, kind: CallKind) -> usize {
        self.shared.state().calls.iter().filter(|call| call.kind == kind).count()
    }

    /// Returns how many of the logged calls are of `kind` and on a file whose name matches `pattern` (`hwm`, `*.log`).
    pub fn count_on(&self, kind: CallKind, pattern: &str) -> usize {
        self.shared.state().calls.iter().filter(|call| call.kind == kind && call.is_on(pattern)).count()
    }

    /// Returns the number of open handles, including those of locks.
    pub fn open_files(&self) -> usize {
        self.shared.state().tree.handles()
    }

    /// Returns the size of all files that have a name or an open handle.
    pub fn used_bytes(&self) -> u64 {
        self.shared.state().tree.used_bytes()
    }

    // ---- direct access for the test: never logged, never fails through a fault

    /// Durably stores a file with these bytes at `path`, and creates the directories above it. Replaces an existing
    /// entry.
    pub fn plant(&self, path: impl AsRef<Path>, bytes: impl Into<Vec<u8>>) {
        self.plant_node(path.as_ref(), Node::File(Content::durable(bytes.into())));
    }

    /// Durably creates a directory at `path`, and those above it. An existing one keeps its content.
    pub fn plant_dir(&self, path: impl AsRef<Path>) {
        let here = |disk: &Self| {
            let state = disk.shared.state();
            state.tree.lookup(path.as_ref()).is_ok_and(|node| state.tree.names(node).is_ok())
        };
        if !here(self) {
            self.plant_node(path.as_ref(), Node::Dir(Names::default()));
        }
    }

    /// Stores an entry that is neither file nor directory (a link, FIFO, socket) at `path`. It cannot be opened.
    pub fn plant_other(&self, path: impl AsRef<Path>) {
        self.plant_node(path.as_ref(), Node::Other);
    }

    /// Returns the bytes of the file at `path` as processes see them, or `None` if there is no file.
    pub fn contents(&self, path: impl AsRef<Path>) -> Option<Vec<u8>> {
        let state = self.shared.state();
        let node = state.tree.lookup(path.as_ref()).ok()?;
        state.tree.file(node).ok().map(|content| content.bytes().to_vec())
    }

    /// Durably changes the bytes of the file at `path` without a call to the disk, to simulate damage or a restore.
    ///
    /// # Panics
    /// If there is no such file.
    pub fn alter(&self, path: impl AsRef<Path>, change: impl FnOnce(&mut Vec<u8>)) {
        let mut state = self.shared.state();
        let node = state.tree.lookup(path.as_ref()).expect("a file to alter");
        let content = state.tree.file_mut(node).expect("a file to alter");
        let mut bytes = content.bytes().to_vec();
        change(&mut bytes);
        *content = Content::durable(bytes);
    }

    /// Sets the modification time of the entry at `path`, in Unix milliseconds.
    ///
    /// # Panics
    /// If there is no such entry.
    pub fn set_modified(&self, path: impl AsRef<Path>, unix_ms: i64) {
        let mut state = self.shared.state();
        let node = state.tree.lookup(path.as_ref()).expect("something to date");
        state.tree.inode_mut(node).expect("something to date").modified_ms = unix_ms;
    }

    /// Returns the paths of all entries except directories, sorted.
    pub fn paths(&self) -> Vec<PathBuf> {
        let state = self.shared.state();
        let (mut paths, mut open) = (Vec::new(), vec![(PathBuf::from("/"), ROOT)]);
        while let Some((path, node)) = open.pop() {
            match state.tree.names(node) {
                Ok(names) => open.extend(names.iter().map(|(name, id)| (path.join(name), *id))),
                Err(_) => paths.push(path),
            }
        }
        paths.sort();
        paths
    }

    /// Logs a call of the [`Disk`](crate::disk::Disk) trait and applies faults to it.
    pub(super) fn enter(&self, kind: CallKind, path: &Arc<Path>) -> io::Result<Entered<'_>> {
        self.shared.enter(self.process, kind, path, 0)?.or_fail()
    }

    fn plant_node(&self, path: &Path, node: Node) {
        let mut state = self.shared.state();
        let now_ms = state.now_ms();
        let mut levels: Vec<&Path> = path.ancestors().filter(|level| level.file_name().is_some()).collect();
        levels.reverse();
        let mut node = Some(node);
        for level in levels {
            let last = level == path;
            if !last && state.tree.lookup(level).is_ok() {
                continue;
            }
            let planted = if last { node.take() } else { None };
            let (dir, name) = state.tree.locate(level).expect("a path through directories");
            let made = state.tree.make(planted.unwrap_or(Node::Dir(Names::default())), now_ms);
            state.tree.plant(Edit { dir, name, to: Some(made) });
        }
    }
}
