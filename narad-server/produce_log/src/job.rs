//! One commit to one partition: read the records if needed, find the partition, commit.
//!
//! A job reports what became of each of its records. It never decides when to retry.

use std::{ops::Range, sync::Arc};

use narad_core::{
    Error,
    format::{Batch, Offset},
    log::{CommitObserver, Log},
};
use tracing::{Instrument, Span};

use crate::{
    ProduceLogOptions, encryption,
    lanes::lane::{Pending, Work},
    log::commit_notes::CommitNotes,
    log::destination::{self, Route},
    partitions::{Lookup, Partitions, on_log},
    spans::{self, Operation},
    trace_contexts::TraceContexts,
};

/// What became of the records of a job. Each record is either in `done` or in `back`.
#[derive(Debug, Default)]
pub(crate) struct Report {
    /// Committed, or dropped for good.
    pub(crate) done: Vec<Offset>,
    /// To be committed later, in ascending order.
    pub(crate) back: Vec<Offset>,
    pub(crate) end: End,
}

/// How a job ended.
#[derive(Debug, Default)]
pub(crate) enum End {
    /// The partition took all records that were tried.
    #[default]
    Good,
    /// The partition no longer exists.
    Gone,
    /// The partition refused its records.
    Failed(Error),
    /// The records could not be read from the produce log. This says nothing about the partition.
    Unread(Error),
    /// The first record in `back` cannot be decoded, because its codec lacks something, such as a key.
    Locked(Error),
}

/// State shared by the dispatcher and its jobs.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) produce_log: Log,
    pub(crate) partitions: Arc<dyn Partitions>,
    pub(crate) options: Arc<ProduceLogOptions>,
    pub(crate) trace_contexts: Arc<TraceContexts>,
    pub(crate) commit_notes: Option<Arc<CommitNotes>>,
}

/// Commits `work` to the partition `route`, which is the records' own or a substitute.
pub(crate) async fn run(context: Context, route: &Route, work: Work) -> Report {
    let Context { produce_log, partitions, options, trace_contexts, commit_notes } = context;
    let partitions = &*partitions;
    let mut report = Report::default();
    let records = match work {
        Work::Loaded(records) => records,
        Work::Reread(offsets) => match reread(&produce_log, &offsets, &options, &mut report).await {
            Ok(records) => records,
            Err(error) => {
                let done = std::mem::take(&mut report.done);
                let back = offsets.into_iter().filter(|offset| !done.contains(offset)).collect();
                return Report { done, back, end: End::Unread(error) };
            }
        },
    };
    let (records, end) = encryption::decode(partitions, route, records, &options, &mut report).await;
    if !records.is_empty() {
        let span = spans::messaging(Operation::Commit, &route.topic);
        let partition = route.partition.0;
        spans::messages(&span, records.iter().map(|record| (partition, record.payload.len())));
        let offsets: Vec<Offset> = if span.is_disabled() {
            Vec::new()
        } else {
            records.iter().map(|record| record.offset).collect()
        };
        let target = Target { partitions, route, commit_notes: commit_notes.as_ref() };
        target.commit(records, &mut report).instrument(span.clone()).await;
        // Link the traces after the commit, because the dispatcher may commit before a producer has noted its trace.
        for cause in trace_contexts.of(&offsets) {
            spans::link(&span, cause);
        }
    }
    if matches!(report.end, End::Good) {
        report.end = end;
    }
    report
}

/// Reads records from the produce log again. Those beyond one batch go to `report.back`, unreadable ones to
/// `report.done`.
async fn reread(
    produce_log: &Log,
    offsets: &[Offset],
    options: &ProduceLogOptions,
    report: &mut Report,
) -> Result<Vec<Pending>, Error> {
    let (mut records, mut cost) = (Vec::new(), 0usize);
    let mut rest = offsets;
    while let Some((run, later)) = first_run(rest) {
        if cost >= options.batch_bytes {
            break;
        }
        let read = produce_log.read_batch_async(run.start, run_len(&run), options.batch_bytes - cost).await?;
        let reached = read.next.min(run.end);
        if reached <= run.start {
            return Err(Error::NotYet { offset: run.start, high_watermark: produce_log.high_watermark() });
        }
        let mut expected = run.start;
        for record in read.records.into_iter().filter(|record| record.offset < reached) {
            lose(expected..record.offset, report);
            expected = record.offset.saturating_add(1);
            match destination::decode(&record.key) {
                Some(address) => {
                    let pending = Pending::new(address, record);
                    cost += pending.cost();
                    records.push(pending);
                }
                None => lose(record.offset..expected, report),
            }
        }
        lose(expected..reached, report);
        let taken = usize::try_from(reached.since(run.start)).unwrap_or(usize::MAX);
        rest = if reached < run.end { rest.get(taken..).unwrap_or_default() } else { later };
    }
    report.back.extend_from_slice(rest);
    Ok(records)
}

/// Reports acknowledged records that damage has destroyed in the produce log. They cannot be recovered, so the loss is
/// logged as an error.
pub(crate) fn lose(range: Range<Offset>, report: &mut Report) {
    if range.is_empty() {
        return;
    }
    tracing::error!(from = %range.start, to = %range.end, "messages in the produce log cannot be read and are lost");
    report.done.extend((0..range.end.since(range.start)).map(|n| range.start.saturating_add(n)));
}

/// Splits off the run of consecutive offsets at the front.
fn first_run(offsets: &[Offset]) -> Option<(Range<Offset>, &[Offset])> {
    let start = *offsets.first()?;
    let len =
        offsets.iter().zip(0u64..).take_while(|&(&offset, n)| offset == start.saturating_add(n)).count();
    Some((start..start.saturating_add(len as u64), offsets.get(len..)?))
}

fn run_len(run: &Range<Offset>) -> usize {
    usize::try_from(run.end.since(run.start)).unwrap_or(usize::MAX)
}

/// Where a job commits its records.
struct Target<'a> {
    partitions: &'a dyn Partitions,
    route: &'a Route,
    commit_notes: Option<&'a Arc<CommitNotes>>,
}

impl Target<'_> {
    async fn commit(&self, records: Vec<Pending>, report: &mut Report) {
        match self.commit_once(&records).await {
            End::Failed(Error::RecordTooLarge { .. }) => self.commit_each(records, report).await,
            end @ End::Failed(_) => {
                put_back(&records, report);
                report.end = end;
            }
            end => {
                report.done.extend(records.iter().map(|record| record.offset));
                report.end = end;
            }
        }
    }

    /// Commits records one by one after one of them was refused for good, so that the others still arrive.
    async fn commit_each(&self, records: Vec<Pending>, report: &mut Report) {
        for (index, record) in records.iter().enumerate() {
            match self.commit_once(std::slice::from_ref(record)).await {
                End::Failed(error @ Error::RecordTooLarge { .. }) => {
                    tracing::error!(
                        topic = &*self.route.topic, partition = %self.route.partition, produce_log_offset = %record.offset, %error,
                        "a message is refused by its partition for good and is dropped"
                    );
                }
                end @ End::Failed(_) => {
                    put_back(records.get(index..).unwrap_or_default(), report);
                    report.end = end;
                    return;
                }
                end => report.end = end,
            }
            report.done.push(record.offset);
        }
    }

    async fn commit_once(&self, records: &[Pending]) -> End {
        let Route { topic, id, partition } = self.route;
        let bytes = records.iter().map(|record| record.parts().size()).sum();
        let commit = |log: Log| {
            let mut batch = Batch::with_room(records.len(), bytes);
            records.iter().for_each(|record| batch.push_parts(record.parts()));
            let noted = self.commit_notes.map(|commit_notes| commit_notes.of_records(self.route, records));
            let observer = noted.map(|noted| noted as Arc<dyn CommitObserver>);
            async move { log.commit_observed_async(batch, observer).await }
        };
        match on_log(self.partitions, topic, *id, *partition, commit).await {
            Lookup::Here(offsets) => {
                spans::offset(&Span::current(), offsets.start);
                End::Good
            }
            Lookup::Gone => End::Gone,
            Lookup::Unavailable(error) => End::Failed(error),
        }
    }
}

/// Reports `records` as still to be done, before those that a reread left over.
pub(crate) fn put_back(records: &[Pending], report: &mut Report) {
    let later = std::mem::take(&mut report.back);
    report.back.extend(records.iter().map(|record| record.offset));
    report.back.extend(later);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_are_cut_where_offsets_skip() {
        let offsets = [3u32, 4, 5, 9, 10].map(Offset::from);
        let (run, rest) = first_run(&offsets).unwrap();
        assert_eq!((run.start, run.end, rest.len()), (Offset::from(3), Offset::from(6), 2));
        assert!(first_run(&[]).is_none());
    }
}
