//! Searches a partition by the create times of its records, which are in no order.
//!
//! The first search reads the whole log, and keeps the latest time of each span in memory. A later one reads the
//! records that are new, and the span that has its answer.

use std::{ops::Range, sync::Arc};

use narad_core::{
    Error,
    format::{Offset, Record},
    identity::PartitionId,
    log::Log,
};
use narad_queue::partitions::with_open_log;

use super::{
    Hosted, Shard,
    anchor::{Anchor, is_gone},
    reads::failed,
};
use crate::{BrokerError, tasks::blocking};

/// A span ends after so many bytes. That is the size of the smallest segments.
const SPAN_BYTES: usize = 256 << 10;
/// A log with more spans gets larger ones.
const MAX_SPANS: usize = 16 << 10;
/// A record counts as at least so many bytes.
const LEAST_BYTES: usize = 16;

/// What to search for. A record without a create time counts with its commit time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Created {
    /// The first record that was created at or after this time, in Unix milliseconds. If a damaged record lies directly
    /// before it, or at the end, that one: it may be new enough too.
    Since(i64),
    /// The first record with the latest time.
    Last,
}

/// A record that a search has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct CreatedAt {
    /// Its offset.
    pub offset: Offset,
    /// Its create time, or else its commit time, in Unix milliseconds.
    pub unix_ms: i64,
}

#[derive(Debug, Default)]
pub(super) struct CreateTimes {
    /// In the order of their offsets.
    spans: Vec<Span>,
    /// The spans cover the records before it.
    anchor: Anchor,
    /// How often the size of a span was doubled.
    doublings: u32,
}

#[derive(Debug, Clone)]
struct Span {
    offsets: Range<Offset>,
    bytes: usize,
    /// No record is later. The latest one may have been deleted since.
    latest_ms: i64,
}

fn time_of(record: &Record) -> i64 {
    record.created_at_ms.unwrap_or(record.committed_at_ms)
}

/// Returns the records from `from` on that can still be read.
fn records(log: &Log, from: Offset) -> impl Iterator<Item = Result<Record, Error>> {
    log.records(from).filter(|record| !record.as_ref().is_err_and(is_gone))
}

/// Moves the answer of a search to a damaged record directly before it, so that a read from there reports the loss.
fn back_to_damage(log: &Log, wanted: Created, found: Option<CreatedAt>) -> Result<Option<CreatedAt>, Error> {
    let Created::Since(since_ms) = wanted else { return Ok(found) };
    let CreatedAt { offset, unix_ms } =
        found.unwrap_or(CreatedAt { offset: log.high_watermark(), unix_ms: since_ms });
    let Some(before) = offset.get().checked_sub(1).and_then(Offset::new) else { return Ok(found) };
    match log.read(before) {
        Err(error) if error.is_unreadable_record() => Ok(Some(CreatedAt { offset: before, unix_ms })),
        Err(error) if !is_gone(&error) => Err(error),
        _ => Ok(found),
    }
}

/// All calls block.
impl CreateTimes {
    fn find(&mut self, log: &Log, wanted: Created) -> Result<Option<CreatedAt>, Error> {
        self.extend(log)?;
        loop {
            let since_ms = match wanted {
                Created::Since(unix_ms) => unix_ms,
                Created::Last => self.spans.iter().map(|span| span.latest_ms).max().unwrap_or_default(),
            };
            let Some(index) = self.spans.iter().position(|span| span.latest_ms >= since_ms) else {
                return Ok(None);
            };
            let Some(span) = self.spans.get_mut(index) else { return Ok(None) };
            let mut latest_ms = None;
            for record in records(log, span.offsets.start) {
                let record = record?;
                if record.offset >= span.offsets.end {
                    break;
                }
                if time_of(&record) >= since_ms {
                    return Ok(Some(CreatedAt { offset: record.offset, unix_ms: time_of(&record) }));
                }
                latest_ms = latest_ms.max(Some(time_of(&record)));
            }
            match latest_ms {
                Some(latest_ms) => span.latest_ms = latest_ms,
                None => drop(self.spans.remove(index)),
            }
        }
    }

    /// Adds the records that are new, and drops the spans that retention has deleted.
    fn extend(&mut self, log: &Log) -> Result<(), Error> {
        if !self.anchor.holds(log)? {
            *self = Self::default();
        }
        let oldest = log.oldest_offset();
        // An attempt that has failed may have left spans behind the anchor.
        self.spans.retain(|span| span.offsets.end > oldest && span.offsets.start < self.anchor.end);
        if let Some(last) = self.spans.last_mut() {
            last.offsets.end = last.offsets.end.min(self.anchor.end);
        }
        let mut end = self.anchor.end;
        for record in records(log, end) {
            let record = record?;
            end = record.offset.saturating_add(1);
            self.push(Span {
                offsets: record.offset..end,
                bytes: record.size().max(LEAST_BYTES),
                latest_ms: time_of(&record),
            });
            if self.spans.len() > MAX_SPANS {
                self.doublings += 1;
                std::mem::take(&mut self.spans).into_iter().for_each(|span| self.push(span));
            }
        }
        if end > self.anchor.end {
            self.anchor = Anchor::at(log, end)?;
        }
        Ok(())
    }

    fn push(&mut self, span: Span) {
        match self.spans.last_mut().filter(|last| last.bytes >> self.doublings < SPAN_BYTES) {
            Some(last) => {
                last.offsets.end = span.offsets.end;
                last.bytes = last.bytes.saturating_add(span.bytes);
                last.latest_ms = last.latest_ms.max(span.latest_ms);
            }
            None => self.spans.push(span),
        }
    }
}

impl Shard {
    /// Finds a record by its create time.
    pub(crate) async fn find_created(
        &self,
        hosted: &Hosted,
        partition: PartitionId,
        wanted: Created,
    ) -> Result<Option<CreatedAt>, BrokerError> {
        let state = hosted.state_of(partition)?;
        let spec = hosted.spec()?;
        let search = |log: Log| {
            let times = Arc::clone(state.create_times.get_or_init(Arc::default));
            async move {
                let mut times = times.lock_owned().await;
                // Not on a worker of the runtime, which commits need.
                let found = blocking(move || back_to_damage(&log, wanted, times.find(&log, wanted)?)).await;
                found.unwrap_or(Err(Error::Internal { what: "a search by create time was stopped" }))
            }
        };
        match with_open_log(|_| self.store.log_async(spec, partition), search).await.flatten() {
            Ok(found) => Ok(found),
            Err(error) => Err(failed(self, hosted, error).await),
        }
    }
}
