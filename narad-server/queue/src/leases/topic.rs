//! The queue of one consumer group of a topic: its partitions and its line of consumers, under one lock.
//!
//! Nothing here does I/O. Callers open partitions and read records before or after.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use narad_core::{format::Offset, identity::PartitionId, log::Log, store::Store};
use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

use super::{
    QueueStats, QueueTopic, Receipt, Settle,
    backlog::Delays,
    dead_letters::Dead,
    deadlines::Deadlines,
    details::PartitionDetails,
    due::Due,
    group::QueueId,
    opening::Opening,
    partition::{LeaseGone, PartitionQueue},
    runs::Attempts,
    shared::Shared,
    waiters::{Ticket, Waiters},
};

/// The queue of one group of a topic.
#[derive(Debug)]
pub(super) struct TopicQueue {
    pub(super) id: QueueId,
    state: Mutex<State>,
    /// Tells that a round of moves to the dead-letter topic has ended.
    pub(super) moved: Notify,
}

/// The state under the topic's lock.
#[derive(Debug)]
pub(super) struct State {
    pub(super) topic: QueueTopic,
    /// Gets the positions and the details after each change.
    store: Store,
    pub(super) cells: Vec<Cell>,
    /// The partitions that may have a record to give out; see [`active`](super::active).
    pub(super) active: BTreeSet<PartitionId>,
    /// Until then, long polls need not check the logs.
    pub(super) next_check: Option<Instant>,
    /// The partitions that have messages for the dead-letter topic.
    with_dead: BTreeSet<PartitionId>,
    pub(super) deadlines: Deadlines,
    pub(super) waiters: Waiters,
    /// On an ordered topic, the consumer that is currently reading records of a partition. Other consumers wait,
    /// because the keys of these records decide what can be delivered next.
    pub(super) readers: BTreeMap<PartitionId, Ticket>,
    /// The partition that is next to give out a record.
    pub(super) turn: PartitionId,
    /// How many whole batches the current turn has given out.
    pub(super) batches_in_turn: usize,
    /// True if records have come back undelivered since a consumer last found none. Failing messages then fill no batch
    /// up before their turn: they would take the room of the others again, for example by their bytes.
    pub(super) lacked_room: bool,
    /// The topic was deleted.
    pub(super) deleted: bool,
    /// When the pump will look at this queue: a lease ends, or a message is due.
    pub(super) alarm: Option<Duration>,
    /// When the pump will try again to open partitions.
    pub(super) retry_at: Duration,
    /// When the store must next hear that the topic has consumers.
    pub(super) keep_open_at: Duration,
    /// True while a task moves messages to the dead-letter topic.
    pub(super) is_moving: bool,
    /// True if the dead-letter topic did not take all messages of the last round.
    pub(super) move_fails: bool,
    pub(super) attempts: Attempts,
}

/// One partition.
#[derive(Debug, Default)]
pub(super) struct Cell {
    /// `None` until the position is read from disk. Its messages change their state only through [`State::change`].
    pub(super) queue: Option<PartitionQueue>,
    /// The log at its last use; it may be closed by now.
    pub(super) log: Option<Log>,
    /// True if the last attempt to open the partition failed. The failure is logged once.
    pub(super) failing: bool,
    /// The record at which a read for a consumer has failed, and why. `None` once that record was read.
    pub(super) failed_read: Option<(Offset, String)>,
    /// The running attempt to open it, if there is one.
    pub(super) opening: Option<Opening>,
    /// Its stored queue state. `None` until the position is read from disk.
    pub(super) details: Option<Arc<PartitionDetails>>,
    /// The delayed messages that a count has found.
    pub(super) delays: Arc<tokio::sync::Mutex<Delays>>,
    /// True if the partition is in another store. It is never opened.
    pub(super) is_elsewhere: bool,
    /// The offsets from the first unsettled one to the end of the log, when a search last found nothing. `None` while
    /// the partition is in [`State::active`], or elsewhere.
    pub(super) searched: Option<Range<Offset>>,
    /// Records that could not be read and were skipped.
    skipped: u64,
    /// Records that retention deleted before they were settled.
    lost: u64,
}

impl Cell {
    /// Returns true if the partition must be opened before it can give out records.
    pub(super) fn is_shut(&self) -> bool {
        !self.is_elsewhere && (self.queue.is_none() || self.log.as_ref().is_none_or(Log::is_closed))
    }
}

impl TopicQueue {
    pub(super) fn new(topic: &QueueTopic, store: Store) -> Self {
        let mut state = State {
            topic: topic.clone(),
            store,
            cells: Vec::new(),
            active: BTreeSet::new(),
            next_check: None,
            with_dead: BTreeSet::new(),
            deadlines: Deadlines::default(),
            waiters: Waiters::default(),
            readers: BTreeMap::new(),
            turn: PartitionId(0),
            batches_in_turn: 0,
            lacked_room: false,
            deleted: false,
            alarm: None,
            retry_at: Duration::ZERO,
            keep_open_at: Duration::ZERO,
            is_moving: false,
            move_fails: false,
            attempts: Attempts::default(),
        };
        state.apply_settings();
        Self { id: topic.id(), state: Mutex::new(state), moved: Notify::new() }
    }

    /// Runs `work` under the topic's lock. It must not do I/O.
    pub(super) fn with<T>(&self, work: impl FnOnce(&mut State) -> T) -> T {
        work(&mut self.state.lock())
    }

    /// Applies settings if they are newer than the current ones. A request that looked the topic up before a change may
    /// arrive after it.
    pub(super) fn configure(&self, topic: &QueueTopic) {
        self.with(|state| {
            if topic.version > state.topic.version {
                state.topic = QueueTopic { group: state.topic.group.clone(), ..topic.clone() };
                state.apply_settings();
                state.numbers(None).for_each(|number| state.limit_deliveries(PartitionId(number)));
            }
        });
    }

    /// Gives available records to the consumers in line. Returns true if a consumer still waits and a partition that it
    /// needs is closed.
    pub(super) fn assign(self: &Arc<Self>, shared: &Arc<Shared>) -> bool {
        let (is_short, must_move) = self.with(|state| {
            if state.waiters.is_empty() && !state.topic.has_dead_letter {
                return (false, false);
            }
            let now = shared.now();
            state.end_waits(shared, now);
            state.assign(shared, now);
            let must_move = state.must_move();
            state.arm(self.id, shared, now);
            let is_short = !state.waiters.is_empty() && !state.deleted && state.shut(None).next().is_some();
            (is_short, must_move)
        });
        if must_move {
            shared.move_dead(self);
        }
        is_short
    }

    /// Acks, extends or releases leases, and reports each outcome. Call [`assign`](Self::assign) afterwards.
    pub(super) fn settle(
        &self,
        receipts: &[Receipt],
        how: Settle,
        reason: Option<&str>,
        shared: &Shared,
        mut report: impl FnMut(Result<(), LeaseGone>),
    ) {
        let now = shared.now();
        self.with(|state| {
            state.lacked_room |= matches!(how, Settle::Undelivered);
            for run in receipts.chunk_by(|one, next| one.partition == next.partition) {
                let mut settled_in = None;
                for &Receipt { partition, offset, nonce } in run {
                    let outcome = state.change(partition, |queue| match how {
                        Settle::Ack => queue.ack(offset, nonce, now),
                        Settle::Extend => queue.renew(offset, nonce, now),
                        Settle::Release { after } => {
                            let at = Due::Steady(shared.steady_after(after));
                            queue.release(offset, nonce, now, (!after.is_zero()).then_some(at), reason)
                        }
                        Settle::Undelivered => queue.undeliver(offset, nonce, now),
                    });
                    if outcome == Some(Ok(())) {
                        settled_in = Some(partition);
                    }
                    report(outcome.unwrap_or(Err(LeaseGone)));
                }
                if let (Settle::Ack, Some(partition)) = (how, settled_in) {
                    state.record(partition);
                }
            }
        });
    }

    /// Returns what `find` finds in the partitions, in their order.
    pub(super) fn find_in_cells<T>(
        &self,
        find: impl Fn(&QueueTopic, PartitionId, &Cell) -> Option<T>,
    ) -> Vec<T> {
        let state = self.state.lock();
        (0..)
            .zip(&state.cells)
            .filter_map(|(number, cell)| find(&state.topic, PartitionId(number), cell))
            .collect()
    }

    /// Returns the state of each partition that was used.
    pub(super) fn stats(&self, now: Duration) -> Vec<QueueStats> {
        self.find_in_cells(|_, partition, cell| {
            let queue = cell.queue.as_ref()?;
            Some(QueueStats {
                partition,
                frontier: queue.frontier(),
                in_flight: queue.in_flight(now),
                acked_ahead: queue.acked_ahead(),
                waiting: queue.waiting(),
                skipped: cell.skipped,
                lost: cell.lost,
            })
        })
    }
}

impl State {
    /// Adds cells for new partitions; the number never shrinks. Activates all, because a limit may have been raised.
    fn apply_settings(&mut self) {
        let spec = &self.topic.spec;
        let new = (0..spec.partitions).skip(self.cells.len()).map(PartitionId);
        self.cells
            .extend(new.map(|partition| Cell { is_elsewhere: !spec.is_here(partition), ..Cell::default() }));
        self.numbers(None).for_each(|number| self.activate(PartitionId(number)));
    }

    /// Returns the number of the partition `only`, or those of all partitions if it is `None`.
    pub(super) fn numbers(&self, only: Option<PartitionId>) -> Range<u32> {
        only.map_or(0..self.topic.spec.partitions, |PartitionId(only)| only..only.saturating_add(1))
    }

    pub(super) fn cell(&mut self, partition: PartitionId) -> Option<&mut Cell> {
        self.cells.get_mut(partition.0 as usize)
    }

    pub(super) fn queue(&self, partition: PartitionId) -> Option<&PartitionQueue> {
        self.cells.get(partition.0 as usize)?.queue.as_ref()
    }

    /// Changes the queue of a partition, and updates what depends on it. Returns `None` if it was never opened.
    pub(super) fn change<T>(
        &mut self,
        partition: PartitionId,
        change: impl FnOnce(&mut PartitionQueue) -> T,
    ) -> Option<T> {
        let outcome = change(self.cell(partition)?.queue.as_mut()?);
        self.after_change(partition);
        Some(outcome)
    }

    fn after_change(&mut self, partition: PartitionId) {
        let Some(Cell { queue: Some(queue), searched, .. }) = self.cells.get_mut(partition.0 as usize) else {
            return;
        };
        if searched.take().is_some() {
            self.active.insert(partition);
        }
        self.deadlines.include(queue);
        if queue.has_dead() {
            self.with_dead.insert(partition);
        } else {
            self.with_dead.remove(&partition);
        }
        if queue.take_change() {
            self.record_details(partition);
        }
    }

    /// Follows retention: keeps the frontier at or above the log's oldest offset.
    pub(super) fn jump(&mut self, partition: PartitionId, oldest: Offset) {
        if self.queue(partition).is_some_and(|queue| queue.first_unsettled() < oldest)
            && let Some(lost @ 1..) = self.change(partition, |queue| queue.jump_to(oldest))
        {
            self.count_lost(partition, lost);
            self.say_lost(partition, oldest, lost);
            self.record(partition);
        }
    }

    /// Returns true if a consumer of `pinned` (any partition if `None`) can be served without opening a partition.
    pub(super) fn is_usable(&self, pinned: Option<PartitionId>) -> bool {
        let mut needed = self.numbers(pinned).filter_map(|number| self.cells.get(number as usize));
        needed.any(|cell| !cell.is_elsewhere && !cell.is_shut())
    }

    /// Logs that retention deleted unsettled records.
    pub(super) fn say_lost(&self, partition: PartitionId, oldest: Offset, lost: u64) {
        tracing::warn!(
            topic = &*self.topic.spec.name, %partition, %oldest, messages = lost,
            "retention or a trim has passed the frontier; unsettled messages are lost"
        );
    }

    /// Logs that a partition cannot be opened, once until it works again.
    pub(super) fn say_failing(&mut self, partition: PartitionId, error: &narad_core::Error) {
        let said = self.cell(partition).is_none_or(|cell| std::mem::replace(&mut cell.failing, true));
        if !said {
            let topic = &*self.topic.spec.name;
            tracing::error!(topic, %partition, %error, "partition cannot be opened; consumers go without it");
        }
    }

    /// Counts records that retention deleted.
    pub(super) fn count_lost(&mut self, partition: PartitionId, lost: u64) {
        if let Some(cell) = self.cell(partition) {
            cell.lost = cell.lost.saturating_add(lost);
        }
    }

    /// Counts and logs the records that were skipped because `range` cannot be read.
    pub(super) fn count_skipped(&mut self, partition: PartitionId, range: &Range<Offset>, skipped: u64) {
        if let Some(cell) = self.cell(partition) {
            cell.skipped = cell.skipped.saturating_add(skipped);
        }
        tracing::error!(
            topic = &*self.topic.spec.name, %partition, from = %range.start, to = %range.end, skipped,
            "messages cannot be read and are passed over"
        );
    }

    /// Gives leased records back, unless their leases have ended.
    pub(super) fn undeliver(&mut self, grants: &[Receipt], now: Duration) {
        self.lacked_room |= !grants.is_empty();
        for grant in grants {
            self.change(grant.partition, |queue| queue.undeliver(grant.offset, grant.nonce, now));
        }
    }

    /// Notes that a consumer of an ordered topic has read its records. Returns true if others may read now.
    pub(super) fn stop_reading(&mut self, ticket: Ticket) -> bool {
        self.readers.extract_if(.., |_, reader| *reader == ticket).count() > 0
    }

    /// Passes the partition's position to the store. Named groups have theirs in the details.
    pub(super) fn record(&mut self, partition: PartitionId) {
        if self.topic.group.is_default()
            && let Some(Cell { queue: Some(queue), .. }) = self.cells.get_mut(partition.0 as usize)
        {
            self.store.record_position(&self.topic.spec, partition, queue.position());
        }
    }

    /// Makes the store write the details of a partition.
    fn record_details(&mut self, partition: PartitionId) {
        let Some(details) = self.cell(partition).and_then(|cell| cell.details.clone()) else { return };
        details.change(self.topic.group.id);
        self.store.record_details(&self.topic.spec, partition, details);
    }

    /// Saves the open leases at shutdown, so that the next process knows how often their records were delivered. Also
    /// saves durations again, because the wall clock may have been set since they began.
    pub(super) fn keep_leases(&mut self) {
        for partition in self.numbers(None).map(PartitionId) {
            let has_durations =
                |queue: &PartitionQueue| queue.next_due().any(|due| matches!(due, Due::Steady(_)));
            if self.queue(partition).is_some_and(|queue| queue.has_leases() || has_durations(queue)) {
                self.record_details(partition);
            }
        }
    }

    /// Applies the topic's limit of deliveries to the messages of a partition.
    pub(super) fn limit_deliveries(&mut self, partition: PartitionId) {
        let (has_dead_letter, most) = (self.topic.has_dead_letter, self.topic.max_deliveries);
        self.change(partition, |queue| queue.set_limit(has_dead_letter, most));
    }

    /// Returns true if the caller must start to move messages to the dead-letter topic.
    fn must_move(&mut self) -> bool {
        let has_work = self.topic.has_dead_letter && !self.with_dead.is_empty() && !self.deleted;
        has_work && !std::mem::replace(&mut self.is_moving, true)
    }

    /// Returns up to `most` messages for the dead-letter topic. If it returns none, the task that moves them ends.
    pub(super) fn take_dead(&mut self, most: usize) -> Vec<Dead> {
        let mut dead = Vec::new();
        for partition in Vec::from_iter(self.with_dead.iter().copied().take(most)) {
            self.change(partition, |queue| {
                while dead.len() < most
                    && let Some((offset, deliveries, reason)) = queue.take_dead()
                {
                    dead.push(Dead { partition, offset, deliveries, reason, key: queue.key_of(offset) });
                }
            });
        }
        dead.sort_by_key(|dead| dead.key);
        self.is_moving = !dead.is_empty();
        dead
    }

    /// Settles a message that was copied to the dead-letter topic, or keeps it for a retry.
    pub(super) fn moved(&mut self, partition: PartitionId, offset: Offset, is_moved: bool) {
        if is_moved {
            self.change(partition, |queue| queue.moved(offset));
            self.record(partition);
        } else {
            self.change(partition, |queue| queue.not_moved(offset));
        }
    }
}
