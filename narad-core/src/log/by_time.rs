//! Finds the first record that was committed at or after a given time, by binary search.
//!
//! The first search compares segments by the commit time of their first record. The second searches within one segment.

use std::{future::Future, ops::Range, sync::Arc};

use super::{Inner, Log, read::At};
use crate::{
    error::{Error, Result},
    format::{Offset, Record},
    runtime::Scan,
    segment::{READ_CHUNK, ReadWindow, Segment},
};

/// The result of a search by commit time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct OffsetAt {
    /// The offset of the first record committed at or after that time, or the high watermark if there is none.
    pub offset: Offset,
    /// The commit time of that record in Unix milliseconds. `None` if there is none.
    pub committed_at_ms: Option<i64>,
}

impl Log {
    /// Finds the first record that was committed at or after `unix_ms`. Unreadable and removed records are skipped. Reads at most
    /// one segment, and the beginning of a few others.
    ///
    /// Commit times decrease only where a log was opened while its newest record was more than an hour ahead of the
    /// clock. In such a log, the result is a record at or after `unix_ms` that follows an older one, but not always the
    /// first such record.
    ///
    /// # Errors
    /// `Io`; `Closed`; `Lacking` if the codec lacks something that it needs to read a record.
    pub fn offset_at(&self, unix_ms: i64) -> Result<OffsetAt> {
        loop {
            match self.0.offset_at(unix_ms) {
                // A segment that the search was about to read was deleted, replaced or cut.
                Err(Error::Expired { .. } | Error::NotYet { .. }) => {}
                outcome => return outcome,
            }
        }
    }

    /// Like [`offset_at`](Self::offset_at), on the runtime's workers.
    pub fn offset_at_async(&self, unix_ms: i64) -> impl Future<Output = Result<OffsetAt>> + Send + use<> {
        let has_sealed = self.0.view.read().segments.len() > 1;
        let (log, scan) = (self.clone(), has_sealed.then_some(Scan::ByTime(self.0.cache_id.get())));
        self.0.runtime.run(Arc::clone(&self.0.group), scan, move || log.offset_at(unix_ms))
    }
}

impl Inner {
    fn offset_at(&self, unix_ms: i64) -> Result<OffsetAt> {
        self.check_open_for_reads()?;
        let end = self.high_watermark();
        let likely = self.likely_range(unix_ms, end)?;
        let later = likely.end..end;
        let found = match self.first_since(unix_ms, likely)? {
            None => self.first_since(unix_ms, later)?,
            found => found,
        };
        Ok(match found {
            Some(record) => OffsetAt { offset: record.offset, committed_at_ms: Some(record.committed_at_ms) },
            None => OffsetAt { offset: end, committed_at_ms: None },
        })
    }

    /// Returns the offsets from the last segment that begins before `unix_ms` to the first one that does not. These are
    /// the offsets of one segment, unless the first records of others cannot be read.
    fn likely_range(&self, unix_ms: i64, end: Offset) -> Result<Range<Offset>> {
        let (oldest, segments) = {
            let view = self.view.read();
            let visible = view.segments.iter().filter(|entry| entry.segment.base() < end);
            (view.oldest(), visible.map(|entry| Arc::clone(&entry.segment)).collect::<Vec<_>>())
        };
        let mut likely = oldest.min(end)..end;
        let (mut low, mut high) = (0, segments.len());
        while low < high {
            let middle = low.midpoint(high);
            let mut first = None;
            for (index, segment) in segments.iter().enumerate().take(high).skip(middle) {
                // If its first record cannot be read, the next segment decides.
                first = self.first_commit(segment)?.map(|time| (index, segment.base(), time));
                if first.is_some() {
                    break;
                }
            }
            match first {
                Some((index, base, time)) if time < unix_ms => (low, likely.start) = (index + 1, base),
                Some((_, base, _)) => (high, likely.end) = (middle, base),
                None => high = middle,
            }
        }
        // A trim can end inside a segment.
        Ok(likely.start.max(oldest).min(end)..likely.end.max(oldest).min(end))
    }

    /// Returns the commit time of a segment's first record, if it can be read.
    fn first_commit(&self, segment: &Arc<Segment>) -> Result<Option<i64>> {
        segment.first_commit(self.read_context(&self.codecs())).map_err(|error| {
            if self.view.read().position(segment).is_none() {
                self.gone(segment.base())
            } else {
                Error::io("read", segment.path(), error)
            }
        })
    }

    /// Searches `range` for the first record that was committed at or after `unix_ms`.
    fn first_since(&self, unix_ms: i64, mut range: Range<Offset>) -> Result<Option<Record>> {
        let mut window = ReadWindow::new(READ_CHUNK);
        let mut found = None;
        // Often this is the answer: the time lies between two segments.
        let mut middle = range.start;
        while range.start < range.end {
            let mut older = None;
            let mut newer = None;
            for record in self.next_records(middle, &range, &mut window)? {
                if record.committed_at_ms >= unix_ms {
                    newer = Some(record);
                    break;
                }
                older = Some(record.offset);
            }
            match (older, newer) {
                (Some(_), Some(record)) => return Ok(Some(record)),
                (Some(older), None) => range.start = older.saturating_add(1),
                (None, Some(record)) => {
                    range.end = middle.min(record.offset);
                    found = Some(record);
                }
                (None, None) => range.end = middle,
            }
            middle = range.start.saturating_add(range.end.since(range.start) / 2);
        }
        Ok(found)
    }

    /// Returns the readable records of the frame that contains `from`, limited to `range`. If it has none, returns
    /// those of the next frame that has some.
    fn next_records(
        &self,
        mut from: Offset,
        range: &Range<Offset>,
        window: &mut ReadWindow,
    ) -> Result<Vec<Record>> {
        while from < range.end {
            from = match self.frame_at(from..range.end, window)? {
                At::Lost(resume, _) => resume,
                At::Frame(frame) => {
                    let (start, end) = (frame.base().max(range.start), frame.end().min(range.end));
                    let offsets = frame
                        .entries()
                        .map(|(offset, _)| offset)
                        .filter(|offset| (start..end).contains(offset));
                    let records: Vec<_> = offsets.filter_map(|offset| frame.record(offset).ok()).collect();
                    if !records.is_empty() {
                        return Ok(records);
                    }
                    end
                }
            };
        }
        Ok(Vec::new())
    }
}
