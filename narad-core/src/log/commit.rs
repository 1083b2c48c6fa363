//! The durable commit: drain, release `hwm` (once), write, one fsync, read back, advance the watermark. A failed commit
//! leaves nothing behind.

use std::{
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use smallvec::SmallVec;
use tracing::Span;

use super::{
    Inner,
    buffer::{Drained, Gate},
    claim::Claim,
    commit_observer::CommitObserver,
    group_commit::{Leading, Next, Outcome, QueuedCommit, Turn, callers},
    group_delay::{GroupDelay, TOO_LONG},
    observe::record_batch_size,
    writer::{Failure, Writer},
};
use crate::{
    error::{Error, Result},
    format::{Batch, Offset},
    plugin::{CommitWait, EndedCycle, NextCommit, WakeReason},
    runtime::promise,
    segment::DecodedFrame,
    sync::{MutexGuard, atomic::Ordering, thread},
    trace::step,
};

/// Frames up to this many uncompressed bytes enter the cache as they are written.
const CACHED_ON_WRITE: usize = 1 << 20;
/// A batch of at least this many records is stamped in the caller's thread, whose core has them in its cache. The worker
/// would miss its cache for each record. It stamps them again only if the time differs or the commit has other records.
const STAMPED_EARLY: usize = 256;

/// The result of a successful cycle.
struct Committed {
    /// One for each member.
    outcomes: Outcomes,
    /// True if the high watermark moved.
    advanced: bool,
}

type Outcomes = SmallVec<[Outcome; 1]>;

/// A finished cycle whose members have not received their outcome yet.
struct Cycle {
    outcomes: SmallVec<[(QueuedCommit, Outcome); 1]>,
    /// True if the high watermark moved.
    advanced: bool,
    span: Span,
}

/// The end of the wait for more batches.
#[derive(Clone, Copy)]
struct Start {
    at: Duration,
    /// How long the sync policy has made the commit wait.
    waited: Duration,
}

impl Default for Cycle {
    fn default() -> Self {
        Self { outcomes: SmallVec::new(), advanced: false, span: Span::none() }
    }
}

impl Cycle {
    /// Sends every member its outcome.
    fn answer(self) {
        for (member, outcome) in self.outcomes {
            member.finish(outcome);
        }
    }
}

impl Inner {
    /// Commits in the caller's thread.
    pub(super) fn commit(
        self: &Arc<Self>,
        batch: Batch,
        observer: Option<Arc<dyn CommitObserver>>,
    ) -> Result<Range<Offset>> {
        self.check_commit(&batch)?;
        let (slot, turn) = self.group_commit.enter_blocking(batch, observer);
        match turn {
            Turn::Done(outcome) => outcome,
            Turn::Lead => {
                let lead = Leading { group_commit: &self.group_commit, ask_worker: || self.lead_on_worker() };
                let start = self.wait_for_others(&mut GroupDelay::default());
                let cycle = self.run_cycle(self.group_commit.take(), start);
                self.link_waiting(&cycle.span, start.at);
                let advanced = cycle.advanced;
                cycle.answer();
                drop(lead);
                if advanced {
                    self.announce(WakeReason::Committed);
                }
                slot.outcome()
            }
        }
    }

    /// Commits on a worker of the pool. If the future is dropped before its cycle has started, the batch is left out.
    pub(super) fn commit_async(
        self: &Arc<Self>,
        mut batch: Batch,
        observer: Option<Arc<dyn CommitObserver>>,
        claim: Option<Arc<Claim>>,
    ) -> impl Future<Output = Result<Range<Offset>>> + Send + use<> {
        if batch.len() >= STAMPED_EARLY {
            batch.stamp(self.runtime.clock().unix_ms());
        }
        let entered = self.check_commit(&batch).map(|()| {
            let (deliver, outcome) = promise();
            if self.group_commit.enter(batch, observer, deliver) == Next::Worker {
                self.lead_on_worker();
            }
            outcome
        });
        async move {
            let _claim = claim;
            entered?.await.unwrap_or(Err(Error::Closed))
        }
    }

    fn check_commit(&self, batch: &Batch) -> Result<()> {
        batch.check_size()?;
        self.buffer.lock().check_open()
    }

    /// Makes a worker lead until the queue is empty, unless a thread has taken the lead before it begins.
    fn lead_on_worker(self: &Arc<Self>) {
        let log = Arc::clone(self);
        self.runtime.spawn(&self.group, move || {
            if !log.group_commit.begin() {
                return;
            }
            let mut group_delay = GroupDelay::default();
            loop {
                let start = log.wait_for_others(&mut group_delay);
                let members = log.group_commit.take();
                group_delay.record(callers(&members), members.len());
                let cycle =
                    catch_unwind(AssertUnwindSafe(|| log.run_cycle(members, start))).unwrap_or_default();
                let drained = log.group_commit.is_drained();
                if cycle.advanced {
                    // A panic, for example in a subscriber's waker, must not leave the lead taken.
                    let _span = cycle.span.enter();
                    _ = catch_unwind(AssertUnwindSafe(|| log.announce(WakeReason::Committed)));
                }
                log.link_waiting(&cycle.span, start.at);
                // Announce first: consumers that wait for the records start before the producers that sent them.
                cycle.answer();
                if drained {
                    return;
                }
            }
        });
    }

    /// Waits for more batches as long as the sync policy says.
    fn wait_for_others(&self, group_delay: &mut GroupDelay) -> Start {
        let clock = self.runtime.clock();
        let now = clock.monotonic();
        let regroup = self.regroup.lock().wait(now);
        let commit = NextCommit {
            regroup,
            is_bundled: group_delay.is_bundled,
            fsyncs: self.runtime.fsyncs(),
            ..NextCommit::new(now, group_delay.callers)
        };
        match CommitWait::ask(&*self.options.sync, &commit) {
            CommitWait { time: Duration::ZERO, .. } => return Start { at: now, waited: Duration::ZERO },
            CommitWait { time, enough: Some(enough) } if time <= TOO_LONG && regroup.is_none() => group_delay
                .wait_for_more(
                    |waited| self.group_commit.waiting() >= enough || waited >= time,
                    || clock.monotonic().saturating_sub(now),
                    thread::yield_now,
                ),
            CommitWait { time, enough } => self.group_commit.gather(time, enough),
        }
        let at = clock.monotonic();
        Start { at, waited: at.saturating_sub(now) }
    }

    /// Runs one cycle. If it fails, all its members share the error. The caller announces a moved high watermark
    /// after it has given up the lead, because a subscriber may commit in turn.
    fn run_cycle(&self, mut members: Vec<QueuedCommit>, Start { at: began, waited }: Start) -> Cycle {
        if members.is_empty() {
            return Cycle::default();
        }
        let span = self.commit_span(&members, waited).entered();
        let mut batches: SmallVec<[Batch; 1]> =
            members.iter_mut().map(|member| std::mem::take(&mut member.batch)).collect();
        let bytes = batches.iter().map(Batch::size).sum();
        *self.cycle_since.lock() = Some(began);
        let cycle = catch_unwind(AssertUnwindSafe(|| self.cycle(&mut batches, &members)));
        *self.cycle_since.lock() = None;
        let (at, queued) = (self.runtime.clock().monotonic(), self.group_commit.waiting());
        let took = at.saturating_sub(began);
        self.regroup.lock().record(EndedCycle { at, took, bytes, members: callers(&members), queued });
        let outcome =
            cycle.unwrap_or_else(|_| Err(self.poison(Error::Internal { what: "a commit panicked" })));
        match outcome {
            Ok(Committed { outcomes, advanced }) => {
                for (member, outcome) in members.iter().zip(&outcomes) {
                    match (&member.observer, outcome) {
                        (Some(observer), Ok(offsets)) => observer.committed(offsets.clone()),
                        (Some(observer), Err(_)) => observer.failed(),
                        (None, _) => {}
                    }
                }
                Cycle { outcomes: members.into_iter().zip(outcomes).collect(), advanced, span: span.exit() }
            }
            Err(error) => {
                members.iter().flat_map(|member| &member.observer).for_each(|observer| observer.failed());
                let outcomes = members.into_iter().map(|member| (member, Err(error.clone()))).collect();
                Cycle { outcomes, advanced: false, span: span.exit() }
            }
        }
    }

    /// Writes and commits everything appended so far, followed by the batches of `members`.
    fn cycle(&self, batches: &mut [Batch], members: &[QueuedCommit]) -> Result<Committed> {
        let wait = || step("log.wait").in_scope(|| self.writer.lock());
        let mut writer = self.writer.try_lock().unwrap_or_else(wait);
        let (drained, outcomes) = {
            let mut buffer = self.buffer.lock();
            buffer.check_open()?;
            let outcomes = place(buffer.next(), batches, members);
            (buffer.drain(batches)?, outcomes)
        };
        // After a conflict, the caller must be able to read up to the offset that it was told.
        let must_reveal = || drained.base > self.high_watermark() && outcomes.iter().any(Result::is_err);
        if drained.batch.is_empty() && !writer.has_pending() && !must_reveal() {
            // Nothing was appended: records hidden since the last close stay hidden.
            return Ok(Committed { outcomes, advanced: false });
        }
        for (member, outcome) in members.iter().zip(&outcomes) {
            if let (Some(observer), Ok(offsets)) = (&member.observer, outcome) {
                observer.begins(offsets.start);
            }
        }
        let end = drained.base.saturating_add(drained.batch.len() as u64);
        record_batch_size(drained.batch.len());
        let outcome = match self.make_durable(&mut writer, drained) {
            Ok(()) => {
                self.advance(&mut writer, end);
                Ok(Committed { outcomes, advanced: true })
            }
            Err(failure) => Err(self.abandon(&mut writer, failure)),
        };
        self.settle_debts();
        outcome
    }

    fn make_durable(&self, writer: &mut Writer, drained: Drained) -> Result<(), Failure> {
        let _turn = self.runtime.read_throttle().commit();
        let codecs = self.codecs();
        let context = self.write_context(&codecs);
        if !drained.batch.is_empty() {
            self.ensure_segment(writer, drained.base).map_err(Failure::Clean)?;
            let (base, records) = (drained.base, drained.batch.len() as u64);
            let batch = writer.encode(drained, context).map_err(|(error, _)| Failure::Clean(error))?;
            writer.count_unsynced(records);
            self.cache_written(base, batch);
        }
        // Release the watermark before the write. After a crash between the two, a stale watermark would hide the new
        // records until the next commit exposed them. A replica also relies on this order: it waits only for the write.
        writer.watermark.release(context.disk).map_err(Failure::Clean)?;
        self.write(writer, context)?;
        self.sync(writer).map_err(Failure::Poison)?;
        step("verify").in_scope(|| writer.verify(context.disk)).map_err(Failure::Clean)?;
        tracing::trace!("verify");
        Ok(())
    }

    /// Moves the watermark over everything just made durable. A roll that is due now may fail: it is retried before the
    /// next write.
    fn advance(&self, writer: &mut Writer, end: Offset) {
        writer.commit();
        self.high_watermark.fetch_max(end.get(), Ordering::AcqRel);
        if writer.is_full(self.segment_bytes())
            && let Err(error) = self.roll(writer, end)
        {
            tracing::warn!(log = %self.options.identity, %error, "the segment is full and could not be rolled yet");
            self.runtime.metrics().error("storage", "roll");
        }
    }

    /// Removes everything that a failed commit left, and returns the error for its callers.
    fn abandon(&self, writer: &mut MutexGuard<'_, Writer>, failure: Failure) -> Error {
        let high_watermark = self.high_watermark();
        self.runtime.cache().cut_from(self.cache_id.get(), high_watermark);
        let error = match failure {
            Failure::Clean(error) => error,
            Failure::Poison(error) => {
                writer.drop_refused();
                return self.poison(error);
            }
        };
        let disk = &**self.runtime.disk();
        match writer.discard(disk, high_watermark, self.next_at_open.max(high_watermark)) {
            Ok(next) => {
                self.buffer.lock().discard(next, high_watermark);
                tracing::warn!(log = %self.options.identity, %error, %next, "a commit failed and left nothing behind");
                self.runtime.metrics().error("storage", "commit");
                error
            }
            Err(discard) => {
                tracing::error!(log = %self.options.identity, commit = %error, %discard, "a failed commit could not be cut off");
                writer.drop_unsynced();
                self.poison(discard)
            }
        }
    }

    /// Marks the log as poisoned: it accepts no records until it is reopened.
    pub(super) fn poison(&self, source: Error) -> Error {
        tracing::error!(log = %self.options.identity, error = %source, "the log is poisoned until it is reopened");
        self.runtime.metrics().error("storage", "fsync_poisoned");
        let error = Error::Poisoned { source: Arc::new(source) };
        let mut buffer = self.buffer.lock();
        let high_watermark = self.high_watermark();
        buffer.discard(high_watermark, high_watermark);
        if !matches!(buffer.gate(), Gate::Closed) {
            buffer.set_gate(Gate::Poisoned(error.clone()));
        }
        error
    }

    /// Caches the records just encoded if a reader at the tail is likely to want them.
    fn cache_written(&self, base: Offset, batch: Batch) {
        if batch.size() > CACHED_ON_WRITE || self.writes_to_cache.load(Ordering::Relaxed) == 0 {
            return;
        }
        // Only the writer counts down.
        self.writes_to_cache.fetch_sub(1, Ordering::Relaxed);
        let (count, raw) = batch.into_parts();
        if let Ok(frame) = DecodedFrame::new(base, count, raw.into()) {
            self.runtime.cache().insert(self.cache_id.get(), Arc::new(frame));
        }
    }
}

/// Returns the offsets of batches that follow each other from `next` on. Empties a batch that expects another offset.
fn place(mut next: Offset, batches: &mut [Batch], members: &[QueuedCommit]) -> Outcomes {
    let place = |(batch, member): (&mut Batch, &QueuedCommit)| {
        if let Some(expected) = member.expected.filter(|expected| *expected != next) {
            *batch = Batch::new();
            return Err(Error::Conflict { expected, next });
        }
        let start = next;
        next = start.saturating_add(batch.len() as u64);
        Ok(start..next)
    };
    batches.iter_mut().zip(members).map(place).collect()
}
