//! Finds a frame in a sealed segment by its stored index, without a scan.
//!
//! The index is a hint. This module must never declare an offset lost: if anything differs from what the index says, it
//! gives the index up, and the scan decides.

use std::{
    io,
    num::NonZeroI64,
    path::{Path, PathBuf},
    sync::Arc,
};

use super::{
    Found, Place, READ_CHUNK, ReadContext, ReadWindow, Segment, Unreadable,
    file::{Nav, is_contradicted},
    index::floor_of,
    run::{Run, decode_run, frame_at},
};
use crate::{
    disk::{Disk, DiskExt, File, FileExt, OpenMode, if_there},
    error::{Error, Result},
    format::{FrameHeader, HEADER_LEN, INDEX_HEADER_LEN, IndexEntry, IndexedSegment, Offset, name::INDEX},
};

/// A segment of at most this many bytes gets no stored index, because its scan is short.
const SMALL_SEGMENT: u64 = 1 << 20;
/// A valid index is smaller than its segment by at least this factor.
const SMALLER: u64 = 256;

/// What a segment knows of its stored index.
#[derive(Debug, Default)]
pub(super) enum StoredIndex {
    #[default]
    Unread,
    Usable(Vec<IndexEntry>),
    /// It is missing, damaged, or differs from the segment.
    Unusable,
}

/// Returns the path of the index of the segment at `segment`.
pub(crate) fn index_path(segment: &Path) -> PathBuf {
    segment.with_extension(INDEX)
}

impl Segment {
    /// Returns true if the segment is large enough for a stored index.
    pub(crate) fn needs_index(&self) -> bool {
        self.len() > SMALL_SEGMENT
    }

    /// Returns what binds an index to this segment, if it ends at `end`.
    pub(crate) fn ending_at(&self, end: Offset) -> IndexedSegment {
        IndexedSegment { base: self.base, end, len: self.len() }
    }

    /// Returns the entries of the index in memory, if they cover the whole segment and it has no known damage.
    pub(crate) fn whole_index(&self) -> Option<Vec<IndexEntry>> {
        self.nav.lock().index.whole(self.len()).map(<[_]>::to_vec)
    }

    /// Like [`whole_index`](Self::whole_index), but only once after a read has missed the stored index. Does not wait
    /// for a running read.
    pub(crate) fn take_rebuilt_index(&self) -> Option<Vec<IndexEntry>> {
        let mut nav = self.nav.try_lock().filter(|nav| matches!(nav.stored, StoredIndex::Unusable))?;
        let entries = nav.index.whole(self.len())?.to_vec();
        nav.stored = StoredIndex::Unread;
        Some(entries)
    }

    /// Reads the commit time of each of `entries` that has none.
    pub(crate) fn fill_times<'a>(
        &self,
        entries: impl Iterator<Item = &'a mut IndexEntry>,
        context: ReadContext<'_>,
    ) {
        for entry in entries.filter(|entry| entry.commit_ms.is_none()) {
            let Ok(file) = self.open(&mut self.nav.lock(), context.disk) else { return };
            let place = Place { pos: entry.pos, expected: entry.base };
            let Ok(time) = self.commit_ms_at(&file, place, context) else { return };
            entry.commit_ms = time.and_then(NonZeroI64::new);
        }
    }

    /// Returns the commit time of the first record at `place`, if an intact frame is there. Reads little else.
    pub(super) fn commit_ms_at(
        &self,
        file: &Arc<dyn File>,
        place: Place,
        context: ReadContext<'_>,
    ) -> io::Result<Option<i64>> {
        let mut window = ReadWindow::over(file, READ_CHUNK);
        Ok(match self.run_from(place, None, place.expected, context, &mut window)? {
            Some(Run { found: Found::Frame(frame), .. }) => {
                frame.entries().next().and_then(|(_, first)| first.committed_at_ms())
            }
            _ => None,
        })
    }

    /// Returns the commit time of the first record according to the stored index. Nothing confirms it.
    pub(crate) fn hinted_first_commit(&self, disk: &dyn Disk) -> Option<i64> {
        if !self.may_have_index() {
            return None;
        }
        let header = disk.read_small(&index_path(self.path()), INDEX_HEADER_LEN).ok()?;
        self.ending_at(self.limit()).first_commit_ms(&header).map(NonZeroI64::get)
    }

    /// Returns the first offsets of two indexed frames: the first that is said to begin at or after `unix_ms`, and the
    /// last before it. Nothing confirms them.
    pub(crate) fn hinted_around(&self, unix_ms: i64, disk: &dyn Disk) -> [Option<Offset>; 2] {
        let mut nav = self.nav.lock();
        if !nav.complete {
            self.load_index(&mut nav, disk);
        }
        let entries =
            if let StoredIndex::Usable(entries) = &nav.stored { entries } else { nav.index.entries() };
        let mut older = None;
        for entry in entries {
            match entry.commit_ms {
                Some(time) if time.get() >= unix_ms => return [Some(entry.base), older],
                Some(_) => older = Some(entry.base),
                None => {}
            }
        }
        [None, older]
    }

    /// Reads the frame that contains `offset`, if only the stored index reaches it. Returns `None` if a scan must decide.
    pub(super) fn read_by_index(
        &self,
        offset: Offset,
        context: ReadContext<'_>,
        window: &mut ReadWindow,
    ) -> Result<Option<Found>> {
        let (file, from, crc) = {
            let mut nav = self.nav.lock();
            if nav.complete || nav.index.place().expected >= offset {
                return Ok(None);
            }
            self.load_index(&mut nav, context.disk);
            let StoredIndex::Usable(entries) = &nav.stored else { return Ok(None) };
            let Some(entry) = floor_of(entries, offset) else { return Ok(None) };
            let (expected, pos) = nav.hint;
            let file = self.open(&mut nav, context.disk)?;
            if expected <= offset && pos > entry.pos {
                (file, Place { pos, expected }, None)
            } else {
                (file, Place { pos: entry.pos, expected: entry.base }, Some(entry.crc))
            }
        };
        window.turn_to(&file);
        let run = self.run_from(from, crc, offset, context, window);
        let run = run.map_err(|error| Error::io("read", self.path(), error))?;
        let mut nav = self.nav.lock();
        match run {
            None | Some(Run { found: Found::Lost(_, Unreadable::Lost(_) | Unreadable::Corrupt(_)), .. }) => {
                nav.stored = StoredIndex::Unusable;
                nav.hint = (self.base, 0);
                Ok(None)
            }
            Some(Run { found, after, .. }) => {
                nav.hint = (after.expected, after.pos);
                Ok(Some(found))
            }
        }
    }

    /// Follows the frames at `from` up to the one that contains `offset`, and decodes it. Returns `None` unless they are
    /// all intact, their offsets follow each other, and the first has `crc`.
    fn run_from(
        &self,
        mut from: Place,
        mut crc: Option<u32>,
        offset: Offset,
        context: ReadContext<'_>,
        window: &mut ReadWindow,
    ) -> io::Result<Option<Run>> {
        let len = self.len();
        let limit = self.limit();
        while let Some((header, stored)) = frame_at(window, from.pos, len)? {
            let is_other = crc.take().is_some_and(|crc| crc != header.crc);
            if is_other || header.base != from.expected || header.end() > limit {
                break;
            }
            if offset < header.end() {
                let run = decode_run(window, (from.pos, len), (header, stored), limit, context);
                return Ok((!is_contradicted(window, run.after, len)?).then_some(run));
            }
            from = Place { pos: from.pos + header.frame_len(), expected: header.end() };
        }
        Ok(None)
    }

    fn may_have_index(&self) -> bool {
        self.limit() != Offset::MAX && self.needs_index()
    }

    /// Reads the stored index, unless that was done. After an I/O error, the next call tries again.
    fn load_index(&self, nav: &mut Nav, disk: &dyn Disk) {
        if !matches!(nav.stored, StoredIndex::Unread) || !self.may_have_index() {
            return;
        }
        let Ok(file) = self.open(nav, disk) else { return };
        match self.read_index(&*file, disk) {
            Ok(entries) => nav.stored = entries.map_or(StoredIndex::Unusable, StoredIndex::Usable),
            Err(error) => tracing::debug!(path = %self.path().display(), %error, "the index cannot be read"),
        }
    }

    /// Returns the entries of the stored index, if it is intact and belongs to `segment`, which is this segment's file.
    fn read_index(&self, segment: &dyn File, disk: &dyn Disk) -> io::Result<Option<Vec<IndexEntry>>> {
        let Some(file) = if_there(disk.open(&index_path(self.path()), OpenMode::Read))? else {
            return Ok(None);
        };
        let mut bytes = vec![0; usize::try_from(file.len()?.min(self.len() / SMALLER)).unwrap_or(0)];
        file.read_full_at(&mut bytes, 0)?;
        let Some(entries) = self.ending_at(self.limit()).decode(&bytes) else { return Ok(None) };
        // A payload can hold a copy of any frame, but never at the start of the file.
        let mut first = [0; HEADER_LEN];
        segment.read_full_at(&mut first, 0)?;
        let is_same = |(header, entry): (FrameHeader, &IndexEntry)| header.crc == entry.crc;
        Ok(FrameHeader::decode(&first).ok().zip(entries.first()).is_some_and(is_same).then_some(entries))
    }
}
