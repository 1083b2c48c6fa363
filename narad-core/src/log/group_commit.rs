//! Group commit: combines commits that arrive together. One caller leads, takes the batches queued by then, and all of
//! them share the outcome. Batches that arrive meanwhile, or no longer fit in [`CYCLE_BYTES`], form the next cycle.
//!
//! Knows nothing of disks: the caller passes in the work of a cycle.

use std::{ops::Range, sync::Arc, time::Duration};

use tracing::Span;

use super::commit_observer::CommitObserver;
use crate::{
    error::{Error, Result},
    format::{Batch, Offset},
    runtime::Deliver,
    sync::{Condvar, Mutex},
};

/// Batches are combined up to this size. They become one frame, which is read whole and should fit in the cache.
const CYCLE_BYTES: usize = 8 << 20;

/// The outcome of a committed batch.
pub(super) type Outcome = Result<Range<Offset>>;

/// The queue of waiting batches, and the leader state.
#[derive(Debug, Default)]
pub(super) struct GroupCommit {
    queue: Mutex<Queue>,
    /// Wakes a leader that waits for more batches.
    gathered: Condvar,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: Vec<QueuedCommit>,
    /// How many callers wait for these batches.
    callers: usize,
    lead: Lead,
    /// The number of callers that ends the leader's wait, while it waits for some.
    enough: Option<usize>,
    /// True if the last cycle had no room for all batches. The rest does not wait for others again.
    has_rest: bool,
}

/// The leader state for the next cycle.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Lead {
    /// No leader is needed: the queue is empty.
    #[default]
    Free,
    /// A worker was asked to lead but has not started. A thread that arrives meanwhile leads instead, because it may be
    /// running on the worker that was asked.
    Asked,
    /// A thread or a worker leads.
    Taken,
}

/// A batch in a cycle, and the caller that waits for its outcome.
#[derive(Debug)]
pub(super) struct QueuedCommit {
    pub(super) batch: Batch,
    /// The caller's span, unless the observer has the spans.
    span: Span,
    /// Receives the batch's offsets.
    pub(super) observer: Option<Arc<dyn CommitObserver>>,
    /// See [`CommitObserver::expects`].
    pub(super) expected: Option<Offset>,
    callers: usize,
    waiter: Waiter,
}

/// Returns how many callers wait for `members`.
pub(super) fn callers(members: &[QueuedCommit]) -> usize {
    members.iter().map(|member| member.callers).sum()
}

#[derive(Debug)]
enum Waiter {
    /// A blocked thread, which can be asked to lead.
    Thread(BlockedCaller),
    /// A future, whose cycle a worker leads.
    Future(Deliver<Outcome>),
}

/// A blocked caller that has not received its outcome. It receives one even if the leader panics.
#[derive(Debug)]
struct BlockedCaller(Option<Arc<CallerSlot>>);

impl BlockedCaller {
    fn finish(mut self, outcome: Outcome) {
        if let Some(slot) = self.0.take() {
            slot.call(Call::Done(outcome));
        }
    }
}

impl Drop for BlockedCaller {
    fn drop(&mut self) {
        if let Some(slot) = self.0.take() {
            slot.call(Call::Done(Err(Error::Internal { what: "the leader of a commit panicked" })));
        }
    }
}

/// The slot on which a blocked caller waits for its outcome, or for a request to lead.
#[derive(Debug, Default)]
pub(super) struct CallerSlot {
    call: Mutex<Option<Call>>,
    called: Condvar,
}

#[derive(Debug)]
enum Call {
    Lead,
    Done(Outcome),
}

/// A guard that a blocked caller holds while it leads one cycle. Dropping it gives up the lead, even in a panic.
pub(super) struct Leading<'a, F: FnMut()> {
    pub(super) group_commit: &'a GroupCommit,
    /// Makes a worker lead.
    pub(super) ask_worker: F,
}

impl<F: FnMut()> Drop for Leading<'_, F> {
    fn drop(&mut self) {
        if self.group_commit.hand_over() == Next::Worker {
            (self.ask_worker)();
        }
    }
}

/// The result of handing over the lead.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// No further leader is needed: the queue is empty, or a blocked caller was asked.
    Settled,
    /// A worker: the queue holds only futures.
    Worker,
}

/// What a blocked caller does next.
pub(super) enum Turn {
    /// It leads a cycle that contains its own batch.
    Lead,
    /// Another leader has finished its batch.
    Done(Outcome),
}

impl QueuedCommit {
    fn new(batch: Batch, observer: Option<Arc<dyn CommitObserver>>, waiter: Waiter) -> Self {
        let callers = observer.as_ref().map_or(1, |observer| observer.callers());
        let expected = observer.as_ref().and_then(|observer| observer.expects());
        let has_spans = observer.as_ref().is_some_and(|observer| observer.spans().is_some());
        let span = if has_spans { Span::none() } else { Span::current() };
        Self { batch, span, observer, expected, callers, waiter }
    }

    /// Returns the spans of the callers that wait for the batch.
    pub(super) fn spans(&self) -> impl Iterator<Item = &Span> + Clone {
        let observed = self.observer.as_ref().and_then(|observer| observer.spans()).unwrap_or_default();
        observed.iter().chain(Some(&self.span).filter(|span| !span.is_disabled()))
    }

    /// Sends the outcome to the waiting caller.
    pub(super) fn finish(self, outcome: Outcome) {
        match self.waiter {
            Waiter::Thread(caller) => caller.finish(outcome),
            Waiter::Future(deliver) => deliver.deliver(outcome),
        }
    }

    fn is_abandoned(&self) -> bool {
        matches!(&self.waiter, Waiter::Future(deliver) if deliver.is_abandoned())
    }
}

impl Queue {
    /// Before the queue grows, takes out the batches whose caller has gone. They would pile up while a commit hangs.
    fn make_room(&mut self) -> Vec<QueuedCommit> {
        if self.waiting.len() < self.waiting.capacity() {
            return Vec::new();
        }
        let abandoned = self.waiting.extract_if(.., |member| member.is_abandoned()).collect();
        self.callers = callers(&self.waiting);
        // This keeps the searches rare.
        self.waiting.reserve(self.waiting.len());
        abandoned
    }

    /// Returns how many batches the next cycle takes. It includes that of the first thread, which may be the leader.
    fn cycle_len(&self) -> usize {
        let mut bytes = 0;
        let fitting = self.waiting.iter().take_while(|member| {
            bytes += member.batch.size();
            bytes <= CYCLE_BYTES
        });
        let first_thread = self.waiting.iter().position(|member| matches!(member.waiter, Waiter::Thread(_)));
        fitting.count().max(first_thread.unwrap_or(0) + 1).min(self.waiting.len())
    }
}

impl CallerSlot {
    fn call(&self, call: Call) {
        *self.call.lock() = Some(call);
        self.called.notify_one();
    }

    fn wait(&self) -> Call {
        let mut slot = self.call.lock();
        loop {
            match slot.take() {
                Some(call) => return call,
                None => self.called.wait(&mut slot),
            }
        }
    }

    /// Returns the outcome of a cycle that this caller led itself.
    pub(super) fn outcome(&self) -> Outcome {
        match self.call.lock().take() {
            Some(Call::Done(outcome)) => outcome,
            // A leader finishes every member of its cycle, itself included.
            Some(Call::Lead) | None => Err(Error::Closed),
        }
    }
}

impl GroupCommit {
    /// Queues a thread's batch, and blocks until the batch is done or the thread must lead.
    pub(super) fn enter_blocking(
        &self,
        batch: Batch,
        observer: Option<Arc<dyn CommitObserver>>,
    ) -> (Arc<CallerSlot>, Turn) {
        let slot = Arc::new(CallerSlot::default());
        {
            let mut queue = self.queue.lock();
            let waiter = Waiter::Thread(BlockedCaller(Some(Arc::clone(&slot))));
            self.push(&mut queue, QueuedCommit::new(batch, observer, waiter));
            if queue.lead != Lead::Taken {
                queue.lead = Lead::Taken;
                return (slot, Turn::Lead);
            }
        }
        match slot.wait() {
            Call::Lead => (slot, Turn::Lead),
            Call::Done(outcome) => (slot, Turn::Done(outcome)),
        }
    }

    /// Queues a future's batch. Returns true if a worker must lead.
    pub(super) fn enter(
        &self,
        batch: Batch,
        observer: Option<Arc<dyn CommitObserver>>,
        deliver: Deliver<Outcome>,
    ) -> Next {
        let mut queue = self.queue.lock();
        let abandoned = queue.make_room();
        self.push(&mut queue, QueuedCommit::new(batch, observer, Waiter::Future(deliver)));
        let next = if queue.lead == Lead::Free {
            queue.lead = Lead::Asked;
            Next::Worker
        } else {
            Next::Settled
        };
        // The drop of an observer may call the log.
        drop(queue);
        drop(abandoned);
        next
    }

    fn push(&self, queue: &mut Queue, member: QueuedCommit) {
        queue.callers += member.callers;
        queue.waiting.push(member);
        if queue.enough.take_if(|enough| queue.callers >= *enough).is_some() {
            self.gathered.notify_one();
        }
    }

    /// Blocks for `time`, or until `enough` callers are queued. Only the leader calls it.
    pub(super) fn gather(&self, time: Duration, enough: Option<usize>) {
        let mut queue = self.queue.lock();
        if !queue.has_rest && enough.is_none_or(|enough| queue.callers < enough) {
            queue.enough = enough;
            self.gathered.wait_for(&mut queue, time);
            queue.enough = None;
        }
    }

    /// Called by a worker that was asked to lead. Returns true if it is still needed.
    pub(super) fn begin(&self) -> bool {
        let mut queue = self.queue.lock();
        let needed = queue.lead == Lead::Asked;
        if needed {
            queue.lead = Lead::Taken;
        }
        needed
    }

    /// Takes the batches of a cycle, except those whose caller has gone. Only the leader calls it.
    pub(super) fn take(&self) -> Vec<QueuedCommit> {
        let mut members = {
            let queue = &mut *self.queue.lock();
            let rest = queue.waiting.split_off(queue.cycle_len());
            queue.has_rest = !rest.is_empty();
            queue.callers = callers(&rest);
            std::mem::replace(&mut queue.waiting, rest)
        };
        members.retain(|member| !member.is_abandoned());
        members
    }

    /// How many callers are queued.
    pub(super) fn waiting(&self) -> usize {
        self.queue.lock().callers
    }

    /// Links the spans of the queued callers to the span of the commit that they have waited for.
    pub(super) fn link_waiting(&self, commit: &Span) {
        // Linking takes time, and no producer can enter while the queue is locked.
        let spans: Vec<Span> =
            self.queue.lock().waiting.iter().flat_map(QueuedCommit::spans).cloned().collect();
        for span in spans {
            span.follows_from(commit);
        }
    }

    /// Passes the lead to the first thread in the queue. If there is none, a worker must lead; if the queue is empty,
    /// the lead becomes free.
    fn hand_over(&self) -> Next {
        let mut queue = self.queue.lock();
        let thread = queue.waiting.iter().find_map(|member| match &member.waiter {
            Waiter::Thread(caller) => caller.0.as_ref(),
            Waiter::Future(_) => None,
        });
        if let Some(slot) = thread {
            slot.call(Call::Lead);
            return Next::Settled;
        }
        let (lead, next) =
            if queue.waiting.is_empty() { (Lead::Free, Next::Settled) } else { (Lead::Asked, Next::Worker) };
        queue.lead = lead;
        next
    }

    /// Gives up the lead if the queue is empty and returns true. Otherwise the worker keeps leading.
    pub(super) fn is_drained(&self) -> bool {
        let mut queue = self.queue.lock();
        let drained = queue.waiting.is_empty();
        if drained {
            queue.lead = Lead::Free;
        }
        drained
    }
}

#[cfg(all(test, not(feature = "shuttle")))]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::runtime::promise;

    fn mib(count: usize) -> Batch {
        Batch::of(b"", &vec![0; count << 20])
    }

    /// Returns a queue with futures of these sizes in MiB, and what keeps them from being abandoned.
    fn queued(sizes: &[usize]) -> (GroupCommit, impl Sized + use<>) {
        let commits = GroupCommit::default();
        let enter = |&size| {
            let (deliver, outcome) = promise();
            commits.enter(mib(size), None, deliver);
            outcome
        };
        let outcomes: Vec<_> = sizes.iter().map(enter).collect();
        (commits, outcomes)
    }

    fn take(commits: &GroupCommit) -> Vec<usize> {
        commits.take().iter().map(|member| member.batch.size() >> 20).collect()
    }

    #[test]
    fn cm_04_large_batches_are_spread_over_cycles_in_their_order() {
        let (commits, _outcomes) = queued(&[3, 4, 2, 9, 0, 1]);
        for cycle in [&[3, 4][..], &[2], &[9], &[0, 1], &[]] {
            assert_eq!(take(&commits), cycle);
            let queue = commits.queue.lock();
            assert_eq!(queue.has_rest, !queue.waiting.is_empty());
        }
    }

    #[test]
    fn cm_04_a_thread_that_leads_is_in_its_own_cycle() {
        let (commits, _outcomes) = queued(&[5, 6]);
        assert!(matches!(commits.enter_blocking(mib(1), None), (_, Turn::Lead)));
        assert_eq!(take(&commits), [5, 6, 1]);
    }

    #[test]
    fn cm_04_the_rest_of_a_full_cycle_does_not_wait_again() {
        let ((commits, _outcomes), (send, taken)) = (queued(&[5, 6]), mpsc::channel());
        assert_eq!(take(&commits), [5]);
        std::thread::spawn(move || {
            commits.gather(Duration::from_secs(3600), None);
            send.send(take(&commits))
        });
        assert_eq!(taken.recv_timeout(Duration::from_secs(30)).unwrap(), [6]);
    }
}
