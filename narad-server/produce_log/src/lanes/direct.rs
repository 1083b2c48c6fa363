//! Commits that a producer makes itself, in the turn of a lane that has no earlier message. They skip the produce log:
//! one fsync makes their messages durable, acknowledged and visible, and each byte is written once.
//!
//! If the commit of a lone message or a large request fails, the produce log takes the messages, and the lane deals
//! with the partition. A failed append returns its error.
//!
//! In a compacted topic, only an append skips the produce log: see `repeats.rs`.

use std::{
    ops::Range,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use narad_core::{
    Error,
    format::{Batch, Offset},
    internal::{
        CommitObserver,
        trace::{Scope, step},
    },
    log::Log,
};
use parking_lot::Mutex;
use tokio::{
    sync::{OwnedRwLockReadGuard, Semaphore},
    time::{Instant, timeout},
};
use tracing::Instrument;

use super::Lanes;
use crate::{
    ProduceLogError, Staged, ThreadLender,
    checkpoint_task::CheckpointTask,
    log::{commit_notes::NotedCommit, destination::Route, heal::refuse},
    pace::{self, BULK_TIMEOUT, Lone, Rest, WaitBudget, Way},
    partitions::{Lookup, on_log},
    spans::{self, Operation},
};

/// One bulk commit may run for every four commits of the drivers, in addition to them. Together, they leave half of a
/// topic's share of the workers free.
const BULK_SHARE: usize = 4;

type Commit = Pin<Box<dyn Future<Output = Result<Offset, Error>> + Send>>;

/// Commits the requests that skip the produce log.
#[derive(Debug)]
pub(crate) struct Direct {
    lanes: Arc<Lanes>,
    checkpoints: Arc<CheckpointTask>,
    rest: Mutex<Rest>,
    /// True if the next lone commit may run in the serving thread.
    may_borrow: AtomicBool,
    copy_waits: Mutex<WaitBudget>,
    bulk_slots: Arc<Semaphore>,
    /// Each bulk commit that is over its time holds a clone.
    late: Arc<()>,
    /// Each running append holds a clone.
    appends: Arc<()>,
}

/// The result of a lone message's commit.
pub(crate) enum Tried {
    /// The message is durable and visible.
    Done,
    /// The message was not taken, and nothing of it was kept.
    No,
    /// The commit still runs. So that the producer need not wait, the produce log takes the message as well.
    Slow(SlowCommit),
}

/// The running commit of a lone message. It keeps the turn of its lane.
pub(crate) struct SlowCommit {
    pub(crate) commit: Commit,
    pub(crate) noted: Option<Arc<NotedCommit>>,
    route: Route,
    turn: OwnedRwLockReadGuard<()>,
}

impl Direct {
    pub(crate) fn new(lanes: Arc<Lanes>, checkpoints: Arc<CheckpointTask>) -> Self {
        let bulk_slots = Arc::new(Semaphore::new((lanes.options.parallel_commits / BULK_SHARE).max(1)));
        Self {
            lanes,
            checkpoints,
            rest: Mutex::default(),
            may_borrow: AtomicBool::new(true),
            copy_waits: Mutex::default(),
            bulk_slots,
            late: Arc::default(),
            appends: Arc::default(),
        }
    }

    /// Returns the way of a request. `is_lone` is true for a single message while no other request runs.
    pub(crate) fn way(&self, messages: &[Staged], is_lone: bool) -> Way {
        let lone = is_lone.then(|| Lone {
            backlog: self.lanes.backlog(),
            is_resting: self.rest.lock().is_active(Instant::now()),
        });
        let bytes = messages.iter().map(|one| one.payload.len() + one.headers.size()).sum();
        pace::way(bytes, has_one_partition(messages), lone)
    }

    /// Waits briefly for the copy of the last message, unless the budget for that is used up.
    pub(crate) async fn let_copy_finish(&self) {
        let began = Instant::now();
        let Some(longest) = self.copy_waits.lock().begin(began) else { return };
        let _wait = self.lanes.waits.wait(None, None);
        _ = timeout(longest, self.lanes.emptied()).await;
        self.copy_waits.lock().end(began.elapsed());
    }

    /// Commits one small message. Call it only on an idle broker: several producers should share the produce log's
    /// fsync.
    pub(crate) async fn commit_lone(&self, message: &Staged) -> Tried {
        let (route, options) = (Route::of(message), &self.lanes.options);
        let Some((log, turn)) = self.turn_to_skip(&route) else { return Tried::No };
        if log.committing_for().is_some() {
            return Tried::No;
        }
        let noted = self.lanes.commit_notes.as_ref().map(|notes| notes.of(&route, []));
        let (began, mut commit) = (Instant::now(), self.begin_lone(log, message, noted.clone()));
        let outcome = timeout(options.direct_patience, &mut commit).await;
        self.may_borrow.store(pace::may_borrow_thread(began.elapsed()), Ordering::Relaxed);
        match outcome {
            Ok(Ok(_)) => {
                self.rest.lock().note_commit_in_time();
                Tried::Done
            }
            Ok(Err(_)) => Tried::No,
            Err(_) => {
                self.rest.lock().begin(options.direct_rest, Instant::now());
                Tried::Slow(SlowCommit { commit, noted, route, turn })
            }
        }
    }

    /// Begins the commit of a lone message, if possible in this thread.
    fn begin_lone(&self, log: Log, message: &Staged, noted: Option<Arc<NotedCommit>>) -> Commit {
        let (messages, bytes) = (std::slice::from_ref(message), message.size());
        let observer = noted.map(|noted| noted as Arc<dyn CommitObserver>);
        let lender =
            self.lanes.partitions.thread_lender().filter(|_| self.may_borrow.load(Ordering::Relaxed));
        let Some(loan) = lender.and_then(ThreadLender::lend) else {
            return commit_with(messages, bytes, |batch| log.commit_observed_async(batch, observer));
        };
        let readers_first = self.lanes.partitions.is_read(&message.topic, message.id);
        commit_with(messages, bytes, |batch| {
            let scope = Scope::current();
            let committed =
                loan.run(readers_first, move || scope.call(|| log.commit_observed(batch, observer)));
            // If the commit did not finish, this error makes the produce log take the message.
            async { committed.await.unwrap_or(Err(Error::Closed)) }
        })
    }

    /// Notes that a slow commit's message is also in the produce log, at `offset`. It waits in its lane, and leaves it
    /// if the commit succeeds.
    pub(crate) fn attach(&self, slow: SlowCommit, offset: Offset) {
        let (lanes, SlowCommit { commit, route, turn, .. }) = (Arc::clone(&self.lanes), slow);
        let see_through = async move {
            if commit.await.is_ok() {
                lanes.until(|state| (state.entered > offset).then_some(())).await;
                let done = lanes.remove(&mut lanes.state.lock(), &route, |one| one == offset);
                lanes.finish(done as u64);
            }
            drop(turn);
        };
        self.lanes.spawn(&mut self.lanes.state.lock(), see_through);
    }

    /// Commits a large request of about `bytes` bytes. Returns true if its messages are durable and visible; otherwise, none was kept. A slow
    /// partition delays only the requests in flight: until they end, all others use the produce log.
    pub(crate) async fn commit_bulk(&self, messages: &[Staged], bytes: usize) -> bool {
        let none_is_late = || Arc::strong_count(&self.late) == 1;
        let route = messages.first().map(Route::of).filter(|_| none_is_late());
        let Some((log, turn)) = route.and_then(|route| self.turn_to_skip(&route)) else { return false };
        let Ok(Ok(slot)) = timeout(BULK_TIMEOUT, Arc::clone(&self.bulk_slots).acquire_owned()).await else {
            return false;
        };
        if !none_is_late() || log.committing_for().is_some_and(|time| time > BULK_TIMEOUT) {
            return false;
        }
        let (mut commit, late) = (commit(&log, messages, bytes, None), Arc::downgrade(&self.late));
        // Runs to the end even if the producer disconnects: the commit keeps its slot while it occupies a worker.
        let see_through = async move {
            let _held = (slot, turn);
            if let Ok(outcome) = timeout(pace::bulk_time(bytes), &mut commit).await {
                return outcome;
            }
            let _late = late.upgrade();
            commit.await
        };
        matches!(tokio::spawn(see_through.in_current_span()).await, Ok(Ok(_)))
    }

    /// See [`append_at`](crate::append_at).
    pub(crate) async fn append(
        &self,
        messages: &[Staged],
        expected: Option<Offset>,
    ) -> Result<Offset, ProduceLogError> {
        let route = messages.first().filter(|_| has_one_partition(messages)).map(Route::of);
        let route = route.ok_or_else(|| invalid("messages", "they must be for one partition"))?;
        let bytes = messages.iter().map(Staged::size).sum();
        let _running = Arc::clone(&self.appends);
        if let Some((log, _turn)) = self.free_turn(&route) {
            self.prevent_repeats(&route).await?;
            let outcome = match (messages, expected) {
                ([lone], None) if self.is_lone_append(&log, messages) => self.append_lone(log, lone).await,
                _ => commit(&log, messages, bytes, expected).await,
            };
            match outcome {
                // The log was closed for being idle, or the serving thread was needed after all.
                Err(Error::Closed) => {}
                outcome => return outcome.map_err(refuse),
            }
        }
        Box::pin(self.wait_and_append(route, messages, bytes, expected)).await
    }

    /// Returns true if no other append, produce or commit to `log` runs, and the messages are small.
    fn is_lone_append(&self, log: &Log, messages: &[Staged]) -> bool {
        Arc::strong_count(&self.appends) == 2
            && self.way(messages, self.lanes.has_no_pending()).tries_lone
            && log.committing_for().is_none()
    }

    async fn append_lone(&self, log: Log, message: &Staged) -> Result<Offset, Error> {
        let began = Instant::now();
        let outcome = self.begin_lone(log, message, None).await;
        self.may_borrow.store(pace::may_borrow_thread(began.elapsed()), Ordering::Relaxed);
        outcome
    }

    /// Appends once the lane has committed its earlier messages, and the log is open.
    async fn wait_and_append(
        &self,
        route: Route,
        messages: &[Staged],
        bytes: usize,
        expected: Option<Offset>,
    ) -> Result<Offset, ProduceLogError> {
        let (lanes, end) = (&self.lanes, self.lanes.state.lock().logged);
        let wait = lanes.waits.wait(Some(route.id), Some(route.partition));
        let turn = lanes.until(|state| {
            if state.has_passed(&route, end) {
                return Some(Ok(state.with_lane(&route, |lane| Arc::clone(&lane.turn))));
            }
            state.with_lane(&route, |lane| lane.wake.notify_waiters());
            let failure = state.failing.of(&route).filter(|failure| failure.probe_at > Instant::now());
            failure.map(|failure| Err(failure.error.clone()))
        });
        let turn = timeout(lanes.options.produce_wait, async { Ok(turn.await?.read_owned().await) }).await;
        drop(wait);
        let _turn = turn.map_err(|_| ProduceLogError::Full)?.map_err(ProduceLogError::Failed)?;
        self.prevent_repeats(&route).await?;
        let Route { topic, id, partition } = &route;
        let commit = |log| commit(&log, messages, bytes, expected);
        match on_log(&*lanes.partitions, topic, *id, *partition, commit).await {
            Lookup::Here(first) => Ok(first),
            Lookup::Gone => Err(invalid("topic", "it was deleted")),
            Lookup::Unavailable(Error::Closed) => Err(ProduceLogError::Failed(Error::Closed)),
            Lookup::Unavailable(error) => Err(refuse(error)),
        }
    }

    /// In a compacted topic, waits until no start can repeat a message that the partition has. The caller has its turn.
    async fn prevent_repeats(&self, route: &Route) -> Result<(), ProduceLogError> {
        let lanes = &self.lanes;
        if !lanes.partitions.is_compacted(&route.topic, route.id) {
            return Ok(());
        }
        let released = lanes.parked.has_releases().then_some(Offset::ZERO);
        let Some(end) = lanes.checkpoint_needed_by(route).or(released) else { return Ok(()) };
        let _step = step("checkpoint.wait");
        let passed = Box::pin(timeout(lanes.options.produce_wait, self.checkpoints.sync_past(end))).await;
        passed.map_err(|_| ProduceLogError::Full)?.map_err(refuse)
    }

    /// Like [`free_turn`](Self::free_turn), for a request that can use the produce log instead.
    fn turn_to_skip(&self, route: &Route) -> Option<(Log, OwnedRwLockReadGuard<()>)> {
        self.free_turn(route).filter(|_| !self.lanes.partitions.is_compacted(&route.topic, route.id))
    }

    /// Returns a partition's log and its turn, if the log is open, its lane is empty, and no partition fails.
    fn free_turn(&self, route: &Route) -> Option<(Log, OwnedRwLockReadGuard<()>)> {
        let turn = {
            let state = &mut *self.lanes.state.lock();
            if !state.has_passed(route, state.logged) || state.failing.list().next().is_some() {
                return None;
            }
            state.with_lane(route, |lane| Arc::clone(&lane.turn).try_read_owned().ok())?
        };
        Some((self.lanes.partitions.open_log(&route.topic, route.id, route.partition)?, turn))
    }
}

fn invalid(name: &'static str, reason: &str) -> ProduceLogError {
    refuse(Error::InvalidArgument { name, reason: reason.to_owned() })
}

fn has_one_partition(messages: &[Staged]) -> bool {
    messages.split_first().is_some_and(|(first, others)| others.iter().all(|one| one.goes_with(first)))
}

/// Commits messages of at most `bytes` bytes to their common partition, all or none, in this order.
fn commit(log: &Log, messages: &[Staged], bytes: usize, expected: Option<Offset>) -> Commit {
    match expected {
        Some(expected) => commit_with(messages, bytes, |batch| log.commit_at_async(expected, batch)),
        None => commit_with(messages, bytes, |batch| log.commit_async(batch)),
    }
}

/// Like [`commit`], but `begin` gives the batch to the log.
fn commit_with<C>(messages: &[Staged], bytes: usize, begin: impl FnOnce(Batch) -> C) -> Commit
where
    C: Future<Output = Result<Range<Offset>, Error>> + Send + 'static,
{
    let span = spans::messaging(Operation::Commit, messages.first().map_or("", |message| &*message.topic));
    spans::messages(&span, messages.iter().map(|one| (one.partition.0, one.payload.len())));
    let mut batch = Batch::with_room(messages.len(), bytes);
    messages.iter().for_each(|message| batch.push_parts(message.parts()));
    let committed = span.in_scope(|| begin(batch));
    let of_commit = span.clone();
    let first = async move {
        let first = committed.await.map(|all| all.start);
        first
            .inspect(|&at| spans::offset(&of_commit, at))
            .inspect_err(|error| spans::commit_failed(&of_commit, error))
    };
    Box::pin(first.instrument(span))
}
