//! Extents: say for each byte of a file where its true content is. Bytes between two extents are zeros.

use std::{ops::Range, sync::Arc};

use super::piece::{Piece, Span};

#[derive(Debug, Clone)]
pub(super) struct Extent {
    /// Where it lies in the file.
    pub(super) range: Range<u64>,
    pub(super) source: Source,
}

/// Where the bytes of an extent are. A source can have more bytes, which later changes have replaced.
#[derive(Debug, Clone)]
pub(super) enum Source {
    /// In a data object.
    Stored(Arc<Piece>),
    /// In memory, as the change with this number wrote them. The log in the bucket has the change, or gets it.
    Written { content: Span, change: u64 },
    /// Only in the local file, which existed before the bucket kept it.
    Original,
}

impl Extent {
    pub(super) fn of(piece: Piece) -> Self {
        Self { range: piece.range.clone(), source: Source::Stored(Arc::new(piece)) }
    }

    pub(super) fn len(&self) -> u64 {
        self.range.end - self.range.start
    }

    pub(super) fn piece(&self) -> Option<&Arc<Piece>> {
        if let Source::Stored(piece) = &self.source { Some(piece) } else { None }
    }

    /// Returns the piece, if no change has replaced a part of it.
    pub(super) fn whole_piece(&self) -> Option<&Arc<Piece>> {
        self.piece().filter(|piece| piece.range == self.range)
    }

    pub(super) fn is_original(&self) -> bool {
        matches!(self.source, Source::Original)
    }

    /// Returns the true content of the source, if it is in memory.
    pub(super) fn in_memory(&self) -> Option<Span> {
        match &self.source {
            Source::Stored(piece) => piece.in_memory(),
            Source::Written { content, .. } => Some(content.clone()),
            Source::Original => None,
        }
    }

    /// Returns the bytes of a copy that [`confirms`](Self::confirms) needs.
    pub(super) fn cover(&self) -> Range<u64> {
        self.piece().map_or_else(|| self.range.clone(), |piece| piece.cover(&self.range))
    }

    /// Returns true if `copy` has the true content of this extent. Returns false if that cannot be told.
    pub(super) fn confirms(&self, copy: &Span) -> bool {
        match &self.source {
            Source::Stored(piece) => piece.confirms(copy, &self.range),
            Source::Written { content, .. } => copy.get(&self.range) == content.get(&self.range),
            Source::Original => true,
        }
    }

    /// Returns the part of the extent that lies in `range`. The two must overlap.
    fn part(&self, range: &Range<u64>) -> Self {
        let range = self.range.start.max(range.start)..self.range.end.min(range.end);
        Self { range, source: self.source.clone() }
    }
}

/// The extents of a file in ascending order. They do not overlap. Clones share them until one is changed.
#[derive(Debug, Clone, Default)]
pub(super) struct Extents(Arc<Vec<Extent>>);

impl Extents {
    /// Collects extents that are in order and do not overlap.
    pub(super) fn new(extents: Vec<Extent>) -> Self {
        Self(Arc::new(extents))
    }

    pub(super) fn iter(&self) -> std::slice::Iter<'_, Extent> {
        self.0.iter()
    }

    pub(super) fn pieces(&self) -> impl Iterator<Item = &Arc<Piece>> {
        self.iter().filter_map(Extent::piece)
    }

    /// Returns true if one is an unchanged clone of the other.
    pub(super) fn is_clone_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Removes the mapping for `range`.
    pub(super) fn cut(&mut self, range: Range<u64>) {
        self.replace(range, None);
    }

    /// Inserts an extent, replacing whatever it overlaps.
    pub(super) fn put(&mut self, extent: Extent) {
        self.replace(extent.range.clone(), Some(extent));
    }

    fn replace(&mut self, range: Range<u64>, extent: Option<Extent>) {
        if range.is_empty() {
            return;
        }
        let indices = self.overlapping(&range);
        let overlapped = self.0.get(indices.clone()).unwrap_or_default();
        let before = overlapped.first().filter(|old| old.range.start < range.start);
        let before = before.map(|old| old.part(&(0..range.start)));
        let after = overlapped.last().filter(|old| old.range.end > range.end);
        let after = after.map(|old| old.part(&(range.end..u64::MAX)));
        drop(Arc::make_mut(&mut self.0).splice(indices, before.into_iter().chain(extent).chain(after)));
    }

    fn overlapping(&self, range: &Range<u64>) -> Range<usize> {
        let first = self.0.partition_point(|extent| extent.range.end <= range.start);
        first..self.0.partition_point(|extent| extent.range.start < range.end).max(first)
    }

    /// Returns the parts of the extents that lie in `range`.
    pub(super) fn within(&self, range: &Range<u64>) -> Vec<Extent> {
        let overlapped = self.0.get(self.overlapping(range)).filter(|_| !range.is_empty());
        overlapped.unwrap_or_default().iter().map(|extent| extent.part(range)).collect()
    }

    /// Points to where a checkpoint has stored the file. Keeps what the changes from `next_change` on have done.
    pub(super) fn adopt(&mut self, stored: &Self, next_change: u64) {
        let (mut adopted, mut end) = (stored.clone(), 0);
        for extent in self.iter() {
            adopted.cut(end..extent.range.start);
            if matches!(extent.source, Source::Written { change, .. } if change >= next_change) {
                adopted.put(extent.clone());
            }
            end = extent.range.end;
        }
        adopted.cut(end..u64::MAX);
        *self = adopted;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Position;

    fn written(at: u64, content: &'static str, change: u64) -> Extent {
        let content = Span { at, bytes: content.into() };
        Extent { range: at..content.end(), source: Source::Written { content, change } }
    }

    /// Shows zeros as dots, and stored bytes as `#`.
    fn content(extents: &Extents, len: u64) -> String {
        let byte = |at: u64| match extents.within(&(at..at + 1)).pop() {
            Some(extent) => extent.in_memory().map_or('#', |span| span.get(&extent.range).unwrap()[0].into()),
            None => '.',
        };
        (0..len).map(byte).collect()
    }

    #[test]
    fn a_new_extent_hides_what_it_covers() {
        let mut extents = Extents::default();
        extents.put(written(2, "abcdef", 0));
        extents.put(written(10, "xyz", 0));
        assert_eq!(content(&extents, 14), "..abcdef..xyz.");
        extents.put(written(4, "12", 0));
        assert_eq!(content(&extents, 14), "..ab12ef..xyz.");
        extents.put(written(7, "3456", 0));
        assert_eq!(content(&extents, 14), "..ab12e3456yz.");
        extents.cut(0..5);
        assert_eq!(content(&extents, 14), ".....2e3456yz.");
        extents.cut(11..u64::MAX);
        assert_eq!(content(&extents, 12), ".....2e3456.");
    }

    #[test]
    fn a_part_of_an_object_begins_where_it_must() {
        let mut extents =
            Extents::new(vec![Extent::of(Piece::found(10..20, Position::default(), 100, None))]);
        extents.cut(12..15);
        let parts = extents.within(&(11..16));
        let in_object: Vec<_> =
            parts.iter().map(|part| part.piece().unwrap().in_object(&part.range)).collect();
        assert_eq!(in_object, [101..102, 105..106]);
    }

    #[test]
    fn changes_during_a_checkpoint_outlast_it() {
        let mut extents = Extents::new(vec![written(0, "abcdefgh", 0)]);
        let stored = Extents::new(vec![Extent::of(Piece::found(0..8, Position::default(), 0, None))]);
        extents.put(written(1, "X", 1));
        extents.cut(4..u64::MAX);
        extents.put(written(6, "Y", 3));

        extents.adopt(&stored, 1);

        assert_eq!(content(&extents, 8), "#X##..Y.");
    }
}
