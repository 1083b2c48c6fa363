//! The lanes of all partitions, and what they share: the memory, the backlog and the checkpoint.

use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering},
};

use foldhash::HashMap;
use narad_core::{format::Offset, identity::Incarnation, log::Log, runtime::Runtime};
use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    sync::{
        Notify, RwLock, Semaphore,
        futures::{Notified, OwnedNotified},
    },
    task::JoinSet,
};

use super::{
    FailingPartition, Waiting, entry::Requests, failing::Failing, lane::Lane, repeats::Repeats, slots::Slots,
    waits::Waits,
};
use crate::{
    ProduceLogOptions,
    log::{
        commit_notes::CommitNotes,
        destination::Route,
        parked::{Found, Parked},
        retention::DoneSegments,
    },
    pace::{Arrivals, Held},
    partitions::Partitions,
};

/// Below this number, unused lanes stay until the next checkpoint. Otherwise each lone message would create its lane.
const FEW_LANES: usize = 16;

/// The lanes of one produce log.
pub(crate) struct Lanes {
    pub(super) runtime: Runtime,
    pub(super) produce_log: Log,
    pub(super) partitions: Arc<dyn Partitions>,
    pub(super) options: Arc<ProduceLogOptions>,
    pub(super) commit_notes: Option<Arc<CommitNotes>>,
    pub(crate) parked: Parked,
    /// Held while `parked` is written.
    pub(super) parking: tokio::sync::Mutex<()>,
    /// Shared while messages are read, and exclusive while they get a new copy. The old one may be deleted next.
    pub(super) moving: RwLock<()>,
    pub(super) slots: Slots,
    pub(super) waits: Waits,
    /// One permit for each byte that may wait for an fsync.
    pub(crate) pending: Arc<Semaphore>,
    pub(super) state: Mutex<State>,
    /// The number of messages that the produce log has and their partitions have not.
    backlog: AtomicU64,
    /// How many requests the recent commits of the produce log had; see [`crowd_after`](crate::pace::crowd_after).
    pub(super) crowd: AtomicUsize,
    changed: Notify,
    pub(super) tokio: Handle,
}

/// What the lock of the lanes protects.
#[derive(Default)]
pub(super) struct State {
    pub(super) lanes: HashMap<Route, Lane>,
    /// The end of the produce log.
    pub(super) logged: Offset,
    /// Every message below this offset has entered its lane. While it is below `logged`, `catch_up.rs` runs.
    pub(super) entered: Offset,
    /// The messages from `entered` to `logged`.
    pub(super) unentered: Waiting,
    /// No message below this offset gets leisure.
    pub(super) hurried_to: Offset,
    /// True while `catch_up.rs` cannot read the produce log.
    pub(super) is_unreadable: bool,
    /// What all lanes hold in memory.
    pub(super) held: Held,
    pub(super) failing: Failing,
    pub(super) arrivals: Arrivals,
    pub(super) repeats: Repeats,
    /// The bundles of the produce log's running commit that have entered, each with its first offset.
    pub(super) answers: Vec<(Requests, Offset)>,
    /// `None` once the lanes have stopped.
    tasks: Option<JoinSet<()>>,
}

impl std::fmt::Debug for Lanes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Lanes").field("backlog", &self.backlog).finish_non_exhaustive()
    }
}

impl State {
    /// Runs `change` on a lane, which is created if needed, and counts the memory that it takes or frees.
    pub(super) fn with_lane<T>(&mut self, route: &Route, change: impl FnOnce(&mut Lane) -> T) -> T {
        let lane = match self.lanes.get_mut(route) {
            Some(lane) => lane,
            None => {
                if self.lanes.len() >= self.lanes.capacity().max(FEW_LANES) {
                    self.lanes.retain(|_, lane| !lane.is_unused());
                    self.lanes.reserve(self.lanes.len());
                }
                self.lanes.entry(route.clone()).or_default()
            }
        };
        let (before, outcome, after) = (lane.held(), change(lane), lane.held());
        self.held.records = self.held.records + after.records - before.records;
        self.held.bytes = self.held.bytes + after.bytes - before.bytes;
        outcome
    }

    /// See [`Lanes::checkpoint`].
    pub(super) fn checkpoint(&self) -> Offset {
        self.lanes.values().filter_map(Lane::oldest_unparked).min().unwrap_or(self.entered)
    }

    /// Returns true if the partition has all its messages that lie below `end` in the produce log.
    pub(super) fn has_passed(&self, route: &Route, end: Offset) -> bool {
        self.entered >= end && !self.lanes.get(route).is_some_and(|lane| lane.has_below(end))
    }
}

impl Lanes {
    /// Creates the lanes, which begin with the records from `checkpoint` on. Must be called within a tokio runtime.
    pub(crate) fn new(
        runtime: Runtime,
        produce_log: Log,
        partitions: Arc<dyn Partitions>,
        options: Arc<ProduceLogOptions>,
        commit_notes: Option<Arc<CommitNotes>>,
        parked: Parked,
        checkpoint: Offset,
    ) -> Arc<Self> {
        let state = State {
            logged: checkpoint,
            entered: checkpoint,
            repeats: Repeats::after(produce_log.high_watermark()),
            tasks: Some(JoinSet::new()),
            ..State::default()
        };
        Arc::new(Self {
            slots: Slots::new(options.parallel_commits),
            waits: Waits::default(),
            pending: Arc::new(Semaphore::new(options.pending_bytes as usize)),
            runtime,
            produce_log,
            partitions,
            options,
            commit_notes,
            parked,
            parking: tokio::sync::Mutex::default(),
            moving: RwLock::default(),
            state: Mutex::new(state),
            backlog: AtomicU64::new(0),
            crowd: AtomicUsize::new(0),
            changed: Notify::new(),
            tokio: Handle::current(),
        })
    }

    /// Begins to dispatch the messages of an earlier process: the parked ones, then those from the checkpoint on.
    pub(crate) fn start(self: &Arc<Self>, found: Found, retention: Arc<DoneSegments>) {
        self.enter_parked(found);
        let state = &mut *self.state.lock();
        self.catch_up_to(state, self.produce_log.high_watermark());
        self.spawn(state, Arc::clone(self).watch_for_stuck(retention));
    }

    /// Returns true if an earlier process has committed this message to its partition.
    pub(super) fn was_committed(&self, offset: Offset) -> bool {
        self.commit_notes.as_ref().is_some_and(|notes| notes.is_committed(offset))
    }

    /// Returns the number of messages that the produce log has and their partitions have not.
    pub(crate) fn backlog(&self) -> u64 {
        self.backlog.load(Ordering::Acquire)
    }

    /// Returns true if no message waits for an fsync of the produce log.
    pub(super) fn has_no_pending(&self) -> bool {
        self.pending.available_permits() >= self.options.pending_bytes as usize
    }

    /// Returns the first message of the produce log that is neither in its partition nor parked. Also forgets the unused
    /// lanes and the topics that have paused.
    pub(crate) fn checkpoint(&self) -> Offset {
        self.slots.forget_idle_topics();
        let mut state = self.state.lock();
        state.arrivals.forget_paused();
        state.lanes.retain(|_, lane| !lane.is_unused());
        state.checkpoint()
    }

    /// Returns true if no message of the topic waits.
    pub(crate) fn is_clear_of(&self, id: Incarnation) -> bool {
        let state = self.state.lock();
        state.entered >= state.logged
            && state.lanes.iter().all(|(route, lane)| route.id != id || lane.oldest().is_none())
    }

    /// Waits for the messages of one topic, or of all, that the produce log has now. Once they are in their lanes, it
    /// neither hurries other topics nor wakes for their commits.
    pub(crate) async fn clear_of(&self, id: Option<Incarnation>, skips_stuck: bool) {
        let _wait = self.waits.wait(id, None);
        let end = self.state.lock().logged;
        for route in self.until(|state| (state.entered >= end).then(|| state.hurry_topic(id, end))).await {
            while let Some(progress) = self.progress_below(&route, end) {
                if skips_stuck && self.is_stuck(&route) {
                    break;
                }
                progress.await;
            }
        }
    }

    /// Returns true if the last commit of a lane has failed, or the running one hangs.
    fn is_stuck(&self, route: &Route) -> bool {
        let state = self.state.lock();
        state.failing.of(route).is_some()
            || state.lanes.get(route).and_then(Lane::committing_for) > Some(self.options.park_after)
    }

    /// Returns a future for the next progress of a lane, if it still has a message below `end`.
    fn progress_below(&self, route: &Route, end: Offset) -> Option<OwnedNotified> {
        let state = self.state.lock();
        let lane = state.lanes.get(route).filter(|lane| lane.has_below(end))?;
        Some(Arc::clone(&lane.progress).notified_owned())
    }

    /// Waits for all messages that the produce log has now.
    pub(crate) async fn clear(&self) {
        let end = self.state.lock().logged;
        let all_passed = |state: &State| state.lanes.keys().all(|route| state.has_passed(route, end));
        self.until(|state| (state.entered >= end && all_passed(state)).then_some(())).await;
    }

    /// Returns the partitions that failed at their last commit, if that was tried recently.
    pub(crate) fn failing(&self) -> Vec<FailingPartition> {
        self.state.lock().failing.list().collect()
    }

    /// Returns a future that ends when messages next leave a lane, a commit fails, or the lanes stop.
    pub(crate) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Wakes all who wait for a change.
    pub(crate) fn announce(&self) {
        self.changed.notify_waiters();
    }

    /// Waits until no message is left. Hurries none.
    pub(crate) async fn emptied(&self) {
        let mut changed = self.changed();
        while self.backlog() > 0 {
            changed.await;
            changed = self.changed();
        }
    }

    /// Waits until the only messages left are those that fail.
    pub(crate) async fn drained(&self) {
        self.until(|state| {
            let rests = |(route, lane): (&Route, &Lane)| {
                lane.oldest().is_none()
                    || (lane.committing_for().is_none() && state.failing.of(route).is_some())
            };
            ((state.entered == state.logged || state.is_unreadable) && state.lanes.iter().all(rests))
                .then_some(())
        })
        .await;
    }

    /// Stops all tasks. The messages stay in the produce log.
    pub(crate) fn stop(&self) {
        let tasks = self.state.lock().tasks.take();
        drop(tasks);
        self.announce();
    }

    pub(crate) fn has_stopped(&self) -> bool {
        self.state.lock().tasks.is_none()
    }

    /// Waits until `look` finds something. Hurries the lanes meanwhile.
    pub(super) async fn until<T>(&self, look: impl Fn(&mut State) -> Option<T>) -> T {
        loop {
            let changed = self.changed();
            {
                let state = &mut *self.state.lock();
                match look(state) {
                    Some(found) => return found,
                    None => state.hurry(),
                }
            }
            changed.await;
        }
    }

    /// Notes that the produce log now ends at `end`.
    pub(super) fn log_up_to(&self, state: &mut State, end: Offset) {
        self.add_to_backlog(end.since(state.logged));
        state.logged = end;
    }

    pub(super) fn add_to_backlog(&self, messages: u64) {
        self.backlog.fetch_add(messages, Ordering::AcqRel);
    }

    /// Takes the messages that `is_done` out of a lane, and returns their number.
    pub(super) fn remove(&self, state: &mut State, route: &Route, is_done: impl Fn(Offset) -> bool) -> usize {
        let done = state.with_lane(route, |lane| lane.remove(is_done));
        self.parked.release(&done);
        done.len()
    }

    /// Notes that so many messages have reached their partition, or were dropped for good.
    pub(super) fn finish(&self, messages: u64) {
        self.backlog.fetch_sub(messages, Ordering::AcqRel);
        self.announce();
    }

    /// Runs a task until the lanes stop. Works on any thread.
    pub(super) fn spawn(&self, state: &mut State, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(tasks) = &mut state.tasks {
            while tasks.try_join_next().is_some() {}
            tasks.spawn_on(task, &self.tokio);
        }
    }
}
