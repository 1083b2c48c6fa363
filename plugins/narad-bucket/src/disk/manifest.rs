//! Encodes and decodes checkpoints.
//!
//! A checkpoint names either all files, or only those that differ from such a checkpoint, its base. So the size of
//! most checkpoints follows the changes and not the directory.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use prost::Message;

use super::{
    change::Exclude,
    extents::{Extent, Extents},
    piece::Piece,
    tree::{FileState, Name, Tree},
};
use crate::{Error, Position, SharedLog, entry, error::MISSING_CHECKPOINT};

/// The first byte of a checkpoint that has a base. No message begins with it, so a program that knows no bases refuses
/// the checkpoint and does not take it for the whole directory.
const HAS_BASE: u8 = 0;

#[derive(Clone, PartialEq, Message)]
struct Manifest {
    /// The first change that is not part of it.
    #[prost(uint64, tag = "1")]
    next_change: u64,
    #[prost(uint64, tag = "2")]
    next_file: u64,
    #[prost(message, repeated, tag = "3")]
    names: Vec<StoredName>,
    /// The directories that are excluded from the bucket.
    #[prost(message, repeated, tag = "4")]
    excluded: Vec<Exclude>,
    /// The number of its base, in the same session.
    #[prost(uint64, optional, tag = "5")]
    base: Option<u64>,
    /// The names of the base that are gone.
    #[prost(string, repeated, tag = "6")]
    removed: Vec<String>,
    /// See [`Tree::scrubbed_ms`]. Older programs leave it out.
    #[prost(int64, tag = "7")]
    scrubbed_ms: i64,
}

#[derive(Clone, PartialEq, Message)]
struct StoredName {
    #[prost(string, tag = "1")]
    path: String,
    /// `None` for a directory.
    #[prost(message, optional, tag = "2")]
    file: Option<StoredFile>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredFile {
    #[prost(uint64, tag = "1")]
    number: u64,
    #[prost(uint64, tag = "2")]
    len: u64,
    #[prost(int64, tag = "3")]
    modified_ms: i64,
    #[prost(message, repeated, tag = "4")]
    extents: Vec<StoredExtent>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct StoredExtent {
    #[prost(uint64, tag = "1")]
    at: u64,
    #[prost(uint64, tag = "2")]
    len: u64,
    /// The session and the number of the object that has the content.
    #[prost(uint64, tag = "3")]
    session: u64,
    #[prost(uint64, tag = "4")]
    object: u64,
    /// The first byte in the object.
    #[prost(uint64, tag = "5")]
    from: u64,
    /// See [`Piece::sum`].
    #[prost(fixed64, optional, tag = "6")]
    sum: Option<u64>,
}

/// A checkpoint that names all files.
#[derive(Debug, Clone)]
pub(super) struct Base {
    pub(super) at: Position,
    tree: Arc<Tree>,
    /// The bytes that differences may still take before a new base is cheaper.
    credit: usize,
}

/// Returns the object for the checkpoint at `at`, which has all changes before `next_change`. Also returns the base for
/// the next checkpoint.
pub(super) fn encode(tree: Tree, next_change: u64, at: Position, base: Option<Base>) -> (Bytes, Base) {
    let manifest = |base: Option<&Base>| {
        let differs =
            |(path, name): &(&str, Name)| base.is_none_or(|base| !is_same(path, *name, &tree, &base.tree));
        let is_gone = |path: &&str| tree.get(path).is_none();
        let old_paths = base.iter().flat_map(|base| base.tree.names()).map(|(path, _)| path);
        Manifest {
            next_change,
            next_file: tree.next_file(),
            names: tree.names().filter(differs).map(|(path, name)| stored_name(path, name, &tree)).collect(),
            excluded: tree.excluded().collect(),
            base: base.map(|base| base.at.slot),
            scrubbed_ms: tree.scrubbed_ms,
            removed: old_paths.filter(is_gone).map(str::to_owned).collect(),
        }
    };
    let object = |payload: &[u8]| entry::encode(Position::default(), Some(payload));
    if let Some(base) = base {
        let difference = [&[HAS_BASE][..], &manifest(Some(&base)).encode_to_vec()].concat();
        if let Some(credit) = base.credit.checked_sub(difference.len()) {
            return (object(&difference), Base { credit, ..base });
        }
    }
    let whole = manifest(None).encode_to_vec();
    (object(&whole), Base { at, tree: Arc::new(tree), credit: whole.len() })
}

fn is_same(path: &str, name: Name, tree: &Tree, base: &Tree) -> bool {
    let same_content = |number| {
        tree.file(number).zip(base.file(number)).is_some_and(|(new, old)| {
            (new.len, new.modified_ms) == (old.len, old.modified_ms) && new.extents.is_clone_of(&old.extents)
        })
    };
    base.get(path) == Some(name) && if let Name::File(number) = name { same_content(number) } else { true }
}

fn stored_name(path: &str, name: Name, tree: &Tree) -> StoredName {
    let extent = |extent: &Extent| {
        let piece = extent.piece()?;
        let (Position { session, slot }, from) = (piece.object, piece.in_object(&extent.range).start);
        let sum = extent.whole_piece().and_then(|piece| piece.sum);
        Some(StoredExtent { at: extent.range.start, len: extent.len(), session, object: slot, from, sum })
    };
    let file = |number| {
        let FileState { len, modified_ms, extents, .. } = tree.file(number)?;
        Some(StoredFile {
            number,
            len: *len,
            modified_ms: *modified_ms,
            extents: extents.iter().filter_map(extent).collect(),
        })
    };
    StoredName {
        path: path.to_owned(),
        file: if let Name::File(number) = name { file(number) } else { None },
    }
}

/// Returns the tree of the checkpoint at `at`, the first change that it does not have, and the checkpoints that were read.
pub(super) async fn read(log: &SharedLog, at: Position) -> Result<(Tree, u64, Vec<Position>), Error> {
    let manifest = read_one(log, at).await?;
    let base = manifest.base.map(|slot| Position { slot, ..at });
    let older = match base {
        Some(base) => read_one(log, base).await?.names,
        None => Vec::new(),
    };
    let mut names: BTreeMap<_, _> =
        older.into_iter().chain(manifest.names).map(|name| (name.path, name.file)).collect();
    manifest.removed.iter().for_each(|path| drop(names.remove(path)));
    let mut tree = Tree::default();
    tree.skip_files(manifest.next_file);
    tree.scrubbed_ms = manifest.scrubbed_ms;
    for (path, file) in names {
        let file = file.map(|file| (file.number, restored(path.clone(), &file)));
        tree.restore(path, file);
    }
    for dir in manifest.excluded {
        tree.exclude(dir);
    }
    Ok((tree, manifest.next_change, base.into_iter().chain([at]).collect()))
}

async fn read_one(log: &SharedLog, at: Position) -> Result<Manifest, Error> {
    let damaged = |reason| Error::Damaged { at, reason };
    let read = log.store().read(&log.names.checkpoint(at)).await?;
    let content = log.required(read, at, MISSING_CHECKPOINT).await?;
    let (_, payload) = entry::decode(&content).map_err(damaged)?;
    let payload = payload.ok_or_else(|| damaged("has no content"))?;
    let message = payload.strip_prefix(&[HAS_BASE]).unwrap_or(&payload);
    Manifest::decode(message).map_err(|_| damaged("is of another format"))
}

fn restored(path: String, file: &StoredFile) -> FileState {
    let extent = |&StoredExtent { at, len, session, object, from, sum }: &StoredExtent| {
        Extent::of(Piece::found(at..at.saturating_add(len), Position { session, slot: object }, from, sum))
    };
    let extents = Extents::new(file.extents.iter().map(extent).collect());
    FileState { path, len: file.len, modified_ms: file.modified_ms, extents, ..FileState::default() }
}
