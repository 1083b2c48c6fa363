//! Encodes and decodes checkpoints.

use bytes::Bytes;
use prost::Message;

use super::{
    change::Exclude,
    extents::{Extent, Extents, Source},
    tree::{FileState, Name, Tree},
};
use crate::{Error, Position, entry};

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
}

/// Returns the object for a checkpoint that has all changes before `next_change`.
pub(super) fn encode(tree: &Tree, next_change: u64) -> Bytes {
    let file = |number| tree.file(number).map(|file| stored_file(number, file));
    let name = |(path, name): (&str, Name)| StoredName {
        path: path.to_owned(),
        file: if let Name::File(number) = name { file(number) } else { None },
    };
    let manifest = Manifest {
        next_change,
        next_file: tree.next_file(),
        names: tree.names().map(name).collect(),
        excluded: tree.excluded().collect(),
    };
    entry::encode(Position::default(), Some(&manifest.encode_to_vec()))
}

fn stored_file(number: u64, file: &FileState) -> StoredFile {
    let extent = |extent: &Extent| match extent.source {
        Source::Stored { object: Position { session, slot }, from } => {
            Some(StoredExtent { at: extent.at, len: extent.len, session, object: slot, from })
        }
        Source::Memory(_) => None,
    };
    let extents = file.extents.iter().filter_map(extent).collect();
    StoredFile { number, len: file.len, modified_ms: file.modified_ms, extents }
}

/// Returns the tree of a checkpoint, and the first change that it does not have.
pub(super) fn decode(at: Position, object: &Bytes) -> Result<(Tree, u64), Error> {
    let damaged = |reason| Error::Damaged { at, reason };
    let (_, payload) = entry::decode(object).map_err(damaged)?;
    let payload = payload.ok_or_else(|| damaged("has no content"))?;
    let manifest = Manifest::decode(payload).map_err(|_| damaged("is of another format"))?;
    let mut tree = Tree::default();
    tree.skip_files(manifest.next_file);
    for StoredName { path, file } in manifest.names {
        let file = file.map(|file| (file.number, restored(path.clone(), &file)));
        tree.restore(path, file);
    }
    for dir in manifest.excluded {
        tree.exclude(dir);
    }
    Ok((tree, manifest.next_change))
}

fn restored(path: String, file: &StoredFile) -> FileState {
    let extent = |extent: &StoredExtent| Extent {
        at: extent.at,
        len: extent.len,
        source: Source::Stored {
            object: Position { session: extent.session, slot: extent.object },
            from: extent.from,
        },
    };
    FileState {
        path,
        len: file.len,
        modified_ms: file.modified_ms,
        is_excluded: false,
        extents: Extents::new(file.extents.iter().map(extent).collect()),
        is_local: false,
        changed: 0,
        touched_from: u64::MAX,
        open_handles: 0,
        last_opened: 0,
        cut_by: None,
    }
}
