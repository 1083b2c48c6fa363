//! A piece: bytes of a file that lie together in one data object, and the checksums that show a true copy of them.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, checksum};
use parking_lot::Mutex;

use crate::Position;

/// The bytes that one checksum in memory covers. A small read of a local copy reads this much.
const BLOCK: usize = 4096;

/// Bytes of a file, and the place of the first one in the file.
#[derive(Debug, Clone, Default)]
pub(super) struct Span {
    pub(super) at: u64,
    pub(super) bytes: Bytes,
}

impl Span {
    pub(super) fn end(&self) -> u64 {
        self.at + self.bytes.len() as u64
    }

    /// Returns the bytes of the file in `range`, or `None` if some of them are not here.
    pub(super) fn get(&self, range: &Range<u64>) -> Option<Bytes> {
        let within = index(range.start.checked_sub(self.at)?)..index(range.end.checked_sub(self.at)?);
        self.bytes.get(within).map(|bytes| self.bytes.slice_ref(bytes))
    }
}

pub(super) fn index(len: u64) -> usize {
    usize::try_from(len).unwrap_or(usize::MAX)
}

/// What memory has of a piece.
#[derive(Debug, Clone)]
enum Known {
    Nothing,
    /// The checksum of each block.
    Sums(Arc<[u32]>),
    Content(Bytes),
}

#[derive(Debug)]
pub(super) struct Piece {
    /// Where it lies in its file.
    pub(super) range: Range<u64>,
    pub(super) object: Position,
    /// Its first byte in the object.
    pub(super) from: u64,
    /// The checksum of its blocks' checksums. Pieces of format 2 have none.
    pub(super) sum: Option<u64>,
    known: Mutex<Known>,
}

/// Not CRC-32C: a frame contains its own, so the sum of a block could miss a frame in the place of another.
fn sum_of_block(block: &[u8]) -> u32 {
    u32::try_from(checksum(CrcAlgorithm::Crc32IsoHdlc, block)).unwrap_or_default()
}

fn sums_of(content: &[u8]) -> Arc<[u32]> {
    content.chunks(BLOCK).map(sum_of_block).collect()
}

fn total_of(sums: &[u32]) -> u64 {
    let bytes: Vec<u8> = sums.iter().flat_map(|sum| sum.to_be_bytes()).collect();
    checksum(CrcAlgorithm::Crc64Nvme, &bytes)
}

impl Piece {
    /// A piece that a checkpoint names.
    pub(super) fn found(range: Range<u64>, object: Position, from: u64, sum: Option<u64>) -> Self {
        Self { range, object, from, sum, known: Mutex::new(Known::Nothing) }
    }

    /// A piece that is stored now, with the bytes of a file from `at` on.
    pub(super) fn new(at: u64, content: &[u8], object: Position, from: u64) -> Self {
        let sums = sums_of(content);
        let (range, sum) = (at..at + content.len() as u64, Some(total_of(&sums)));
        Self { range, object, from, sum, known: Mutex::new(Known::Sums(sums)) }
    }

    pub(super) fn len(&self) -> u64 {
        self.range.end - self.range.start
    }

    /// Returns where the bytes of the file in `range` lie in the object.
    pub(super) fn in_object(&self, range: &Range<u64>) -> Range<u64> {
        self.from + (range.start - self.range.start)..self.from + (range.end - self.range.start)
    }

    /// Returns true if `content` is the whole piece, as far as its checksum can tell.
    pub(super) fn is(&self, content: &[u8]) -> bool {
        content.len() as u64 == self.len() && self.sum.is_none_or(|sum| sum == total_of(&sums_of(content)))
    }

    /// Returns the whole piece, if it is in memory.
    pub(super) fn in_memory(&self) -> Option<Span> {
        match &*self.known.lock() {
            Known::Content(bytes) => Some(Span { at: self.range.start, bytes: bytes.clone() }),
            Known::Nothing | Known::Sums(_) => None,
        }
    }

    /// Keeps the true content in memory.
    pub(super) fn keep(&self, content: &[u8]) {
        // A copy, so that the rest of the object is freed.
        *self.known.lock() = Known::Content(Bytes::copy_from_slice(content));
    }

    /// Keeps only the checksums of the true content in memory.
    pub(super) fn keep_sums(&self, content: &[u8]) {
        *self.known.lock() = Known::Sums(sums_of(content));
    }

    /// Frees the memory that only a local copy needs.
    pub(super) fn forget(&self) {
        *self.known.lock() = Known::Nothing;
    }

    /// Returns the bytes of a copy that [`confirms`](Self::confirms) needs to check those in `range`.
    pub(super) fn cover(&self, range: &Range<u64>) -> Range<u64> {
        match &*self.known.lock() {
            Known::Nothing => self.range.clone(),
            Known::Sums(_) => self.blocks_of(range),
            Known::Content(_) => range.clone(),
        }
    }

    fn blocks_of(&self, range: &Range<u64>) -> Range<u64> {
        let (start, block) = (self.range.start, BLOCK as u64);
        let end = start + (range.end - start).next_multiple_of(block);
        range.start - (range.start - start) % block..end.min(self.range.end)
    }

    /// Returns true if `copy` has the right bytes in `range`. Returns false if that cannot be told.
    pub(super) fn confirms(&self, copy: &Span, range: &Range<u64>) -> bool {
        let known = self.known.lock().clone();
        match known {
            Known::Content(bytes) => copy.get(range) == Span { at: self.range.start, bytes }.get(range),
            Known::Sums(sums) => {
                let blocks = self.blocks_of(range);
                let sums = sums.iter().skip(index(blocks.start - self.range.start) / BLOCK);
                let holds = |(block, sum): (&[u8], &u32)| sum_of_block(block) == *sum;
                copy.get(&blocks).is_some_and(|found| found.chunks(BLOCK).zip(sums).all(holds))
            }
            Known::Nothing => {
                let sums = copy.get(&self.range).map(|found| sums_of(&found));
                let Some(sums) = sums.filter(|sums| self.sum == Some(total_of(sums))) else { return false };
                *self.known.lock() = Known::Sums(sums);
                true
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flipped_bit_and_a_lost_tail_are_noticed_whatever_memory_has() {
        let content: Vec<u8> = (0..=250).cycle().take(3 * BLOCK + 10).collect();
        let new = || Piece::new(100, &content, Position::default(), 0);
        let found = || Piece::found(new().range, Position::default(), 0, new().sum);
        let kept = || {
            let piece = new();
            piece.keep(&content);
            piece
        };
        let copy = |bytes: &[u8]| Span { at: 100, bytes: Bytes::copy_from_slice(bytes) };
        let mut flipped = content.clone();
        flipped[BLOCK + 5] ^= 1;
        let wanted = 100 + BLOCK as u64..110 + BLOCK as u64;

        for piece in [&new as &dyn Fn() -> Piece, &found, &kept] {
            assert!(piece().confirms(&copy(&content), &wanted));
            assert!(!piece().confirms(&copy(&flipped), &wanted));
            assert!(!piece().confirms(&copy(&content[..BLOCK + 5]), &wanted));
        }
    }

    #[test]
    fn a_piece_without_a_checksum_confirms_no_copy() {
        let piece = Piece::found(0..3, Position::default(), 0, None);
        assert!(!piece.confirms(&Span { at: 0, bytes: "abc".into() }, &(0..3)));
    }
}
