//! Decides what a checkpoint uploads, and how it packs that into objects. Does no I/O.
//!
//! A checkpoint must store what is new. It also stores some bytes again, so that a start needs few requests and little
//! space is wasted. Twice a day it **scrubs**: it empties each object that has any unused byte, so that the content of
//! deleted files leaves the bucket.

use std::{
    collections::{HashMap, HashSet},
    ops::Range,
};

use super::{
    extents::Extent,
    tree::{FileState, SMALL, Tree},
};
use crate::Position;

/// The maximum size of a data object.
const OBJECT_BYTES: u64 = 8 << 20;
/// Small pieces at the end of a growing file are joined when the result is this many times as large as the largest of them.
const FAN_IN: u64 = 8;
/// A large file that is overwritten in place is stored in blocks of a power of two within these bounds. They are small
/// pieces, so a start reads all that share an object with one request.
const LEAST_BLOCK: u64 = 32 << 10;
const LARGEST_BLOCK: u64 = SMALL / 2;
/// Blocks grow when a file has more than this many. Each checkpoint that changes the file names them all.
const BLOCKS: u64 = 512;
/// The most objects that a start preloads for small pieces. Objects that are at least half full of them do not count.
const SCATTERED_OBJECTS: usize = 64;
/// The most bytes that one checkpoint moves out of old objects, and the most that it takes from directories that are
/// being included. More would hold up the next checkpoint.
pub(super) const EXTRA_BYTES: u64 = if cfg!(test) { 100 } else { 128 << 20 };
/// The time from one scrub to the next, in milliseconds.
const SCRUB_MS: u64 = 12 * 3_600_000;

/// A part of a file that is to be stored as one piece.
#[derive(Debug, Clone)]
pub(super) struct Part {
    pub(super) file: u64,
    pub(super) range: Range<u64>,
}

impl Part {
    fn len(&self) -> u64 {
        self.range.end - self.range.start
    }
}

/// Returns true if it is time for a scrub, also if the clock was set back. Checkpoints store the time of the last one,
/// so that restarts neither delay nor repeat it.
pub(super) fn is_scrub_due(tree: &Tree, now_ms: i64) -> bool {
    now_ms.abs_diff(tree.scrubbed_ms) >= SCRUB_MS
}

/// Returns the objects whose pieces are to move, and true if more are left for the next checkpoint. `sizes` has the
/// objects whose size is known.
pub(super) fn objects_to_empty(
    tree: &Tree,
    sizes: &HashMap<Position, u64>,
    scrubs: bool,
) -> (HashSet<Position>, bool) {
    let used = bytes_by_object(tree.files().flat_map(|(_, file)| file.extents.iter()));
    let is_wasteful = |(object, used): &(&Position, &u64)| {
        sizes.get(object).is_some_and(|size| *used * 2 < *size || (scrubs && *used < size))
    };
    let mut due: Vec<Position> = used.iter().filter(is_wasteful).map(|(object, _)| *object).collect();
    due.sort_unstable();
    let small =
        tree.files_of_a_start().flat_map(|file| file.extents.iter()).filter(|extent| extent.len() < SMALL);
    let mut scattered: Vec<_> =
        bytes_by_object(small).into_iter().map(|(object, bytes)| (bytes, object)).collect();
    scattered.retain(|(bytes, _)| *bytes < OBJECT_BYTES / 2);
    if scattered.len() > SCATTERED_OBJECTS {
        scattered.sort_unstable();
        scattered.truncate(scattered.len() - SCATTERED_OBJECTS / 2);
        due.extend(scattered.into_iter().map(|(_, object)| object));
    }
    let mut moved = 0;
    let mut fits = |object: &&Position| {
        let fits = moved < EXTRA_BYTES;
        moved += used.get(object).copied().unwrap_or_default();
        fits
    };
    let now: Vec<Position> = due.iter().take_while(&mut fits).copied().collect();
    let has_more = now.len() < due.len();
    (now.into_iter().collect(), has_more)
}

fn bytes_by_object<'a>(extents: impl Iterator<Item = &'a Extent>) -> HashMap<Position, u64> {
    let mut bytes = HashMap::new();
    for extent in extents {
        if let Some(piece) = extent.piece() {
            *bytes.entry(piece.object).or_default() += extent.len();
        }
    }
    bytes
}

/// Returns the parts of a file that are in no object. Leaves out originals unless `with_originals` is true.
pub(super) fn new_parts(number: u64, file: &FileState, with_originals: bool) -> Vec<Part> {
    parts(number, file, |extent| extent.piece().is_none() && (with_originals || !extent.is_original()))
}

/// Returns the new parts of a file, and the stored ones that are worth storing again. The pieces that stay are whole,
/// because only a whole piece has a checksum.
pub(super) fn tidy_parts(number: u64, file: &FileState, to_empty: &HashSet<Position>) -> Vec<Part> {
    let goes = |extent: &Extent| extent.whole_piece().is_none_or(|piece| to_empty.contains(&piece.object));
    if !file.is_segment() && file.len >= SMALL && file.rewrites > 0 {
        return changed_blocks(number, file, goes);
    }
    let has_changed = file.extents.iter().any(|extent| extent.whole_piece().is_none());
    let joined_from = match (has_changed, file.stays_in_memory()) {
        (false, _) => u64::MAX,
        (true, true) => 0,
        (true, false) => start_of_joined_end(file),
    };
    parts(number, file, |extent| extent.range.start >= joined_from || goes(extent))
}

/// Returns the blocks in which an extent `goes`, each as a part of its own.
fn changed_blocks(number: u64, file: &FileState, goes: impl Fn(&Extent) -> bool) -> Vec<Part> {
    let block = file.len.div_ceil(BLOCKS).next_power_of_two().clamp(LEAST_BLOCK, LARGEST_BLOCK);
    let blocks_of = |range: &Range<u64>| range.start / block..range.end.div_ceil(block);
    let changed: HashSet<u64> = file
        .extents
        .iter()
        .filter(|extent| goes(extent))
        .flat_map(|extent| blocks_of(&extent.range))
        .collect();
    let is_due = |extent: &Extent| blocks_of(&extent.range).all(|index| changed.contains(&index));
    let split = |run: Range<u64>| {
        let within = move |index: u64| run.start.max(index * block)..run.end.min((index + 1) * block);
        blocks_of(&run).map(move |index| Part { file: number, range: within(index) })
    };
    runs(file, is_due).into_iter().flat_map(split).collect()
}

/// Returns where the small pieces begin that are joined with the new end of a file that grows.
fn start_of_joined_end(file: &FileState) -> u64 {
    let (mut from, mut largest) = (u64::MAX, 0);
    for extent in file.extents.iter().rev().filter(|extent| extent.piece().is_some()) {
        largest = largest.max(extent.len());
        if largest >= SMALL {
            break;
        }
        if largest * FAN_IN <= file.len - extent.range.start {
            from = extent.range.start;
        }
    }
    from
}

/// Joins the neighbours among the extents that are due.
fn runs(state: &FileState, is_due: impl Fn(&Extent) -> bool) -> Vec<Range<u64>> {
    let mut runs: Vec<Range<u64>> = Vec::new();
    for Extent { range, .. } in state.extents.iter().filter(|extent| is_due(extent)) {
        match runs.last_mut() {
            Some(run) if run.end == range.start => run.end = range.end,
            _ => runs.push(range.clone()),
        }
    }
    runs
}

/// Returns the extents that are due, in as few parts as objects allow.
fn parts(file: u64, state: &FileState, is_due: impl Fn(&Extent) -> bool) -> Vec<Part> {
    let split = |run: Range<u64>| {
        let end = run.end;
        run.step_by(OBJECT_BYTES as usize).map(move |at| Part { file, range: at..end.min(at + OBJECT_BYTES) })
    };
    runs(state, is_due).into_iter().flat_map(split).collect()
}

/// Packs parts into objects. A large part gets an object of its own, which can be deleted together with its file. Small
/// ones share objects, the smallest first, because a start reads those.
pub(super) fn packed(mut parts: Vec<Part>) -> Vec<Vec<Part>> {
    parts.sort_by_key(|part| (part.len(), part.file, part.range.start));
    let (mut objects, mut room): (Vec<Vec<Part>>, u64) = (Vec::new(), 0);
    for part in parts {
        let len = part.len();
        match objects.last_mut() {
            Some(object) if len < SMALL && len <= room => object.push(part),
            _ => {
                objects.push(vec![part]);
                room = OBJECT_BYTES;
            }
        }
        room -= len;
    }
    objects
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{
        extents::Source,
        piece::{Piece, Span},
    };

    #[test]
    fn a_segment_that_grows_slowly_has_few_pieces_and_is_rarely_stored_again() {
        let mut segment = FileState { path: "0.log".to_owned(), ..FileState::default() };
        let (mut stored, mut most_small) = (0, 0);

        for _ in 0..20_000 {
            let source = Source::Written { content: Span::default(), change: 0 };
            segment.extents.put(Extent { range: segment.len..segment.len + 300, source });
            segment.len += 300;
            for part in tidy_parts(0, &segment, &HashSet::new()) {
                stored += part.len();
                segment.extents.put(Extent::of(Piece::found(part.range, Position::default(), 0, None)));
            }
            most_small = most_small.max(segment.extents.iter().filter(|extent| extent.len() < SMALL).count());
        }

        assert!(most_small <= 4 * 7, "{most_small}");
        assert!(stored <= 5 * segment.len, "{stored} bytes for {}", segment.len);
    }
}
