//! Finds a record by its create time: first its block, then its span, then the record itself.

use std::{cmp::Reverse, collections::BTreeMap, ops::Range, sync::Arc};

use narad_core::{Error, format::Offset, identity::PartitionId, log::Log, runtime::Runtime};
use narad_queue::partitions::with_open_log;

use super::{
    file::{Span, SpanFile},
    index::{CreateTimes, time_of},
};
use crate::{
    BrokerError,
    shard::{Hosted, Shard, anchor::is_gone},
    tasks::blocking,
};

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

/// The record with the highest rank is the answer. No record has a higher rank than its span.
type Rank = (i64, Reverse<Offset>);

/// What may hold the answer.
enum Lead {
    Block(usize, Range<Offset>),
    Span(Span),
    Record(CreatedAt),
}

/// Why a search has no answer.
enum Stop {
    /// The file is damaged, or lacks the oldest records.
    Unusable,
    Failed(Error),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

impl Created {
    /// Returns `None` for a time that cannot be the answer.
    fn rank(self, offset: Offset, unix_ms: i64) -> Option<Rank> {
        match self {
            Self::Since(since_ms) => (unix_ms >= since_ms).then_some((0, Reverse(offset))),
            Self::Last => Some((unix_ms, Reverse(offset))),
        }
    }
}

/// Searches the spans of `file`, and `more` behind them. Always follows the lead with the highest rank.
fn search(file: &SpanFile<'_>, more: Vec<Span>, wanted: Created) -> Result<Option<CreatedAt>, Stop> {
    let oldest = file.log.oldest_offset();
    let rank = |span: &Span| {
        let is_kept = span.offsets.end > oldest.max(span.offsets.start);
        wanted.rank(span.offsets.start, span.latest_ms).filter(|_| is_kept)
    };
    let lead = |span: Span| Some((rank(&span)?, Lead::Span(span)));
    let blocks = file.blocks()?.ok_or(Stop::Unusable)?;
    let blocks = blocks
        .iter()
        .enumerate()
        .filter_map(|(index, block)| Some((rank(block)?, Lead::Block(index, block.offsets.clone()))));
    let mut leads: BTreeMap<_, _> = blocks.chain(more.into_iter().filter_map(lead)).collect();
    // Compaction can have emptied thousands of spans in a row.
    let mut gap = Offset::ZERO..Offset::ZERO;
    while let Some((_, best)) = leads.pop_last() {
        match best {
            Lead::Block(_, offsets) | Lead::Span(Span { offsets, .. })
                if gap.start <= offsets.start && offsets.end <= gap.end => {}
            Lead::Block(index, _) => {
                leads.extend(file.spans_of(index)?.ok_or(Stop::Unusable)?.into_iter().filter_map(lead));
            }
            Lead::Span(span) => {
                let found = best_of(file.log, &span, wanted, &mut gap)?;
                leads.extend(
                    found.and_then(|at| Some((wanted.rank(at.offset, at.unix_ms)?, Lead::Record(at)))),
                );
            }
            Lead::Record(found) => return Ok(Some(found)),
        }
    }
    Ok(None)
}

/// Reads a span, and returns its record with the highest rank. Sets `gap` if it learns that no record lies there.
fn best_of(
    log: &Log,
    span: &Span,
    wanted: Created,
    gap: &mut Range<Offset>,
) -> Result<Option<CreatedAt>, Error> {
    // This caches the first frame. The iterator would read 64 KiB more to learn its length, and reports any error again.
    _ = log.read(span.offsets.start);
    let mut records = log.records(span.offsets.start);
    let mut latest: Option<CreatedAt> = None;
    // The offset before the next record, if that is damaged. A read from there reports the loss.
    let mut damaged = None;
    while records.offset() < span.offsets.end {
        let record = match records.next() {
            Some(Ok(record)) if record.offset < span.offsets.end => record,
            Some(Err(error)) if error.is_unreadable_record() => {
                damaged = records.offset().min(span.offsets.end).get().checked_sub(1).and_then(Offset::new);
                continue;
            }
            Some(Err(error)) if is_gone(&error) => continue,
            Some(Err(error)) => return Err(error),
            Some(Ok(behind)) => {
                *gap = span.offsets.end..behind.offset;
                break;
            }
            None => break,
        };
        let unix_ms = time_of(&record);
        if matches!(wanted, Created::Since(since_ms) if unix_ms >= since_ms) {
            return Ok(Some(CreatedAt { offset: damaged.unwrap_or(record.offset), unix_ms }));
        }
        damaged = None;
        if latest.is_none_or(|latest| unix_ms > latest.unix_ms) {
            latest = Some(CreatedAt { offset: record.offset, unix_ms });
        }
    }
    Ok(match wanted {
        Created::Since(unix_ms) => damaged.map(|offset| CreatedAt { offset, unix_ms }),
        Created::Last => latest,
    })
}

/// All calls block, and their caller has the turn.
impl CreateTimes {
    fn find(&self, runtime: &Runtime, log: &Log, wanted: Created) -> Result<Option<CreatedAt>, Error> {
        let mut file = SpanFile::open(&**runtime.disk(), log)?;
        let mut found = self.find_in(&mut file, wanted);
        if matches!(found, Err(Stop::Unusable)) {
            tracing::info!(log = %log.identity(), "the index of create times is incomplete; it is built from the log");
            file.clear()?;
            found = self.find_in(&mut file, wanted);
        }
        found.map_err(|stop| match stop {
            Stop::Unusable => Error::Internal { what: "the new index of create times cannot be read back" },
            Stop::Failed(error) => error,
        })
    }

    fn find_in(&self, file: &mut SpanFile<'_>, wanted: Created) -> Result<Option<CreatedAt>, Stop> {
        if wanted != Created::Last
            && let Some(found) = search(file, Vec::new(), wanted)?
        {
            return Ok(Some(found));
        }
        let mut more = self.update(file, true)?;
        // The log can end with damaged records, whose times nobody knows.
        let end = more.last().map(|last| last.offsets.end).or(file.end()).unwrap_or_default();
        more.push(Span { offsets: end..file.log.high_watermark(), latest_ms: i64::MAX });
        search(file, more, wanted)
    }
}

impl Shard {
    /// Finds a record by its create time. With `uncommitted`, also one that is open or hidden.
    pub(crate) async fn find_created(
        &self,
        hosted: &Hosted,
        partition: PartitionId,
        wanted: Created,
        uncommitted: bool,
    ) -> Result<Option<CreatedAt>, BrokerError> {
        let state = hosted.state_of(partition)?;
        let spec = hosted.spec()?;
        let search = |log: Log| {
            let log = if uncommitted { log.unscreened() } else { log };
            let index = Arc::clone(state.create_times.get_or_init(Arc::default));
            let runtime = self.runtime.clone();
            async move {
                let turn = Arc::clone(&index.turn).lock_owned().await;
                // Not on a worker of the runtime, which commits need.
                let found = blocking(move || {
                    let _turn = turn;
                    index.find(&runtime, &log, wanted)
                });
                found.await.unwrap_or(Err(Error::Internal { what: "a search by create time was stopped" }))
            }
        };
        let found = with_open_log(|_| self.store.log_async(spec, partition), search).await.flatten();
        self.explained(hosted, found).await
    }
}
