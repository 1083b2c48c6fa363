//! The tail of a log: its committed records that only the journal has on disk. Readers find them here.

use std::{collections::VecDeque, ops::RangeInclusive, sync::Arc, time::Duration};

use super::entry::Entry;
use crate::{
    error::Error,
    format::{Batch, Offset, record_starts},
    plugin::{Codec, SegmentInfo},
    segment::DecodedFrame,
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering},
    },
};

/// The records of one frame are at most this far apart in time, because retention deletes them together.
const SPAN_MS: i64 = 30_000;

/// What a journal and one of its logs share.
#[derive(Debug, Default)]
pub(in crate::log) struct Tail {
    pub(in crate::log) records: Mutex<Records>,
    pub(super) health: Mutex<Health>,
    /// True once no cycle may give the log more records.
    pub(in crate::log) is_closed: AtomicBool,
    /// The newest commit time.
    pub(in crate::log) newest_ms: AtomicI64,
    /// The log's parts in commits that wait for a cycle of the journal, or are in one.
    pub(super) queued: AtomicUsize,
    /// The direct commits and other work during which no cycle may give offsets.
    pub(super) busy: AtomicUsize,
    /// True while a commit of the log is held back. Later ones wait behind it.
    pub(super) is_held: AtomicBool,
    /// True once the log's files are ready for entries, or are being made so.
    pub(super) is_prepared: AtomicBool,
    /// True while a flush waits for a worker, or runs on one.
    pub(super) has_flusher: AtomicBool,
    /// True from when a checkpoint has stopped waiting for the log until its next frame is stored. Its commits wait
    /// meanwhile, so that it cannot fill the journal. Changed only while `records` is locked.
    pub(super) is_overdue: AtomicBool,
    /// The cycle that has last given the log offsets, and the offset after them.
    pub(super) cycle: AtomicU64,
    pub(super) given: AtomicU64,
}

impl Tail {
    /// Drops the records below `end`, which the segments have now, or which are deleted.
    pub(super) fn drop_below(&self, end: Offset) {
        let mut records = self.records.lock();
        records.drop_below(end);
        self.is_overdue.store(false, Ordering::SeqCst);
    }

    /// Marks the tail as overdue if it has records below `end`.
    pub(super) fn note_overdue(&self, end: Offset) {
        let records = self.records.lock();
        if records.start().is_some_and(|start| start < end) {
            self.is_overdue.store(true, Ordering::SeqCst);
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Health {
    /// Why the last flush has failed.
    pub(super) failure: Option<Error>,
    /// When the running flush began.
    pub(super) since: Option<Duration>,
}

/// The records, without a gap. A piece ends where an entry ends.
#[derive(Debug, Default)]
pub(in crate::log) struct Records {
    /// Readers share these.
    pieces: VecDeque<Piece<Arc<DecodedFrame>>>,
    /// The newest records, until a reader or a flush wants them.
    growing: Option<Piece<Batch>>,
    bytes: usize,
    /// The codec of the encrypted records that an earlier open has left in its tail, and where they end.
    pub(super) inherited: Option<(Arc<dyn Codec>, Offset)>,
}

/// What a flush makes one frame of.
pub(super) struct NextFrame {
    pub(super) pieces: Vec<Arc<DecodedFrame>>,
    pub(super) times: RangeInclusive<i64>,
    pub(super) codec: Arc<dyn Codec>,
}

#[derive(Debug)]
struct Piece<R> {
    records: R,
    first: Offset,
    times: RangeInclusive<i64>,
    /// No entry with these records lies before this offset of the journal.
    position: Offset,
    /// The log's codec when the records were committed.
    codec: Arc<dyn Codec>,
}

impl Records {
    /// Returns the first offset, which is where the segments end. `None` if the tail is empty.
    pub(in crate::log) fn start(&self) -> Option<Offset> {
        self.oldest().map(|(first, ..)| first)
    }

    /// Returns the commit time of the first record.
    pub(in crate::log) fn first_ms(&self) -> Option<i64> {
        self.oldest().map(|(_, time, _)| time)
    }

    /// Returns the first offset of the journal that the tail may need.
    pub(super) fn position(&self) -> Option<Offset> {
        self.oldest().map(|(.., position)| position)
    }

    fn oldest(&self) -> Option<(Offset, i64, Offset)> {
        fn of<R>(piece: &Piece<R>) -> (Offset, i64, Offset) {
            (piece.first, *piece.times.start(), piece.position)
        }
        self.pieces.front().map(of).or_else(|| self.growing.as_ref().map(of))
    }

    pub(in crate::log) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn count(&self) -> u64 {
        let shared = self.pieces.iter().map(|piece| piece.records.end().since(piece.first));
        shared.chain(self.growing.as_ref().map(|piece| piece.records.len() as u64)).sum()
    }

    /// Adds the records of an entry at `position`. A piece has at most `limit` bytes, or one entry.
    pub(super) fn push(
        &mut self,
        entry: &Entry<&[u8]>,
        position: Offset,
        codec: &Arc<dyn Codec>,
        limit: usize,
    ) {
        let time = entry.committed_at_ms;
        let is_full =
            self.growing.as_ref().is_some_and(|piece| piece.records.size() + entry.stored.len() > limit);
        let is_apart =
            |piece: &Piece<Batch>| !is_near(*piece.times.start(), time) || !Arc::ptr_eq(&piece.codec, codec);
        if is_full || self.growing.as_ref().is_some_and(is_apart) {
            self.share();
        }
        // After a full piece, the next one will fill too. Growing it in steps would allocate three times its size.
        let room = entry.stored.len().max(if is_full { limit } else { 0 });
        let new = || Piece {
            records: Batch::with_capacity(room),
            first: entry.first,
            times: time..=time,
            position,
            codec: Arc::clone(codec),
        };
        let piece = self.growing.get_or_insert_with(new);
        piece.records.extend_stored(entry.count, entry.stored);
        piece.times = *piece.times.start()..=time;
        self.bytes += entry.stored.len();
    }

    /// Ends the growing piece, so that readers can hold it.
    fn share(&mut self) {
        let Some(Piece { records, first, times, position, codec }) = self.growing.take() else { return };
        let (count, mut raw) = records.into_parts();
        raw.shrink_to_fit();
        let records = Arc::new(DecodedFrame::of_batch(first, count, raw.into()));
        self.pieces.push_back(Piece { records, first, times, position, codec });
    }

    /// Returns the piece that has `offset`, which lies below the high watermark.
    pub(in crate::log) fn frame_at(&mut self, offset: Offset) -> Option<Arc<DecodedFrame>> {
        if self.growing.as_ref().is_some_and(|piece| piece.first <= offset) {
            self.share();
        }
        let index = self.pieces.partition_point(|piece| piece.first <= offset).checked_sub(1)?;
        self.pieces.get(index).map(|piece| &piece.records).filter(|frame| offset < frame.end()).cloned()
    }

    /// Returns the oldest pieces of one codec, as many as make a frame of up to `limit` bytes. `None` if no record lies
    /// below `end`.
    pub(super) fn next_frame(&mut self, end: Offset, limit: usize) -> Option<NextFrame> {
        let (_, first_ms, _) = self.oldest().filter(|(first, ..)| *first < end)?;
        self.share();
        let codec = Arc::clone(&self.pieces.front()?.codec);
        let mut frames = Vec::new();
        let mut bytes = 0;
        let mut last_ms = first_ms;
        for piece in self.pieces.iter().take_while(|piece| Arc::ptr_eq(&piece.codec, &codec)) {
            bytes += piece.records.len();
            if !frames.is_empty() && (bytes > limit || !is_near(first_ms, *piece.times.end())) {
                break;
            }
            last_ms = *piece.times.end();
            frames.push(Arc::clone(&piece.records));
        }
        Some(NextFrame { pieces: frames, times: first_ms..=last_ms, codec })
    }

    /// Returns the records as a retention policy would see them in a segment.
    pub(in crate::log) fn as_segment(&mut self) -> Option<SegmentInfo> {
        self.share();
        let (first, last) = self.pieces.front().zip(self.pieces.back())?;
        let bytes = self.bytes as u64;
        Some(SegmentInfo::sealed(
            first.first,
            last.records.end(),
            bytes,
            *first.times.start(),
            *last.times.end(),
        ))
    }

    fn drop_below(&mut self, end: Offset) {
        if self.growing.as_ref().is_some_and(|piece| piece.first < end) {
            self.share();
        }
        while let Some(piece) = self.pieces.pop_front_if(|piece| piece.first < end) {
            self.bytes -= piece.records.len();
            if let Some(rest) = rest_of(&piece.records, end) {
                self.bytes += rest.len();
                self.pieces.push_front(Piece { records: Arc::new(rest), first: end, ..piece });
            }
        }
        self.pieces.shrink_to(2 * self.pieces.len());
    }

    /// Returns the codec of the last encrypted records, and where they end.
    pub(super) fn last_encrypted(&mut self) -> Option<(Arc<dyn Codec>, Offset)> {
        self.share();
        let last = self.pieces.iter().rfind(|piece| piece.codec.encrypts());
        last.map(|piece| (Arc::clone(&piece.codec), piece.records.end())).or_else(|| self.inherited.clone())
    }

    /// Takes all records out, as entries for the next open of the log.
    pub(super) fn take(&mut self) -> impl Iterator<Item = Entry> + use<> {
        self.share();
        std::mem::take(self).pieces.into_iter().map(|piece| piece.entry())
    }

    /// Returns the records that may need the journal below `end`, as plain entries. Each comes with the codec that must
    /// encrypt it, if there is one.
    pub(super) fn needing(&mut self, end: Offset) -> Vec<(Entry, Option<Arc<dyn Codec>>)> {
        self.share();
        let pieces = self.pieces.iter().filter(|piece| piece.position < end);
        pieces
            .map(|piece| (piece.entry(), piece.codec.encrypts().then(|| Arc::clone(&piece.codec))))
            .collect()
    }

    /// Returns the codec that had encrypted the records of a plain entry, if an earlier open has left them in its tail.
    pub(super) fn inherited_for(&self, entry: &Entry) -> Option<Arc<dyn Codec>> {
        let inherited = self.inherited.as_ref().filter(|(_, end)| !entry.is_encrypted && entry.first < *end);
        inherited.map(|(codec, _)| Arc::clone(codec))
    }
}

impl Piece<Arc<DecodedFrame>> {
    fn entry(&self) -> Entry {
        Entry {
            first: self.first,
            count: self.records.end().since(self.first) as u32,
            committed_at_ms: *self.times.end(),
            is_encrypted: false,
            stored: self.records.raw().clone(),
        }
    }
}

/// Returns the records of `frame` from `from` on, which lies behind its first one. `None` if it has none there.
fn rest_of(frame: &DecodedFrame, from: Offset) -> Option<DecodedFrame> {
    let count = u32::try_from(frame.end().since(from)).ok().filter(|&count| count > 0)?;
    let dropped = from.since(frame.base()) as u32;
    // A commit or the replay has checked these bytes.
    let starts = record_starts(frame.raw(), dropped + count).ok()?;
    let (start, len) = *starts.get(dropped.checked_sub(1)? as usize)?;
    Some(DecodedFrame::of_batch(from, count, frame.raw().slice((start + len) as usize..)))
}

fn is_near(first_ms: i64, later_ms: i64) -> bool {
    later_ms.saturating_sub(first_ms) <= SPAN_MS
}
