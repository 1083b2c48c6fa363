//! Makes a checkpoint: uploads the content that is in no object yet, then the names of the files, and confirms that in
//! the log. Deletes nothing.

use std::{
    collections::{BTreeSet, HashSet},
    io,
    sync::Arc,
};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use narad_core::disk::OpenMode;
use object_store::{PutPayload, path::Path};
use prost::Message;

use super::{
    blocking::run_blocking,
    change::{Changes, Exclude},
    content::assemble,
    copy::read_span,
    extents::Extent,
    held::LogSize,
    manifest::{self, Base},
    piece::{Piece, Span},
    plan::{self, Part},
    state::Shared,
    tree::{FileState, Tree},
};
use crate::{Error, Position, store::Created};

/// The number of objects that are uploaded at the same time.
const UPLOADS: usize = 4;

/// The directory at the moment when a checkpoint begins.
struct Moment {
    tree: Tree,
    /// The number of the first change that it lacks.
    next_change: u64,
    /// The entries from here on have all later changes.
    needed: Position,
    log_size: LogSize,
    /// The directories that are being included.
    joining: Vec<Exclude>,
    lost: HashSet<Position>,
}

/// A checkpoint that is in the bucket and not confirmed yet.
struct Stored {
    at: Position,
    /// Its files point to the new objects.
    moment: Moment,
    /// What the next checkpoint can build on.
    base: Base,
    /// The data objects that it needs.
    used: HashSet<Position>,
    /// The directories that it leaves excluded, because it has only a part of them.
    lacking: BTreeSet<String>,
}

impl Shared {
    /// Makes a checkpoint, so that the next owner needs no older entry. Returns the directories that are being included
    /// and need more checkpoints.
    pub(super) async fn checkpoint(self: &Arc<Self>) -> Result<BTreeSet<String>, Error> {
        let _checkpointing = self.checkpointing.lock().await;
        let made = self.make_checkpoint().await;
        if matches!(made, Err(Error::Replaced)) {
            self.note_replaced();
        }
        made
    }

    async fn make_checkpoint(self: &Arc<Self>) -> Result<BTreeSet<String>, Error> {
        let loss = self.prepare_repair().await?;
        let Stored { at, moment, base, used, lacking } = loop {
            let (first, unreadable) = {
                let objects = self.objects.lock();
                (objects.next, objects.unreadable.len())
            };
            let error = match self.store_checkpoint().await {
                Ok(stored) => break stored,
                Err(error) => error,
            };
            let mut objects = self.objects.lock();
            objects.discard_from(first, &self.log.names);
            // Otherwise the next attempt leaves one more file as it is.
            if objects.unreadable.len() <= unreadable {
                return Err(error);
            }
        };
        // Fails if another process has taken over, because that process does not know this checkpoint.
        let confirmation =
            Changes { first: moment.next_change, checkpoint: Some(at.slot), ..Changes::default() };
        let confirmed = self.log.append_patiently(&confirmation.encode_to_vec()).await?;
        self.adopt(&moment, confirmed);
        self.objects.lock().supersede(at, base, &used, &self.log.names);
        let given_up = self.log.give_up(moment.needed).await;
        self.upkeep.lock().checkpoint_made(given_up.is_ok());
        given_up?;
        if let Some(loss) = loss {
            self.log.note_repaired(&loss);
            self.promise(&mut self.state.lock());
        }
        Ok(lacking)
    }

    async fn store_checkpoint(self: &Arc<Self>) -> Result<Stored, Error> {
        let (shared, mut moment) = (Arc::clone(self), self.moment());
        let (objects, mut moment) = self.compute(move || (shared.plan(&mut moment), moment)).await?;
        let uploads: Vec<_> =
            objects.into_iter().map(|parts| self.upload(files_of(&moment.tree, parts))).collect();
        let mut uploads = stream::iter(uploads).buffer_unordered(UPLOADS);
        while let Some(pieces) = uploads.next().await {
            for (file, piece) in pieces? {
                if let Some(file) = moment.tree.file_mut(file) {
                    file.extents.put(piece);
                }
            }
        }
        // Originals may have changed while they were read, and removed files were left out. The log must have those
        // changes before the confirmation.
        self.wait_for_writes().await;
        let end = self.state.lock().next;
        self.send_until(end).await?;
        let (at, base) = self.objects.lock().begin_checkpoint();
        let encode = move || {
            let (named, lacking) = without_lacking(&moment);
            let (content, base) = manifest::encode(named, moment.next_change, at, base);
            let pieces = moment.tree.files().flat_map(|(_, file)| file.extents.pieces());
            let used = pieces.map(|piece| piece.object).collect();
            (content, Stored { at, moment, base, used, lacking })
        };
        let (content, stored) = self.compute(encode).await?;
        self.create(&self.log.names.checkpoint(at), at, &content).await?;
        Ok(stored)
    }

    /// Runs work that takes long with many files or bytes.
    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        run_blocking(work).await.map_err(|source| Error::Directory { path: self.dir.clone(), source })
    }

    fn moment(&self) -> Moment {
        let state = self.state.lock();
        Moment {
            tree: state.tree.without_excluded(),
            next_change: state.next,
            needed: state.log_end,
            log_size: state.held.size(),
            lost: state.lost.clone(),
            joining: state.joining.iter().map(|(path, &id)| Exclude { path: path.clone(), id }).collect(),
        }
    }

    /// Returns the parts to upload, by object.
    fn plan(&self, Moment { tree, joining, lost, .. }: &mut Moment) -> Vec<Vec<Part>> {
        let (to_empty, unreadable) = self.objects.lock().plan_moves(tree, self.clock.unix_ms());
        let lost = &*lost;
        let (with_lost, without_lost) = (&to_empty | lost, &to_empty - lost);
        let mut files: Vec<_> = tree.files().collect();
        files.sort_unstable_by_key(|(number, _)| *number);
        let (mut parts, mut included) = (Vec::new(), 0);
        for (number, file) in files {
            let can_wait = joining.iter().any(|dir| lacks(dir, file));
            if unreadable.contains(&number) || (can_wait && included >= plan::EXTRA_BYTES) {
                parts.extend(plan::new_parts(number, file, !can_wait));
            } else {
                included += if can_wait { file.len } else { 0 };
                let is_here =
                    |piece: &Arc<Piece>| !lost.contains(&piece.object) || piece.in_memory().is_some();
                let can_repair = file.copy.is_some() || file.extents.pieces().all(is_here);
                parts.extend(plan::tidy_parts(
                    number,
                    file,
                    if can_repair { &with_lost } else { &without_lost },
                ));
            }
        }
        plan::packed(parts)
    }

    /// Uploads one object, and returns its pieces with their files. Leaves out files that were removed meanwhile.
    async fn upload(self: &Arc<Self>, parts: Vec<(Part, FileState)>) -> Result<Vec<(u64, Extent)>, Error> {
        let mut contents = Vec::new();
        for (part, file) in parts {
            let is_removed = || self.with_file(part.file, |_| ()).is_none();
            if is_removed() {
                continue;
            }
            match self.true_content(&part, &file).await {
                Ok(content) => contents.push((part.file, file.stays_in_memory(), content)),
                Err(_) if is_removed() => {}
                Err(_) if self.log.has_successor().await => return Err(Error::Replaced),
                Err(error) if error.kind() == io::ErrorKind::HostUnreachable => {
                    return Err(Error::Unavailable(object_store::Error::Generic {
                        store: "bucket",
                        source: error.into(),
                    }));
                }
                Err(source) => {
                    self.objects.lock().unreadable.insert(part.file, format!("{}: {source}", file.path));
                    return Err(Error::Directory { path: self.dir.join(&file.path), source });
                }
            }
        }
        let len: usize = contents.iter().map(|(.., content)| content.bytes.len()).sum();
        if len == 0 {
            return Ok(Vec::new());
        }
        let object = self.objects.lock().begin_object(len as u64);
        let pack = move || {
            let (mut parts, mut pieces, mut from) = (Vec::new(), Vec::new(), 0);
            for (file, stays_in_memory, Span { at, bytes }) in contents {
                let piece = Piece::new(at, &bytes, object, from);
                if stays_in_memory {
                    piece.keep(&bytes);
                }
                from += piece.len();
                parts.push(bytes);
                pieces.push((file, Extent::of(piece)));
            }
            // An object with only one part needs no copy.
            (Bytes::from(PutPayload::from_iter(parts)), pieces)
        };
        let (content, pieces) = self.compute(pack).await?;
        self.create(&self.log.names.data(object), object, &content).await?;
        Ok(pieces)
    }

    /// Returns a part as it was when the checkpoint began. New bytes come from memory. Stored ones come from the local
    /// copy if it passes their checksums, and otherwise from the bucket.
    async fn true_content(self: &Arc<Self>, part: &Part, file: &FileState) -> io::Result<Span> {
        let (shared, number, extents) = (Arc::clone(self), part.file, file.extents.within(&part.range));
        let nearby = move || {
            let needs_copy = extents.iter().any(|extent| extent.in_memory().is_none());
            let copy =
                if needs_copy { shared.open_copy(number, OpenMode::Read).ok().flatten() } else { None };
            let in_copy = |extent: &Extent| {
                let found = read_span(&*copy.as_ref()?.file, &extent.cover()).ok();
                found.filter(|found| extent.confirms(found))
            };
            let find = |extent: Extent| (extent.in_memory().or_else(|| in_copy(&extent)), extent);
            extents.into_iter().map(find).collect::<Vec<_>>()
        };
        let mut spans = Vec::new();
        for (found, extent) in run_blocking(nearby).await? {
            let source = match found {
                Some(found) => found,
                None if extent.is_original() => {
                    return Err(io::Error::other("the local file cannot be read"));
                }
                None => self.source_of(&extent).await?,
            };
            spans.push(extent.cut_from(&source));
        }
        Ok(assemble(&part.range, spans))
    }

    async fn create(&self, path: &Path, at: Position, content: &Bytes) -> Result<(), Error> {
        if self.log.store().create(path, content).await? != Created::Ours {
            return Err(Error::Damaged { at, reason: "has other content than was written" });
        }
        self.objects.lock().written_bytes += content.len() as u64;
        Ok(())
    }

    /// Makes the files point to where a confirmed checkpoint has stored them, which frees the memory of their writes.
    fn adopt(&self, Moment { tree, next_change, log_size, .. }: &Moment, confirmed: Position) {
        let mut state = self.state.lock();
        for (number, stored) in tree.files() {
            match state.tree.file_mut(number) {
                Some(file) if file.changed < *next_change || file.extents.is_clone_of(&stored.extents) => {
                    file.extents = stored.extents.clone();
                }
                Some(file) => file.extents.adopt(&stored.extents, *next_change),
                None => {}
            }
        }
        state.tree.scrubbed_ms = tree.scrubbed_ms;
        state.trim_lost();
        state.log_end = state.log_end.max(confirmed);
        state.held.free(*log_size);
        self.progress.notify_all();
    }
}

/// Returns each part with its file.
fn files_of(tree: &Tree, parts: Vec<Part>) -> Vec<(Part, FileState)> {
    parts.into_iter().filter_map(|part| tree.file(part.file).cloned().map(|file| (part, file))).collect()
}

/// Returns true if the bucket lacks bytes of `file`, and the file is in `dir`.
fn lacks(dir: &Exclude, file: &FileState) -> bool {
    std::path::Path::new(&file.path).starts_with(&dir.path) && file.extents.iter().any(Extent::is_original)
}

/// Returns the tree that the next owner is to find, and the directories that stay excluded in it because they are
/// stored only in part.
fn without_lacking(Moment { tree, joining, .. }: &Moment) -> (Tree, BTreeSet<String>) {
    let (mut named, mut lacking) = (tree.clone(), BTreeSet::new());
    for dir in joining.iter().filter(|dir| tree.files().any(|(_, file)| lacks(dir, file))) {
        named.exclude(dir.clone());
        lacking.insert(dir.path.clone());
    }
    (named, lacking)
}
