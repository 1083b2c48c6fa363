//! Extents: map the byte ranges of a file to objects in the bucket or to memory.

use std::{collections::HashMap, ops::Range};

use bytes::Bytes;

use crate::Position;

/// A range of a file whose content is in the bucket or in memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Extent {
    /// Its first byte in the file.
    pub(super) at: u64,
    pub(super) len: u64,
    pub(super) source: Source,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Source {
    /// In an object, from this byte on.
    Stored { object: Position, from: u64 },
    /// In memory, and in the log of the bucket.
    Memory(Bytes),
}

impl Extent {
    pub(super) fn end(&self) -> u64 {
        self.at + self.len
    }

    /// Returns the part of the extent that lies in `range`. The two must overlap.
    fn part(&self, range: &Range<u64>) -> Self {
        let (at, end) = (self.at.max(range.start), self.end().min(range.end));
        let skipped = at - self.at;
        let source = match &self.source {
            Source::Stored { object, from } => Source::Stored { object: *object, from: from + skipped },
            Source::Memory(content) => Source::Memory(content.slice(index(skipped)..index(end - self.at))),
        };
        Self { at, len: end - at, source }
    }
}

fn index(len: u64) -> usize {
    usize::try_from(len).unwrap_or(usize::MAX)
}

/// The extents of a file in ascending order. They do not overlap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Extents(Vec<Extent>);

impl Extents {
    /// Collects extents that are in order and do not overlap.
    pub(super) fn new(extents: Vec<Extent>) -> Self {
        Self(extents)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Extent> {
        self.0.iter()
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Removes the mapping for `range`.
    pub(super) fn cut(&mut self, range: Range<u64>) {
        self.replace(range, None);
    }

    /// Inserts an extent, replacing whatever it overlaps.
    pub(super) fn put(&mut self, extent: Extent) {
        self.replace(extent.at..extent.end(), Some(extent));
    }

    fn replace(&mut self, range: Range<u64>, extent: Option<Extent>) {
        let first = self.0.partition_point(|old| old.end() <= range.start);
        let last = self.0.partition_point(|old| old.at < range.end).max(first);
        let overlapped = self.0.get(first..last).unwrap_or_default();
        let before = overlapped.first().filter(|old| old.at < range.start);
        let before = before.map(|old| old.part(&(old.at..range.start)));
        let after = overlapped.last().filter(|old| old.end() > range.end);
        let after = after.map(|old| old.part(&(range.end..old.end())));
        drop(self.0.splice(first..last, before.into_iter().chain(extent).chain(after)));
    }

    /// Returns the objects that hold a part of the file.
    pub(super) fn objects(&self) -> impl Iterator<Item = Position> {
        self.0.iter().filter_map(|extent| match extent.source {
            Source::Stored { object, .. } => Some(object),
            Source::Memory(_) => None,
        })
    }

    /// Replaces the extents that point into `objects` with their bytes in memory.
    pub(super) fn load(&mut self, objects: &HashMap<Position, Bytes>) {
        for extent in &mut self.0 {
            if let Source::Stored { object, from } = extent.source
                && let Some(content) = objects.get(&object)
                && let Some(part) = content.get(index(from)..index(from + extent.len))
            {
                extent.source = Source::Memory(content.slice_ref(part));
            }
        }
    }

    /// Drops the parts that are in memory.
    pub(super) fn forget_memory(&mut self) {
        self.0.retain(|extent| matches!(extent.source, Source::Stored { .. }));
    }

    /// Returns the extents in `range`, and the gaps between them.
    pub(super) fn parts(&self, range: Range<u64>) -> Vec<(Range<u64>, Option<Source>)> {
        let (mut parts, mut at) = (Vec::new(), range.start);
        let first = self.0.partition_point(|extent| extent.end() <= range.start);
        for extent in self.0.iter().skip(first).take_while(|extent| extent.at < range.end) {
            let Extent { at: start, len, source } = extent.part(&range);
            if at < start {
                parts.push((at..start, None));
            }
            at = start + len;
            parts.push((start..at, Some(source)));
        }
        if at < range.end {
            parts.push((at..range.end, None));
        }
        parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn memory(at: u64, content: &'static [u8]) -> Extent {
        Extent { at, len: content.len() as u64, source: Source::Memory(Bytes::from_static(content)) }
    }

    fn content(extents: &Extents, len: u64) -> String {
        let part = |(range, source): (Range<u64>, Option<Source>)| match source {
            Some(Source::Memory(content)) => String::from_utf8(content.to_vec()).unwrap(),
            _ => ".".repeat(index(range.end - range.start)),
        };
        extents.parts(0..len).into_iter().map(part).collect()
    }

    #[test]
    fn a_new_extent_hides_what_it_covers() {
        let mut extents = Extents::default();
        extents.put(memory(2, b"abcdef"));
        extents.put(memory(10, b"xyz"));
        assert_eq!(content(&extents, 14), "..abcdef..xyz.");
        extents.put(memory(4, b"12"));
        assert_eq!(content(&extents, 14), "..ab12ef..xyz.");
        extents.put(memory(7, b"3456"));
        assert_eq!(content(&extents, 14), "..ab12e3456yz.");
        extents.cut(0..5);
        assert_eq!(content(&extents, 14), ".....2e3456yz.");
        extents.cut(11..u64::MAX);
        assert_eq!(content(&extents, 12), ".....2e3456.");
    }

    #[test]
    fn a_part_of_an_object_begins_where_it_must() {
        let object = Position { session: 1, slot: 2 };
        let mut extents =
            Extents::new(vec![Extent { at: 10, len: 10, source: Source::Stored { object, from: 100 } }]);
        extents.cut(12..15);
        let stored = |from| Some(Source::Stored { object, from });
        assert_eq!(extents.parts(11..16), [(11..12, stored(101)), (12..15, None), (15..16, stored(105))]);
    }
}
