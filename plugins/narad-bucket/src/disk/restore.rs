//! Takes a directory over: reads the last checkpoint and the changes after it, and brings the local copy up to date.

use std::{
    collections::{HashMap, HashSet},
    io,
    path::Path,
    sync::{Arc, atomic::AtomicU64},
};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use narad_core::{
    clock::SystemClock,
    disk::{Disk, DiskExt, File, FileExt, FileKind, Metadata, OpenMode},
};
use object_store::ObjectStore;
use parking_lot::{Condvar, Mutex, RwLock};
use prost::Message;
use tokio::{sync::watch, time::Instant};

use super::{
    Local,
    change::Changes,
    excluded,
    extents::{Extent, Source},
    manifest,
    note::{self, Note},
    send::Heartbeat,
    state::{LOCAL_ONLY, SET_ASIDE, SMALL_FILE, Shared, State},
    tree::{FileState, Name, Origin, Tree, is_segment},
};
use crate::{Entries, Error, Options, Position, SharedLog, names::Names, store};

/// The number of objects to read concurrently.
const READS: usize = 8;

/// How the local directory relates to the bucket.
enum LocalFiles {
    /// The local directory is new, or a copy of the bucket since this session.
    CopySince(u64),
    /// The bucket is new, and gets the files of the directory.
    Original,
}

/// The state of the directory as read from the bucket.
#[derive(Default)]
pub(super) struct Found {
    pub(super) tree: Tree,
    /// The number of the next change.
    pub(super) next: u64,
    log_end: Position,
    log_bytes: usize,
    /// The last session that has changed something.
    last_session: u64,
}

impl Shared {
    pub(super) async fn take_over(
        Local { disk, dir }: Local,
        store: Arc<dyn ObjectStore>,
        prefix: &object_store::path::Path,
        options: Options,
    ) -> Result<Arc<Self>, Error> {
        let local_error = |source| Error::Directory { path: dir.clone(), source };
        let note = lock(&*disk, &dir).map_err(local_error)?;
        // Check this first, so that a mismatch does not stop the old owner.
        let files = compare(&*disk, &dir, &*note, &*store, prefix, Instant::now() + options.patience).await?;
        let Options { lazy_sync, keep_local_bytes, write_interval, .. } = options;
        let (log, entries) = SharedLog::take_over(store, prefix, options).await?;
        let log = Arc::new(log);
        // Send heartbeats, because the next steps can take long.
        let heartbeat = Heartbeat::of(Arc::clone(&log));
        let mut found = Found::read(&log, entries).await?;
        let bucket = bucket_of(&*log.store, &log.names, log.deadline()).await?.unwrap_or_default();
        let mut originals = Vec::new();
        match files {
            LocalFiles::CopySince(session) => {
                // If this process dies now, the next one must know that the local files are not originals.
                note::write(&*note, &Note { bucket: bucket.clone(), session }).map_err(local_error)?;
                disk.sync_dir(&dir).map_err(local_error)?;
                let keep_segments = session > 0 && found.last_session <= session;
                originals = reconcile(&*disk, &dir, &mut found.tree, keep_segments).map_err(local_error)?;
            }
            LocalFiles::Original => found.tree.add(files_of(&*disk, &dir).map_err(local_error)?),
        }
        let Found { mut tree, next, log_end, log_bytes, .. } = found;
        fetch_small_files(&log, &mut tree).await?;
        let state = State { tree, next, stored: next, log_end, log_bytes, ..State::default() };
        let shared = Arc::new(Self {
            local: disk,
            dir: dir.clone(),
            log,
            _heartbeat: heartbeat,
            clock: Arc::new(SystemClock::new()),
            lazy_sync,
            keep_local_bytes,
            write_interval,
            runtime: tokio::runtime::Handle::current(),
            state: Mutex::new(state),
            names: Mutex::default(),
            writes: RwLock::default(),
            progress: Condvar::new(),
            stored: watch::Sender::new(Some(next)),
            wake: Default::default(),
            sending: Default::default(),
            checkpointing: Default::default(),
            fetching: Mutex::default(),
            next_object: AtomicU64::new(0),
            note,
        });
        for dir in originals {
            let found = excluded::walk(&*shared.local, &shared.dir, &dir).map_err(local_error)?;
            shared.state.lock().tree.add(found);
        }
        // The bucket lacks the existing local files until this import is done.
        let imported = match files {
            LocalFiles::Original => Some(shared.make_checkpoint().await?),
            LocalFiles::CopySince(_) => None,
        };
        let note = Note { bucket, session: shared.log.session };
        note::write(&*shared.note, &note).map_err(local_error)?;
        if let Some(imported) = imported {
            shared.clean_up(imported).await?;
        }
        Ok(shared)
    }
}

/// Reads the content of all small files into memory. Many of them share one object.
pub(super) async fn fetch_small_files(log: &SharedLog, tree: &mut Tree) -> Result<(), Error> {
    let is_small = |file: &FileState| !file.is_local && file.len <= SMALL_FILE;
    let small = tree.files().filter(|(_, file)| is_small(file));
    let objects: HashSet<Position> = small.flat_map(|(_, file)| file.extents.objects()).collect();
    let read =
        |at: Position| async move { Ok::<_, Error>((at, log.read_object(&log.names.data(at), at).await?)) };
    let read = stream::iter(objects).map(read).buffer_unordered(READS);
    let content: HashMap<Position, Bytes> = read.try_collect().await?;
    for file in tree.files_mut().filter(|file| is_small(file)) {
        file.extents.load(&content);
    }
    Ok(())
}

/// Creates the directory if it is missing, and locks it.
fn lock(disk: &dyn Disk, dir: &Path) -> io::Result<Box<dyn File>> {
    disk.create_dir_all_durable(dir)?;
    note::lock(disk, dir).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => io::Error::other("another process uses it"),
        _ => error,
    })
}

/// See [`BucketDisk::check`](super::BucketDisk::check).
pub(super) async fn check(
    Local { disk, dir }: &Local,
    store: &dyn ObjectStore,
    prefix: &object_store::path::Path,
) -> Result<(), Error> {
    let note = lock(&**disk, dir).map_err(|source| Error::Directory { path: dir.clone(), source })?;
    compare(&**disk, dir, &*note, store, prefix, Instant::now() + Options::default().patience).await.map(drop)
}

/// Returns what identifies the bucket: the content of its first session. `None` for a new one.
async fn bucket_of(
    store: &dyn ObjectStore,
    names: &Names,
    deadline: Instant,
) -> Result<Option<String>, Error> {
    let first = store::read(store, &names.session(1), deadline).await.map_err(Error::Unavailable)?;
    Ok(first.map(|content| String::from_utf8_lossy(&content).trim().replace(['\n', ' '], "_")))
}

/// Finds out whether the local directory can be a copy of the bucket.
async fn compare(
    disk: &dyn Disk,
    dir: &Path,
    note: &dyn File,
    store: &dyn ObjectStore,
    prefix: &object_store::path::Path,
    deadline: Instant,
) -> Result<LocalFiles, Error> {
    let names = Names::new(prefix);
    let refused = |reason: &str| Error::Directory { path: dir.to_owned(), source: io::Error::other(reason) };
    let local_error = |source| Error::Directory { path: dir.to_owned(), source };
    let bucket = bucket_of(store, &names, deadline).await?;
    if let Some(note) = note::read(note).map_err(local_error)? {
        return if bucket.is_some_and(|bucket| bucket == note.bucket) {
            Ok(LocalFiles::CopySince(note.session))
        } else {
            Err(refused("it is a copy of another bucket: give this bucket an empty directory"))
        };
    }
    let files = disk.list(dir).map_err(local_error)?;
    if files.iter().all(|entry| LOCAL_ONLY.iter().any(|name| entry.name == *name)) {
        return Ok(LocalFiles::CopySince(0));
    }
    // A checkpoint without an entry was never confirmed: it comes from a first copy that was interrupted.
    let entries = store::list(store, &names.entries(), deadline).await.map_err(Error::Unavailable)?;
    if entries.iter().any(|object| object.size > 0) {
        return Err(refused("it has files, and the bucket has others: give this bucket an empty directory"));
    }
    Ok(LocalFiles::Original)
}

impl Found {
    pub(super) async fn read(log: &SharedLog, mut entries: Entries) -> Result<Self, Error> {
        let mut read = Vec::new();
        while let Some(entry) = entries.next().await {
            let entry = entry?;
            let changes = Changes::decode(entry.payload.clone());
            let changes =
                changes.map_err(|_| Error::Damaged { at: entry.at, reason: "is of another format" })?;
            read.push((entry.at, entry.payload.len(), changes));
        }
        let mut found = Self::default();
        let confirmed = read.iter().rev().find_map(|(at, _, changes)| {
            changes.checkpoint.map(|slot| Position { session: at.session, slot })
        });
        if let Some(at) = confirmed {
            let object = log.read_object(&log.names.checkpoint(at), at).await?;
            (found.tree, found.next) = manifest::decode(at, &object)?;
        }
        for (at, bytes, changes) in read {
            found.log_bytes += bytes;
            found.last_session = found.last_session.max(at.session);
            found.log_end =
                if changes.changes.is_empty() { at } else { Position { slot: at.slot + 1, ..at } };
            found.apply(at, changes)?;
        }
        Ok(found)
    }

    fn apply(&mut self, at: Position, Changes { first, unix_ms, changes, .. }: Changes) -> Result<(), Error> {
        let damaged = |reason| Error::Damaged { at, reason };
        for (number, change) in (first..).zip(changes) {
            // An entry can be in the log twice, and the checkpoint can already cover part of the first entry.
            if number < self.next {
                continue;
            }
            if number > self.next {
                return Err(damaged("follows others that are missing"));
            }
            let change = change.kind.ok_or_else(|| damaged("is of a newer format"))?;
            self.tree.apply(number, &change, unix_ms, Origin::Log);
            self.next += 1;
        }
        Ok(())
    }
}

/// Returns what a local directory holds, except for the files that belong to the machine.
fn files_of(disk: &dyn Disk, root: &Path) -> io::Result<Vec<(String, Metadata)>> {
    let mut found = Vec::new();
    for entry in disk.list(root)? {
        let name = entry.name.to_str().ok_or_else(|| io::Error::other("a name is not valid UTF-8"))?;
        if !LOCAL_ONLY.contains(&name) {
            found.extend(excluded::walk(disk, root, name)?);
        }
    }
    // Directories that were excluded from a previous bucket are included in this one.
    for (path, _) in found.iter().filter(|(_, metadata)| metadata.kind == FileKind::Directory) {
        excluded::unmark(disk, &root.join(path))?;
    }
    Ok(found)
}

/// Makes the local directory match the tree. With `keep_segments`, valid segments stay. Set it only if no other machine has changed
/// the directory since this one did. All other files are fetched when they are needed.
/// Returns the directories whose content stays here.
fn reconcile(disk: &dyn Disk, root: &Path, tree: &mut Tree, keep_segments: bool) -> io::Result<Vec<String>> {
    let mut originals = Vec::new();
    reconcile_dir(disk, root, "", tree, keep_segments, &mut originals)?;
    for (path, _) in tree.names().filter(|(_, name)| *name == Name::Dir) {
        match disk.create_dir(&root.join(path)) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }
    Ok(originals)
}

fn reconcile_dir(
    disk: &dyn Disk,
    root: &Path,
    dir: &str,
    tree: &mut Tree,
    keep_segments: bool,
    originals: &mut Vec<String>,
) -> io::Result<()> {
    let mut removes = false;
    for entry in disk.list(&root.join(dir))? {
        let name = entry.name.to_string_lossy();
        if dir.is_empty() && LOCAL_ONLY.contains(&&*name) {
            continue;
        }
        let path = root.join(dir).join(&entry.name);
        let name = if dir.is_empty() { name.into_owned() } else { format!("{dir}/{name}") };
        let original = match entry.kind {
            FileKind::Directory => excluded::id_of(disk, &path)?,
            _ => None,
        };
        if original.is_some() && tree.excluded_id(&name) == original {
            originals.push(name);
            continue;
        }
        // The directory has since moved to the bucket or to another machine, or a user has added the entry.
        if original.is_some() || (dir.is_empty() && tree.get(&name).is_none() && !tree.is_excluded(&name)) {
            set_aside(disk, root, &path)?;
            continue;
        }
        if entry.kind == FileKind::Directory {
            reconcile_dir(disk, root, &name, tree, keep_segments, originals)?;
            if tree.get(&name) != Some(Name::Dir) {
                disk.remove_dir(&path)?;
                removes = true;
            }
            continue;
        }
        let file = match tree.get(&name) {
            Some(Name::File(file)) if keep_segments && is_segment(&name) => tree.file_mut(file),
            _ => None,
        };
        match file {
            Some(file) if complete(disk, &path, file)? => file.now_local(),
            _ => {
                if tree.get(&name).is_none() {
                    tracing::warn!(path = %path.display(), "removed, because the bucket does not have it");
                }
                disk.remove_file(&path)?;
                removes = true;
            }
        }
    }
    if removes {
        // Otherwise a power loss could bring wrong files back, and the next start would trust them.
        disk.sync_dir(&root.join(dir))?;
    }
    Ok(())
}

/// Moves an entry that the bucket does not have out of the way.
fn set_aside(disk: &dyn Disk, root: &Path, path: &Path) -> io::Result<()> {
    let folder = root.join(SET_ASIDE);
    disk.create_dir_all_durable(&folder)?;
    let name = path.file_name().unwrap_or_default();
    let free = (0u32..).map(|n| {
        let mut numbered = name.to_owned();
        numbered.push(if n == 0 { String::new() } else { format!("-{n}") });
        folder.join(numbered)
    });
    for place in free {
        match disk.metadata(&place) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                tracing::warn!(path = %path.display(), to = %place.display(), "this is not a copy of what the bucket has; it was set aside");
                return disk.rename(path, &place);
            }
            Err(error) => return Err(error),
            Ok(_) => {}
        }
    }
    Ok(())
}

/// Completes the local copy of a segment from the changes in memory. Returns false if the copy is too short.
fn complete(disk: &dyn Disk, path: &Path, segment: &FileState) -> io::Result<bool> {
    let mut kept = 0;
    for Extent { at, len, source } in segment.extents.iter() {
        if matches!(source, Source::Stored { .. }) {
            if *at != kept {
                return Ok(false);
            }
            kept = at + len;
        }
    }
    let file = disk.open(path, OpenMode::ReadWrite)?;
    let len = file.len()?;
    // An older copy of the directory can end in zeros that were preallocated for later frames.
    let mut last = [0; 64];
    let from = kept.saturating_sub(last.len() as u64);
    if len < kept || (kept > 0 && file.read_full_at(&mut last, from)? > 0 && last == [0; 64]) {
        return Ok(false);
    }
    if len == segment.len && kept == len {
        return Ok(true);
    }
    file.set_len(kept)?;
    for extent in segment.extents.iter() {
        if let Source::Memory(content) = &extent.source {
            file.write_all_at(content, extent.at).map_err(|(_, error)| error)?;
        }
    }
    file.set_len(segment.len)?;
    Ok(true)
}
