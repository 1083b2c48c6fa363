//! `Commit`: what a caller asks to store, and its way into a queue.

use std::{fmt, ops::Range, sync::Arc};

use smallvec::SmallVec;

use super::{
    Inner, Log,
    claim::Claim,
    group_commit::{QueuedCommit, Stored, Waiter},
    journal::{Shared, Ticket, other_journal},
};
use crate::{
    error::{Error, Result},
    format::{Batch, Offset},
    plugin::Codec,
};

/// A batch of at least this many records is stamped in the caller's thread, whose core has them in its cache. The worker
/// would miss its cache for each record. It stamps them again only if the time differs or the commit has other records.
const STAMPED_EARLY: usize = 256;

type MakeNote = Box<dyn FnOnce(&[Range<Offset>]) -> Batch + Send>;

/// A commit in the queue of a log or of a journal.
pub(super) type Queued = QueuedCommit<Commit>;

/// Batches that are stored all or none. Several need a journal that their logs share.
#[derive(Default)]
pub struct Commit {
    pub(super) parts: SmallVec<Part, 1>,
    /// Makes the batch of the last part.
    pub(super) note: Option<MakeNote>,
    claims: SmallVec<Arc<Claim>, 1>,
    guard: Option<Box<dyn Send>>,
    pub(super) uses_reserve: bool,
}

/// The records of a commit for one log.
pub(super) struct Part {
    pub(super) log: Arc<Inner>,
    pub(super) batch: Batch,
    pub(super) expected: Option<Offset>,
    /// The batch as the journal gets it, if the log encrypts.
    pub(super) encrypted: Option<Box<[u8]>>,
    /// The codec that has made `encrypted`.
    pub(super) codec: Option<Arc<dyn Codec>>,
    pub(super) ticket: Option<Ticket>,
}

impl fmt::Debug for Commit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.parts.iter().map(|part| &part.log.options.identity)).finish()
    }
}

impl Commit {
    pub(super) fn of(log: &Log, batch: Batch, expected: Option<Offset>) -> Self {
        let mut commit = Self::default();
        commit.add(log, batch, expected);
        commit
    }

    /// Adds a part. With `expected`, the whole commit fails with `Conflict` unless the batch gets that offset.
    pub fn add(&mut self, log: &Log, batch: Batch, expected: Option<Offset>) {
        self.claims.extend(log.1.clone());
        self.parts.push(Part {
            log: Arc::clone(&log.0),
            batch,
            expected,
            encrypted: None,
            codec: None,
            ticket: None,
        });
    }

    /// Adds a last part, whose batch is made during the cycle from the offsets of the parts before it. `make` must be
    /// quick, and the log must not encrypt.
    pub fn add_note(&mut self, log: &Log, make: impl FnOnce(&[Range<Offset>]) -> Batch + Send + 'static) {
        self.add(log, Batch::new(), None);
        self.note = Some(Box::new(make));
    }

    /// Keeps `guard` until the commit has its outcome. Dropping its future then no longer withdraws it.
    pub fn run_to_the_end(&mut self, guard: impl Send + 'static) {
        self.guard = Some(Box::new(guard));
    }

    /// Lets a small commit to logs with a journal pass a full disk and a full journal. See
    /// [`with_reserve`](crate::internal::with_reserve).
    pub fn use_reserve(&mut self) {
        self.uses_reserve = true;
    }

    /// Commits in this thread, which may lead a cycle for others.
    ///
    /// # Errors
    /// As [`Journal::commit_at`](super::Journal::commit_at).
    pub fn run(mut self) -> Result<Stored> {
        let _claims = std::mem::take(&mut self.claims);
        let (waiter, slot) = Waiter::thread();
        match self.submit(waiter)? {
            Some(leader) => slot.outcome(|| leader.lead_one_cycle()),
            None => Ok(Stored::default()),
        }
    }

    /// Like [`run`](Self::run), on the runtime's workers. The call itself queues the commit. Dropping the future before
    /// its cycle has started withdraws it.
    pub fn start(mut self) -> impl Future<Output = Result<Stored>> + Send + use<> {
        let claims = std::mem::take(&mut self.claims);
        for part in self.parts.iter_mut().filter(|part| part.batch.len() >= STAMPED_EARLY) {
            part.batch.stamp(part.log.runtime.clock().unix_ms());
        }
        let (waiter, outcome) = Waiter::future();
        let is_queued = self.submit(waiter).map(|leader| leader.is_some());
        async move {
            let _claims = claims;
            if is_queued? { outcome.await.unwrap_or(Err(Error::Closed)) } else { Ok(Stored::default()) }
        }
    }

    /// Returns the log whose cycle gets the commit; `None` if it has no parts.
    fn submit(self, waiter: Waiter) -> Result<Option<Arc<Inner>>> {
        let Some(log) = self.parts.first().map(|first| &first.log) else { return Ok(None) };
        self.check()?;
        match &log.member {
            Some(member) => Arc::clone(&member.journal).enter(self, waiter).map(Some),
            None if self.parts.len() == 1 && self.note.is_none() => {
                let log = Arc::clone(log);
                log.enqueue(self.queued(waiter));
                Ok(Some(log))
            }
            None => Err(other_journal(log)),
        }
    }

    /// Fails unless each log takes its batch now.
    pub(super) fn check(&self) -> Result<()> {
        self.parts.iter().try_for_each(|part| {
            part.batch.check_size()?;
            match part.log.check_takes_commits() {
                // The tail takes it, although its flush has no room.
                Err(Error::DiskFull { .. }) if self.uses_reserve => Ok(()),
                outcome => outcome,
            }
        })
    }

    /// Returns the journal whose cycle runs the commit.
    pub(super) fn journal(&self) -> Option<&Arc<Shared>> {
        let first = self.parts.first().filter(|first| matches!(first.ticket, Some(Ticket::Queued(_))))?;
        first.log.member.as_ref().map(|member| &member.journal)
    }

    pub(super) fn queued(self, waiter: Waiter) -> Queued {
        let bytes = self.parts.iter().map(|part| part.batch.size()).sum();
        let may_withdraw = self.guard.is_none();
        let mut queued = Queued::new(self, bytes, waiter);
        queued.may_withdraw = may_withdraw;
        queued
    }
}

impl Log {
    /// Like [`commit`](Self::commit), but only if the batch gets the offset `expected`. Of callers that expect the same
    /// offset, at most one succeeds.
    ///
    /// # Errors
    /// `Conflict`, with the offset that the batch would have got. Nothing of it was written, and no other commit fails
    /// because of it. Otherwise as `commit`.
    pub fn commit_at(&self, expected: Offset, batch: Batch) -> Result<Range<Offset>> {
        Commit::of(self, batch, Some(expected)).run().map(only)
    }

    /// Like [`commit_at`](Self::commit_at), on the runtime's workers.
    pub fn commit_at_async(
        &self,
        expected: Offset,
        batch: Batch,
    ) -> impl Future<Output = Result<Range<Offset>>> + Send + use<> {
        let commit = Commit::of(self, batch, Some(expected)).start();
        async { commit.await.map(only) }
    }
}

/// Returns the offsets of a commit that has one part.
pub(super) fn only(mut stored: Stored) -> Range<Offset> {
    stored.offsets.pop().unwrap_or_default()
}
