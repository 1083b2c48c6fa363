//! Reads the directory from the bucket: the last checkpoint, the changes after it, and the small pieces that a start
//! needs. Touches no local file.

use std::collections::BTreeMap;

use futures_util::{StreamExt, stream};
use prost::Message;

use super::{
    change::Changes,
    held::LogSize,
    manifest,
    piece::{Piece, Span},
    tree::{FileState, Origin, SMALL, Tree},
};
use crate::{Entries, Error, Position, SharedLog, error::MISSING_DATA};

/// The number of objects to read concurrently.
const READS: usize = 32;
/// The most bytes of segments that are preloaded. The rest is fetched when its log opens.
const SEGMENT_BYTES: u64 = if cfg!(test) { 2 << 20 } else { 64 << 20 };

/// The state of the directory as read from the bucket.
#[derive(Default)]
pub(super) struct Found {
    pub(super) tree: Tree,
    /// The number of the next change.
    pub(super) next: u64,
    pub(super) log_end: Position,
    pub(super) log_size: LogSize,
    /// The last session that has changed something.
    pub(super) last_session: u64,
    /// The checkpoints that were read.
    pub(super) checkpoints: Vec<Position>,
}

impl Found {
    pub(super) async fn read(log: &SharedLog, left: Entries) -> Result<Self, Error> {
        let (mut found, mut read) = (Self::default(), Vec::new());
        for entry in left.entries {
            let changes = Changes::decode(entry.payload.clone());
            let changes =
                changes.map_err(|_| Error::Damaged { at: entry.at, reason: "is of another format" })?;
            if changes.checkpoint.is_none() {
                found.log_size.add(entry.payload.len());
            }
            read.push((entry.at, changes));
        }
        let confirmed = read
            .iter()
            .rev()
            .find_map(|(at, changes)| changes.checkpoint.map(|slot| Position { session: at.session, slot }));
        if let Some(at) = confirmed {
            (found.tree, found.next, found.checkpoints) = manifest::read(log, at).await?;
        }
        for (at, changes) in read {
            found.last_session = found.last_session.max(at.session);
            found.log_end =
                if changes.changes.is_empty() { at } else { Position { slot: at.slot + 1, ..at } };
            found.apply(at, changes)?;
        }
        Ok(found)
    }

    pub(super) fn apply(
        &mut self,
        at: Position,
        Changes { first, unix_ms, changes, .. }: Changes,
    ) -> Result<(), Error> {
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

    /// Fails if the bucket lacks a piece that [`preload`](Self::preload) leaves out, of a file that is no segment.
    pub(super) async fn check_large_pieces(&self, log: &SharedLog) -> Result<(), Error> {
        let files = self.tree.files().filter(|(_, file)| !file.is_segment());
        let large = files.flat_map(|(_, file)| file.extents.pieces()).filter(|piece| piece.len() >= SMALL);
        let objects = large.map(|piece| piece.object).collect();
        match log.missing_data(objects).await? {
            Some(object) => Err(log.unusable(object, MISSING_DATA).await),
            None => Ok(()),
        }
    }

    /// Reads the small pieces that a start needs into memory, with one request for all that share an object. Leaves
    /// out the files for which `is_local` returns true, and what exceeds [`SEGMENT_BYTES`].
    pub(super) async fn preload(
        &self,
        log: &SharedLog,
        is_local: impl Fn(&FileState) -> bool,
    ) -> Result<(), Error> {
        let mut small = Vec::new();
        for file in self.tree.files_of_a_start().filter(|file| !is_local(file)) {
            let pieces = file.extents.pieces().filter(|piece| piece.len() < SMALL);
            small.extend(pieces.map(|piece| (if file.is_segment() { piece.len() } else { 0 }, piece)));
        }
        // Each preloaded piece saves a request, so take the smallest first. Only segments count against the limit.
        small.sort_unstable_by_key(|&(counted, piece)| (counted, piece.object, piece.from));
        let (mut by_object, mut bytes) = (BTreeMap::<Position, Vec<&Piece>>::new(), 0);
        for (counted, piece) in small {
            bytes += counted;
            if bytes > SEGMENT_BYTES {
                break;
            }
            by_object.entry(piece.object).or_default().push(piece);
        }
        let loads: Vec<_> = by_object.into_iter().map(|(object, pieces)| load(log, object, pieces)).collect();
        let mut loads = stream::iter(loads).buffer_unordered(READS);
        while loads.next().await.transpose()?.is_some() {}
        Ok(())
    }
}

async fn load(log: &SharedLog, object: Position, pieces: Vec<&Piece>) -> Result<(), Error> {
    let ranges = || pieces.iter().map(|piece| piece.in_object(&piece.range));
    let Some(all) = ranges().reduce(|all, one| all.start.min(one.start)..all.end.max(one.end)) else {
        return Ok(());
    };
    let read = log.store().read_range(&log.names.data(object), all.clone()).await?;
    let found = Span { at: all.start, bytes: log.required(read, object, MISSING_DATA).await? };
    for (piece, range) in pieces.iter().zip(ranges()) {
        // A piece that fails its check is read again when it is used.
        if let Some(content) = found.get(&range).filter(|content| piece.is(content)) {
            piece.keep(&content);
        }
    }
    Ok(())
}
