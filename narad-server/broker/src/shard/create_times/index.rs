//! Makes spans of the commits of a partition, and stores them in the background.
//!
//! A note of a commit only saves reading its records. So it may come late, or never, as after a crash.

use std::{
    ops::Range,
    sync::{Arc, atomic::Ordering},
};

use narad_core::{
    Error,
    format::{Offset, Record, RecordParts},
    log::Log,
    runtime::Runtime,
};
use parking_lot::Mutex;

use super::file::{Span, SpanFile};
use crate::{
    shard::{Hosted, anchor::is_gone, topics::catalog::Catalog},
    tasks::blocking,
};

/// A span has at most so many bytes, unless it is one commit or one record. It can reach into a full frame at each end.
const SPAN_BYTES: usize = 64 << 10;
/// Spans of so many bytes are worth a write.
const WRITE_BYTES: usize = 256 << 10;
/// What the fields of a stored record take, in bytes.
const RECORD_BYTES: usize = 24;
/// If a larger log has no spans, as that of an earlier release, only a search reads it.
const MAX_UNASKED_BYTES: u64 = 16 << 20;

/// The index of one partition.
#[derive(Debug, Default)]
pub(in crate::shard) struct CreateTimes {
    notes: Mutex<Notes>,
    /// Held while the file is used.
    pub(super) turn: Arc<tokio::sync::Mutex<()>>,
}

/// The spans that are not in the file.
#[derive(Debug, Default)]
struct Notes {
    /// In any order.
    spans: Vec<Noted>,
    /// Their size, without those that could not be stored.
    bytes: usize,
    /// No commit so far is later. Commit times do not follow a clock that goes back.
    committed_ms: i64,
    /// True while a task waits to store them.
    is_queued: bool,
    /// False until the first commit of this process is noted.
    has_begun: bool,
}

#[derive(Debug, Clone)]
struct Noted {
    span: Span,
    bytes: usize,
}

/// What the index needs to know of the records of a commit.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::shard) struct Times {
    created_ms: Option<i64>,
    /// True if a record has no create time.
    has_commit_time: bool,
    bytes: usize,
}

impl Times {
    pub(in crate::shard) fn of<'a>(records: impl Iterator<Item = RecordParts<'a>>) -> Self {
        let mut times = Self::default();
        records.for_each(|record| times.add(record));
        times
    }

    #[inline]
    pub(in crate::shard) fn add(&mut self, record: RecordParts<'_>) {
        self.created_ms = self.created_ms.max(record.created_at_ms);
        self.has_commit_time |= record.created_at_ms.is_none();
        self.bytes += stored_size(record);
    }
}

/// Returns about how many bytes a record takes in a frame.
#[inline]
pub(in crate::shard) fn stored_size(record: RecordParts<'_>) -> usize {
    record.size() + RECORD_BYTES
}

pub(super) fn time_of(record: &Record) -> i64 {
    record.created_at_ms.unwrap_or(record.committed_at_ms)
}

/// Adds a span, or joins it to the last one.
fn push(spans: &mut Vec<Noted>, new: Noted) {
    match spans.last_mut() {
        Some(last)
            if last.span.offsets.end == new.span.offsets.start && last.bytes + new.bytes <= SPAN_BYTES =>
        {
            last.span.offsets.end = new.span.offsets.end;
            last.span.latest_ms = last.span.latest_ms.max(new.span.latest_ms);
            last.bytes += new.bytes;
        }
        _ => spans.push(new),
    }
}

impl Catalog {
    /// Returns true if commits are noted. Only a broker with a front end for records pays for that.
    pub(in crate::shard) fn notes_times(&self) -> bool {
        self.common.notes_times.load(Ordering::Relaxed)
    }

    /// Notes a commit to `log`. Call it in a context of tokio.
    pub(in crate::shard) fn note_times(
        &self,
        hosted: &Hosted,
        log: &Log,
        offsets: Range<Offset>,
        times: Times,
    ) {
        let Some(state) = hosted.partition(log.identity().partition) else { return };
        let index = state.create_times.get_or_init(Arc::default);
        if index.note(offsets, times, self.runtime.clock().unix_ms()) {
            tokio::spawn(Arc::clone(index).store(self.runtime.clone(), log.clone()));
        }
    }
}

impl CreateTimes {
    /// Returns true if the caller must start [`store`](Self::store).
    fn note(&self, offsets: Range<Offset>, times: Times, now_ms: i64) -> bool {
        let mut notes = self.notes.lock();
        notes.committed_ms = notes.committed_ms.max(now_ms);
        let latest_ms = times.created_ms.max(times.has_commit_time.then_some(notes.committed_ms));
        // The last process may have left records without a span, and many short runs would add them up.
        let is_resumed = !std::mem::replace(&mut notes.has_begun, true) && offsets.start > Offset::ZERO;
        let span = Span { offsets, latest_ms: latest_ms.unwrap_or(i64::MIN) };
        push(&mut notes.spans, Noted { span, bytes: times.bytes });
        notes.bytes += times.bytes;
        (is_resumed || notes.bytes >= WRITE_BYTES) && !std::mem::replace(&mut notes.is_queued, true)
    }

    async fn store(self: Arc<Self>, runtime: Runtime, log: Log) {
        let turn = Arc::clone(&self.turn).lock_owned().await;
        let work = move || {
            let _turn = turn;
            {
                let mut notes = self.notes.lock();
                notes.is_queued = false;
                notes.bytes = 0;
            }
            let stored =
                SpanFile::open(&**runtime.disk(), &log).and_then(|mut file| self.update(&mut file, false));
            if let Err(error) = stored {
                report(&log, &error);
            }
        };
        _ = blocking(work).await;
    }

    /// Prepares the first commit of this process: new records must not get the spans of lost ones. Blocks.
    pub(in crate::shard) fn before_commits(runtime: &Runtime, log: &Log) -> Result<(), Error> {
        SpanFile::open(&**runtime.disk(), log).map(drop)
    }

    /// Learns the commit time of the newest record, which can be ahead of the clock. Blocks.
    pub(in crate::shard) fn learn_commit_time(&self, log: &Log) {
        let newest = log.high_watermark().get().checked_sub(1).and_then(Offset::new);
        if let Some(record) = newest.and_then(|newest| log.unscreened().read(newest).ok()) {
            let mut notes = self.notes.lock();
            notes.committed_ms = notes.committed_ms.max(record.committed_at_ms);
        }
    }

    /// Extends the file by the noted spans, if they are worth a write. Returns the spans that it still lacks. For a
    /// search, they leave out no readable record. The caller has the turn. Blocks.
    pub(super) fn update(&self, file: &mut SpanFile<'_>, is_search: bool) -> Result<Vec<Span>, Error> {
        let log = file.log;
        let mut noted = {
            let mut notes = self.notes.lock();
            notes.bytes = 0;
            std::mem::take(&mut notes.spans)
        };
        noted.sort_by_key(|one| one.span.offsets.start);
        let is_left_unread = !is_search && file.end().is_none() && log.stats().bytes > MAX_UNASKED_BYTES;
        let start =
            if is_left_unread { noted.first().map(|first| first.span.offsets.start) } else { file.end() };
        let mut joined =
            Joined { log, spans: Vec::new(), end: log.oldest_offset().max(start.unwrap_or_default()) };
        let mut outcome = noted.iter().try_for_each(|one| joined.add(one));
        if is_search {
            outcome = outcome.and_then(|()| joined.read_to(log.high_watermark()));
        }

        let Joined { mut spans, end, .. } = joined;
        let bytes = spans.iter().map(|one| one.bytes).sum();
        if bytes >= WRITE_BYTES
            && let Err(error) = file.append(spans.iter().map(|one| one.span.clone()))
        {
            report(log, &error);
        }
        spans.retain(|one| Some(one.span.offsets.end) > file.end());
        let lacking = spans.iter().map(|one| one.span.clone()).collect();
        let mut notes = self.notes.lock();
        notes.bytes += if bytes < WRITE_BYTES { bytes } else { 0 };
        // A failed read has not reached them.
        spans.extend(noted.into_iter().filter(|one| one.span.offsets.end > end));
        notes.spans.splice(..0, spans);
        outcome.map(|()| lacking)
    }
}

fn report(log: &Log, error: &Error) {
    if !matches!(error, Error::Closed) && !log.is_closed() {
        tracing::warn!(log = %log.identity(), %error, "the index of create times is behind; a search by time may read more");
    }
}

/// Spans without gaps. Offsets that cannot be read belong to the span of the next record.
struct Joined<'a> {
    log: &'a Log,
    spans: Vec<Noted>,
    end: Offset,
}

impl Joined<'_> {
    fn add(&mut self, noted: &Noted) -> Result<(), Error> {
        self.read_to(noted.span.offsets.start)?;
        self.extend_to(noted.span.offsets.end, noted.span.latest_ms, noted.bytes);
        Ok(())
    }

    fn read_to(&mut self, end: Offset) -> Result<(), Error> {
        let mut records = self.log.unscreened().records(self.end);
        while records.offset() < end {
            match records.next() {
                Some(Ok(record)) => {
                    self.extend_to(
                        record.offset.saturating_add(1),
                        time_of(&record),
                        stored_size(record.parts()),
                    );
                }
                Some(Err(error)) if is_gone(&error) => {}
                Some(Err(error)) => return Err(error),
                None => break,
            }
        }
        Ok(())
    }

    fn extend_to(&mut self, end: Offset, latest_ms: i64, bytes: usize) {
        if end > self.end {
            push(&mut self.spans, Noted { span: Span { offsets: self.end..end, latest_ms }, bytes });
            self.end = end;
        }
    }
}
