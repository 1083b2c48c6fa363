//! The task that moves records from the produce log to their partitions.
//!
//! One loop makes all decisions and waits only for events; reads and commits run as separate jobs. Each partition has
//! at most one running commit, so it keeps the order of the produce log.
//!
//! If a partition fails, only its own messages wait. After a while, those without a chosen partition go to the topic's
//! next working one. A message is in one lane and in at most one commit at any time. So none is committed twice, unless
//! a failed commit turns out to be on disk after a crash.

use std::{collections::VecDeque, pin::Pin, sync::Arc};

use foldhash::HashMap;
use narad_core::{
    Error,
    format::{Offset, Record},
    log::ReadBatch,
};
use tokio::{
    sync::watch,
    task::{Id, JoinError, JoinSet},
    time::{Instant, sleep_until},
};

use crate::{
    backlog::Backlog,
    job::{self, Context, End, Report},
    lanes::direct::Direct,
    lanes::failing::{Failing, later, siblings},
    lanes::lane::{Lane, Pending},
    log::destination::{self, Route, Routes},
    progress::Progress,
    reads::Reads,
};

/// Limits of one read of the produce log.
const READ_RECORDS: usize = 4096;
const READ_BYTES: usize = 1 << 20;
/// One partition may use only an eighth of the memory limits, so that a slow partition leaves room for others.
const LANE_SHARE: usize = 8;
/// If successive reads of the produce log bring this many records, a small batch lingers even while no commit runs.
const BUSY_RECORDS: usize = 8;

/// The result of one of the dispatcher's jobs.
enum Done {
    Read(Result<ReadBatch, Error>),
    Commit(Report),
    /// The result of a direct commit that was handed over.
    Handed(Result<(), Error>),
}

/// A running commit of a lane's records to the partition `target`.
struct Running {
    lane: Arc<Route>,
    target: Arc<Route>,
    since: Instant,
}

/// A message whose direct commit was handed over.
struct Handed {
    task: Id,
    route: Arc<Route>,
    pending: Pending,
    since: Instant,
}

/// What to do next for a lane.
enum Plan {
    /// Commit to its own partition.
    Own,
    /// Commit to a substitute partition.
    Elsewhere(Arc<Route>),
    /// Wait until this time, or until another commit has ended if there is none.
    Wait(Option<Instant>),
}

/// The dispatcher's state. Create it with [`new`](Self::new), then call [`run`](Self::run).
pub(crate) struct Dispatcher {
    context: Context,
    backlog: Arc<Backlog>,
    direct: Arc<Direct>,
    /// The handed-over message, while its commit runs.
    handed: Option<Handed>,
    /// Publishes the checkpoint.
    advanced: watch::Sender<Offset>,
    progress: Progress,
    routes: Routes,
    lanes: HashMap<Arc<Route>, Lane>,
    /// The lanes with waiting records and no running commit, each once, in the order of their turns.
    turns: VecDeque<Arc<Route>>,
    jobs: JoinSet<Done>,
    commits: HashMap<Id, Running>,
    failing: Failing,
    reads: Reads,
    /// Records and bytes in memory over all lanes.
    held: (usize, usize),
}

impl Dispatcher {
    /// Creates a dispatcher that starts at `checkpoint`.
    pub(crate) fn new(
        context: Context,
        backlog: Arc<Backlog>,
        direct: Arc<Direct>,
        advanced: watch::Sender<Offset>,
    ) -> Self {
        let progress = Progress::new(*advanced.borrow());
        Self {
            context,
            backlog,
            direct,
            handed: None,
            advanced,
            progress,
            routes: Routes::default(),
            lanes: HashMap::default(),
            turns: VecDeque::new(),
            jobs: JoinSet::new(),
            commits: HashMap::default(),
            failing: Failing::default(),
            reads: Reads::default(),
            held: (0, 0),
        }
    }

    /// Runs until `drain` is true and every message is dispatched that the partitions accept.
    pub(crate) async fn run(mut self, mut drain: watch::Receiver<bool>) {
        let mut announcement: Option<Pin<Box<dyn Future<Output = ()> + Send>>> = None;
        loop {
            // Subscribe before checking the watermark, so that no commit is missed between checking and waiting.
            let announced =
                announcement.get_or_insert_with(|| Box::pin(self.context.produce_log.subscribe().changed()));
            let now = Instant::now();
            let read_at = {
                self.read_ahead(now);
                self.reads.rests_until().filter(|&at| at > now)
            };
            let start_at = self.start_commits(now);
            self.publish();
            // Mark the current value as seen, so that only a later change wakes the loop.
            let draining = *drain.borrow_and_update();
            if draining && self.is_drained() {
                return;
            }
            let wake_at = [read_at, start_at].into_iter().flatten().min();
            tokio::select! {
                Some(done) = self.jobs.join_next_with_id(), if !self.jobs.is_empty() => self.finish(done),
                () = announced => announcement = None,
                () = self.direct.changed() => {}
                () = sleep_until(wake_at.unwrap_or(now)), if wake_at.is_some() => {}
                changed = drain.changed(), if !draining => {
                    if changed.is_err() {
                        return;
                    }
                }
            }
            if self.context.produce_log.is_closed() {
                return;
            }
        }
    }

    /// Starts a read of the produce log if there are new records and room for them.
    fn read_ahead(&mut self, now: Instant) {
        let (records, bytes) = self.held;
        let full =
            records >= self.context.options.memory_records || bytes >= self.context.options.memory_bytes;
        let from = self.progress.read_to();
        let settled = self.direct.is_settled();
        if full || !settled || !self.reads.may_begin(now) || from >= self.context.produce_log.high_watermark()
        {
            return;
        }
        self.reads.begin();
        let read = self.context.produce_log.read_batch_async(from, READ_RECORDS, READ_BYTES);
        self.jobs.spawn(async move { Done::Read(read.await) });
    }

    /// Starts commits while there are free slots and ready lanes. Returns when to check the lanes that linger or wait.
    fn start_commits(&mut self, now: Instant) -> Option<Instant> {
        let mut look_at: Option<Instant> = None;
        for _ in 0..self.turns.len() {
            if self.commits.len() >= self.context.options.parallel_commits {
                return look_at;
            }
            let Some(route) = self.turns.pop_front() else { break };
            let Some(lane) = self.lanes.get(&route) else { continue };
            match self.plan(&route, lane, now) {
                Plan::Own => self.start(route, None, now),
                Plan::Elsewhere(target) => self.start(route, Some(target), now),
                Plan::Wait(at) => {
                    look_at = [look_at, at.filter(|&at| at > now)].into_iter().flatten().min();
                    self.turns.push_back(route);
                }
            }
        }
        look_at
    }

    fn plan(&self, route: &Route, lane: &Lane, now: Instant) -> Plan {
        if let Some(at) = lane.read_at().filter(|&at| at > now) {
            return Plan::Wait(Some(at));
        }
        if self.handed_to(route).is_some() {
            // No message may overtake the one that was handed over.
            return Plan::Wait(None);
        }
        let (Some(probe_at), Some(reroute_at)) =
            (self.failing.probe_at(route), self.failing.reroute_at(route, &self.context.options))
        else {
            if self.running_to(route).is_some() {
                return Plan::Wait(None);
            }
            let at = lane.not_before(
                self.reads.come_in_numbers(BUSY_RECORDS, !self.commits.is_empty()),
                &self.context.options,
                now,
            );
            return at.map_or(Plan::Own, |at| Plan::Wait(Some(at)));
        };
        if probe_at <= now && self.running_to(route).is_none() {
            return Plan::Own;
        }
        if !lane.may_go_elsewhere() {
            return Plan::Wait(Some(probe_at));
        }
        if reroute_at > now {
            return Plan::Wait(Some(probe_at.min(reroute_at)));
        }
        match self.stand_in(route, now) {
            Some(target) if self.running_to(&target).is_none() && self.handed_to(&target).is_none() => {
                Plan::Elsewhere(Arc::new(target))
            }
            _ => Plan::Wait(Some(probe_at)),
        }
    }

    fn handed_to(&self, target: &Route) -> Option<&Handed> {
        self.handed.as_ref().filter(|handed| *handed.route == *target)
    }

    fn running_to(&self, target: &Route) -> Option<&Running> {
        self.commits.values().find(|running| *running.target == *target)
    }

    /// Returns a partition to use instead of `home`: one that works, or else a failing one that is due for a retry.
    fn stand_in(&self, home: &Route, now: Instant) -> Option<Route> {
        let count = self.context.partitions.count(&home.topic, home.id);
        let hangs = |target: &Route| {
            let running = self.running_to(target).map(|running| running.since);
            let since = running.or_else(|| self.handed_to(target).map(|handed| handed.since));
            // The log may be busy with a commit that the dispatcher did not start, such as a bulk commit.
            let log = self.context.partitions.open_log(&target.topic, target.id, target.partition);
            since.is_some_and(|since| later(since, self.context.options.reroute_after) <= now)
                || log
                    .and_then(|log| log.committing_for())
                    .is_some_and(|time| time >= self.context.options.reroute_after)
        };
        siblings(home, count).find(|target| !self.failing.contains(target) && !hangs(target)).or_else(|| {
            siblings(home, count).find(|target| {
                let due = self.failing.probe_at(target).is_some_and(|at| at <= now);
                due && !self.lanes.contains_key(target) && self.running_to(target).is_none()
            })
        })
    }

    /// Starts a commit of a lane's records, to its own partition or to a substitute.
    fn start(&mut self, route: Arc<Route>, elsewhere: Option<Arc<Route>>, now: Instant) {
        let Some(lane) = self.lanes.get_mut(&route) else { return };
        let before = lane.held();
        let (work, target) = match elsewhere {
            Some(target) => (lane.start_elsewhere(&self.context.options, now), target),
            None => (lane.start(&self.context.options, now), Arc::clone(&route)),
        };
        let after = lane.held();
        self.release(before, after);
        if target != route && self.failing.rerouted(&route) {
            tracing::warn!(
                topic = &*route.topic, partition = %route.partition, to = %target.partition,
                "messages go to another partition until theirs takes messages again"
            );
        }
        let (context, of) = (self.context.clone(), Arc::clone(&target));
        let task = self.jobs.spawn(async move { Done::Commit(job::run(context, &of, work).await) });
        self.commits.insert(task.id(), Running { lane: route, target, since: now });
    }

    fn finish(&mut self, done: Result<(Id, Done), JoinError>) {
        let now = Instant::now();
        match done {
            Ok((_, Done::Read(read))) => {
                self.reads.end();
                // The offset of a message that is being handed over is not known yet, so read these records again.
                if self.direct.is_settled() {
                    self.absorb(read, now);
                    self.direct.passed(self.progress.read_to());
                }
            }
            Ok((_, Done::Handed(outcome))) => self.settle_handed(outcome, now),
            Ok((id, Done::Commit(report))) => self.settle(id, Some(report), now),
            // A plugin or `Partitions` panicked. Only that partition waits.
            Err(panic) if self.commits.contains_key(&panic.id()) => {
                tracing::error!(%panic, "a commit to a partition panicked");
                self.settle(panic.id(), None, now);
            }
            Err(panic) if self.handed.as_ref().is_some_and(|handed| handed.task == panic.id()) => {
                tracing::error!(%panic, "a commit to a partition panicked");
                self.settle_handed(Err(Error::Closed), now);
            }
            Err(panic) => {
                tracing::error!(%panic, "a read of the produce log panicked");
                self.reads.end();
                self.reads.rest(now.checked_add(self.context.options.retry));
            }
        }
    }

    /// Processes the result of a read of the produce log.
    fn absorb(&mut self, read: Result<ReadBatch, Error>, now: Instant) {
        let from = self.progress.read_to();
        match read {
            Ok(batch) if batch.next > from => {
                self.reads.worked(batch.records.len(), now, self.context.options.linger);
                for record in batch.records {
                    self.lose_up_to(record.offset);
                    self.accept(record, now);
                }
                self.lose_up_to(batch.next);
            }
            Err(Error::Expired { oldest, .. }) => self.lose_up_to(oldest),
            Ok(_) | Err(Error::NotYet { .. }) => self.reads.rest(now.checked_add(self.context.options.retry)),
            Err(error) => {
                if self.reads.failed() {
                    tracing::error!(%error, %from, "the produce log cannot be read; trying again");
                }
                self.reads.rest(now.checked_add(self.context.options.retry));
            }
        }
    }

    /// Puts a record into its partition's lane.
    fn accept(&mut self, record: Record, now: Instant) {
        let address = destination::decode(&record.key);
        let route = address.as_ref().and_then(|address| self.routes.of(address));
        let Some((address, route)) = address.zip(route) else {
            return self.lose_up_to(record.offset.saturating_add(1));
        };
        self.progress.read();
        if self
            .context
            .commit_notes
            .as_ref()
            .is_some_and(|commit_notes| commit_notes.is_committed(record.offset))
        {
            return self.progress.finish(record.offset);
        }
        let pending = Pending::new(address, record);
        match self.direct.take(pending.offset) {
            Some(commit) => {
                let task = self.jobs.spawn(async move { Done::Handed(commit.await) });
                self.handed = Some(Handed { task: task.id(), route, pending, since: now });
            }
            None => self.queue(route, pending, now),
        }
    }

    /// Processes the result of a handed-over commit. If it failed, the message waits for its turn.
    fn settle_handed(&mut self, outcome: Result<(), Error>, now: Instant) {
        let Some(Handed { route, pending, .. }) = self.handed.take() else { return };
        if outcome.is_ok() {
            return self.progress.finish(pending.offset);
        }
        // Later messages have waited for this one, so it goes first.
        self.fill(route, |lane| lane.put_back(&pending, now));
    }

    /// Appends a record to its partition's lane.
    fn queue(&mut self, route: Arc<Route>, pending: Pending, now: Instant) {
        let fails = self.failing.contains(&route);
        let most = (
            self.context.options.memory_records / LANE_SHARE,
            self.context.options.memory_bytes / LANE_SHARE,
        );
        self.fill(route, |lane| {
            let (records, bytes) = lane.held();
            lane.push(pending, !fails && records < most.0 && bytes < most.1, now);
        });
    }

    /// Changes a lane's records and gives the lane a turn if it had none.
    fn fill(&mut self, route: Arc<Route>, put: impl FnOnce(&mut Lane)) {
        let lane = self.lanes.entry(Arc::clone(&route)).or_default();
        if lane.is_idle() {
            self.turns.push_back(route);
        }
        let before = lane.held();
        put(lane);
        let after = lane.held();
        self.release(before, after);
    }

    /// Skips acknowledged messages that damage has destroyed in the produce log, and logs the loss as an error.
    fn lose_up_to(&mut self, next: Offset) {
        let from = self.progress.read_to();
        if from < next {
            tracing::error!(%from, to = %next, "messages in the produce log cannot be read and are lost");
            self.progress.skip(next);
        }
    }

    /// Processes the result of a commit. Without a report, all of its records remain to be dispatched.
    fn settle(&mut self, id: Id, report: Option<Report>, now: Instant) {
        let Some(Running { lane: route, target, .. }) = self.commits.remove(&id) else { return };
        let Some(lane) = self.lanes.get_mut(&route) else { return };
        let Report { mut done, back, end } = report.unwrap_or_else(|| Report {
            done: Vec::new(),
            back: lane.in_flight(),
            end: End::Failed(Error::Closed),
        });
        let (before, gone) = (lane.held(), matches!(end, End::Gone));
        lane.set_read_at(matches!(end, End::Unread(_)).then(|| later(now, self.context.options.retry)));
        lane.set_locked(matches!(end, End::Locked(_)));
        // A decoding failure is not the fault of the substitute partition.
        let target = if matches!(end, End::Locked(_)) { Arc::clone(&route) } else { target };
        let (topic, partition) = (&*target.topic, target.partition);
        match end {
            End::Good | End::Gone => {
                if self.failing.remove(&target) {
                    if !gone {
                        tracing::info!(topic, %partition, "partition takes messages again");
                    }
                    self.backlog.set_failing(self.failing.list());
                }
            }
            End::Failed(error) | End::Locked(error) => {
                if self.failing.failed(&target, error.clone(), &self.context.options, now) {
                    tracing::error!(
                        topic, %partition, %error,
                        "partition does not take messages; they wait in the produce log"
                    );
                }
                self.backlog.set_failing(self.failing.list());
            }
            End::Unread(error) => {
                tracing::error!(topic, %partition, %error, "messages cannot be read from the produce log; trying again");
            }
        }
        lane.end(&back, self.failing.contains(&route), now);
        if gone {
            done.extend(lane.discard());
            tracing::warn!(
                topic, id = %route.id, partition = %route.partition, messages = done.len(),
                "messages of a topic that is no more were dropped"
            );
        }
        let (after, waits) = (lane.held(), lane.is_waiting());
        self.release(before, after);
        if waits {
            self.turns.push_back(route);
        } else {
            self.lanes.remove(&route);
        }
        for offset in done {
            self.progress.finish(offset);
        }
    }

    /// Updates the memory count for a lane that held `before` and now holds `after`.
    fn release(&mut self, before: (usize, usize), after: (usize, usize)) {
        self.held.0 = (self.held.0 + after.0).saturating_sub(before.0);
        self.held.1 = (self.held.1 + after.1).saturating_sub(before.1);
    }

    fn publish(&self) {
        // Update the backlog first: receivers of the checkpoint read it.
        let checkpoint = self.progress.checkpoint();
        self.backlog.set(self.progress.read_to(), self.progress.undone(), checkpoint);
        self.advanced.send_if_modified(|sent| std::mem::replace(sent, checkpoint) != checkpoint);
    }

    /// Returns true if only messages for failing partitions are left.
    fn is_drained(&self) -> bool {
        let stuck = |route: &Arc<Route>| {
            self.failing.contains(route) || self.lanes.get(route).is_none_or(|lane| lane.read_at().is_some())
        };
        self.jobs.is_empty()
            && self.direct.is_settled()
            && (self.progress.read_to() >= self.context.produce_log.high_watermark()
                || self.reads.rests_until().is_some())
            && self.turns.iter().all(stuck)
    }
}
