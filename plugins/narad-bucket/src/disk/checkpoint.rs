//! Writes checkpoints: uploads the content that exists only in the log, then the file names, and then trims the log.

use std::{
    collections::{HashMap, HashSet},
    io,
    ops::Range,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use narad_core::disk::OpenMode;
use prost::Message;
use tokio::time::{Instant, sleep};

use super::{
    change::Changes,
    content::run_blocking,
    extents::{Extent, Source},
    manifest,
    state::Shared,
    tree::{Tree, is_segment},
};
use crate::{Error, Position, store};

/// Make a checkpoint when the log has this many bytes.
const LOG_BYTES: usize = 256 << 20;
/// Make a checkpoint after this time if anything has changed.
const INTERVAL: Duration = Duration::from_secs(600);
/// How often to check if a checkpoint is due.
const LOOK: Duration = Duration::from_secs(1);
/// The pause after a failure.
const PAUSE: Duration = Duration::from_secs(10);
/// The maximum size of a data object.
const OBJECT_BYTES: u64 = 16 << 20;
/// Small parts share an object up to this size.
const SHARED_BYTES: u64 = 8 << 20;
/// A file that is split into more parts than this is uploaded again in full.
const MAX_PARTS: usize = 16;

/// A confirmed checkpoint.
#[derive(Debug)]
pub(super) struct Checkpoint {
    at: Position,
    tree: Tree,
    /// The objects that were there before, and their sizes.
    objects: HashMap<Position, u64>,
    /// The first entry that is still needed.
    needed: Position,
}

/// A part of a file that is to be stored.
#[derive(Debug, Clone)]
struct Part {
    file: u64,
    range: Range<u64>,
}

impl Part {
    fn len(&self) -> u64 {
        self.range.end - self.range.start
    }
}

impl Shared {
    /// Makes checkpoints until another process takes over.
    pub(super) async fn keep_checkpoints(self: Arc<Self>) {
        let mut last = Instant::now();
        loop {
            sleep(LOOK).await;
            let (bytes, is_replaced) = {
                let state = self.state.lock();
                (state.log_bytes, state.is_replaced)
            };
            if is_replaced {
                return;
            }
            if bytes < LOG_BYTES && (bytes == 0 || last.elapsed() < INTERVAL) {
                continue;
            }
            if let Err(error) = self.checkpoint().await {
                tracing::warn!(%error, "a checkpoint of the directory could not be made; trying again");
                sleep(PAUSE).await;
                continue;
            }
            last = Instant::now();
            let shared = Arc::clone(&self);
            if let Err(error) = run_blocking(move || shared.evict(shared.keep_local_bytes)).await {
                tracing::warn!(%error, "local copies of old segments could not be removed");
            }
        }
    }

    /// Makes a checkpoint, and deletes the entries and objects that it supersedes.
    pub(super) async fn checkpoint(self: &Arc<Self>) -> Result<(), Error> {
        let _checkpointing = self.checkpointing.lock().await;
        let made = self.make_checkpoint().await?;
        self.clean_up(made).await
    }

    /// Stores a checkpoint and confirms it in the log.
    pub(super) async fn make_checkpoint(self: &Arc<Self>) -> Result<Checkpoint, Error> {
        let objects = self.objects().await?;
        let log_bytes = self.state.lock().log_bytes;
        let (mut tree, next_change, needed) = self.begin_checkpoint();
        self.store_content(&mut tree, &objects).await?;
        // Files may have changed while they were read. The log must have those changes before the confirmation.
        self.wait_for_writes().await;
        let end = self.state.lock().next;
        self.send_until(end).await?;
        let at = self.next_object();
        self.create(&self.log.names.checkpoint(at), &manifest::encode(&tree, next_change)).await?;
        // Fails if another process has taken over, because that process does not know this checkpoint.
        let confirmation = Changes { checkpoint: Some(at.slot), ..Changes::default() };
        let confirmed = self.log.append_patiently(&confirmation.encode_to_vec()).await?;
        self.end_checkpoint(&tree);
        let mut state = self.state.lock();
        state.log_end = state.log_end.max(confirmed);
        state.log_bytes -= log_bytes;
        Ok(Checkpoint { at, tree, objects, needed })
    }

    /// Deletes the entries and objects that only older checkpoints need.
    pub(super) async fn clean_up(&self, made: Checkpoint) -> Result<(), Error> {
        let Checkpoint { at, tree, objects, needed } = made;
        self.log.trim(needed).await?;
        self.delete_unused(&tree, &objects, at).await
    }

    /// Uploads the content that is not in any object yet, and records its location in `tree`.
    async fn store_content(&self, tree: &mut Tree, objects: &HashMap<Position, u64>) -> Result<(), Error> {
        let parts = parts_to_store(tree, objects);
        let local_error = |source| Error::Directory { path: self.dir.clone(), source };
        self.sync_segments(&parts).await.map_err(local_error)?;
        for parts in packed(tree, parts) {
            let (content, object) = (self.read(&parts).await?, self.next_object());
            self.create(&self.log.names.data(object), &content).await?;
            let mut from = 0;
            for part in parts {
                let (at, len) = (part.range.start, part.len());
                if let Some(file) = tree.file_mut(part.file) {
                    file.extents.put(Extent { at, len, source: Source::Stored { object, from } });
                }
                from += len;
            }
        }
        Ok(())
    }

    /// Returns the name of the next data object or checkpoint.
    fn next_object(&self) -> Position {
        Position { session: self.log.session, slot: self.next_object.fetch_add(1, Ordering::Relaxed) }
    }

    /// Returns a copy of the tree, the number of the next change, and the position after all entries with older changes.
    fn begin_checkpoint(&self) -> (Tree, u64, Position) {
        let mut state = self.state.lock();
        for file in state.tree.files_mut() {
            file.touched_from = u64::MAX;
        }
        (state.tree.without_excluded(), state.next, state.log_end)
    }

    /// Records where the content is stored, except for content that has changed since the checkpoint began.
    fn end_checkpoint(&self, tree: &Tree) {
        let mut state = self.state.lock();
        for (number, stored) in tree.files() {
            let Some(file) = state.tree.file_mut(number) else { continue };
            let mut extents = stored.extents.clone();
            extents.cut(file.touched_from.min(file.len)..u64::MAX);
            file.extents = extents;
        }
    }

    /// Makes the local copies of segments durable, because the next start relies on them.
    async fn sync_segments(&self, parts: &[Part]) -> io::Result<()> {
        let files: HashSet<u64> = parts.iter().map(|part| part.file).collect();
        let paths: Vec<_> = files.into_iter().filter_map(|file| self.local_path(file)).collect();
        let disk = Arc::clone(&self.local);
        run_blocking(move || {
            for path in paths.iter().filter(|path| path.to_str().is_some_and(is_segment)) {
                match disk.open(path, OpenMode::Read).and_then(|file| file.sync_data()) {
                    // It was removed or renamed meanwhile.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    synced => synced?,
                }
            }
            Ok(())
        })
        .await
    }

    async fn read(&self, parts: &[Part]) -> Result<Bytes, Error> {
        let mut content = Vec::new();
        for Part { file, range } in parts {
            let end = content.len() + usize::try_from(range.end - range.start).unwrap_or(usize::MAX);
            match self.content(*file, range.clone()).await {
                Ok(part) => content.extend(part),
                // The file is gone, and the log says so.
                Err(_) if self.len_of(*file).is_none() => {}
                // Later changes of the local files were not recorded.
                Err(_) if self.state.lock().is_replaced => return Err(Error::Replaced),
                Err(source) => return Err(Error::Directory { path: self.dir.clone(), source }),
            }
            content.resize(end, 0);
        }
        Ok(content.into())
    }

    async fn create(&self, path: &object_store::path::Path, content: &Bytes) -> Result<(), Error> {
        let created = store::create(&*self.log.store, path, content, self.log.deadline()).await;
        created.map(drop).map_err(Error::Unavailable)
    }

    /// Returns the data objects and their sizes.
    pub(super) async fn objects(&self) -> Result<HashMap<Position, u64>, Error> {
        let names = &self.log.names;
        let listed = store::list(&*self.log.store, &names.all_data(), self.log.deadline()).await;
        let object = |object: object_store::ObjectMeta| Some((names.data_of(&object.location)?, object.size));
        Ok(listed.map_err(Error::Unavailable)?.into_iter().filter_map(object).collect())
    }

    /// Deletes the older objects that the checkpoint at `at` does not need.
    async fn delete_unused(
        &self,
        tree: &Tree,
        objects: &HashMap<Position, u64>,
        at: Position,
    ) -> Result<(), Error> {
        let names = &self.log.names;
        let used: HashSet<Position> = tree.files().flat_map(|(_, file)| file.extents.objects()).collect();
        let unused = objects.keys().filter(|object| !used.contains(object));
        let mut paths: Vec<_> = unused.map(|object| names.data(*object)).collect();
        let listed = store::list(&*self.log.store, &names.checkpoints(), self.log.deadline()).await;
        let states = listed.map_err(Error::Unavailable)?.into_iter().map(|object| object.location);
        paths.extend(states.filter(|path| names.checkpoint_of(path).is_some_and(|older| older < at)));
        store::delete(&*self.log.store, paths, self.log.deadline()).await.map_err(Error::Unavailable)
    }
}

/// Returns the parts to upload: those in no object yet, and those worth rewriting to reduce waste or fragmentation.
fn parts_to_store(tree: &Tree, objects: &HashMap<Position, u64>) -> Vec<Part> {
    let mut used: HashMap<Position, u64> = HashMap::new();
    for extent in tree.files().flat_map(|(_, file)| file.extents.iter()) {
        if let Source::Stored { object, .. } = extent.source {
            *used.entry(object).or_default() += extent.len;
        }
    }
    let is_mostly_unused = |object: Position| {
        let size = objects.get(&object).copied().unwrap_or_default();
        used.get(&object).is_some_and(|used| used * 2 < size)
    };
    let mut parts = Vec::new();
    for (file, state) in tree.files() {
        let mut missing = state.extents.parts(0..state.len);
        missing.retain(|(_, source)| match source {
            Some(Source::Stored { object, .. }) => is_mostly_unused(*object),
            _ => true,
        });
        let has_too_many_parts = state.extents.len() + missing.len() > MAX_PARTS;
        if !missing.is_empty() && (has_too_many_parts || !state.is_segment()) {
            missing = vec![(0..state.len, None)];
        }
        parts.extend(missing.into_iter().map(|(range, _)| Part { file, range }));
    }
    parts
}

/// Packs parts into objects. Parts of small files are kept together, because they are read first at startup.
fn packed(tree: &Tree, parts: Vec<Part>) -> Vec<Vec<Part>> {
    let mut pieces: Vec<Part> = Vec::new();
    for Part { file, range } in parts {
        let mut at = range.start;
        while at < range.end {
            let end = range.end.min(at + OBJECT_BYTES);
            pieces.push(Part { file, range: at..end });
            at = end;
        }
    }
    pieces.sort_by_key(|part| (tree.file(part.file).map(|file| file.len), part.file, part.range.start));
    let (mut objects, mut bytes): (Vec<Vec<Part>>, u64) = (Vec::new(), SHARED_BYTES);
    for piece in pieces {
        if bytes + piece.len() > SHARED_BYTES {
            objects.push(Vec::new());
            bytes = 0;
        }
        bytes += piece.len();
        if let Some(object) = objects.last_mut() {
            object.push(piece);
        }
    }
    objects
}
