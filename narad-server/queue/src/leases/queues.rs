//! The queues of all topics, and the calls that the broker makes.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, OnceLock},
};

use narad_core::{
    Error,
    format::Offset,
    identity::{Incarnation, PartitionId},
    plugin::WakeNotifier,
    runtime::Runtime,
    store::{Store, TopicSpec},
};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use super::{
    Consume, DeadLetters, Delivery, Group, QueueError, QueueTopic, Receipt, Settle, consume, group::QueueId,
    partition::SavedQueue, pump, shared::Shared, topic::Cell,
};
use crate::signals::Signals;

/// How many deleted incarnations to remember, so that a late request does not recreate their queue.
const FORGOTTEN: usize = 1024;

/// The consumers' position in one partition, with counters since the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueStats {
    /// The partition.
    pub partition: PartitionId,
    /// The highest offset up to which everything is settled; `None` if nothing is.
    pub frontier: Option<Offset>,
    /// Leases in force.
    pub in_flight: usize,
    /// Offsets settled above the frontier.
    pub acked_ahead: u64,
    /// Messages that wait for a time, for an earlier one of their key, or for the dead-letter topic.
    pub waiting: usize,
    /// Records that could not be read and were skipped.
    pub skipped: u64,
    /// Records that retention deleted before they were settled.
    pub lost: u64,
}

/// A message that blocks the frontier of its partition: it keeps failing, while many later ones are acked.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Blocked {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The group's name; empty for the default group.
    pub group: Arc<str>,
    /// The partition.
    pub partition: PartitionId,
    /// The message.
    pub offset: Offset,
    /// How often it was delivered.
    pub deliveries: u32,
}

/// The queues of a server. One pump serves all of them.
#[derive(Debug)]
pub struct Queues {
    pub(super) shared: Arc<Shared>,
}

impl Queues {
    /// Creates queues over the logs and positions of `store`, using the clock and the workers of `runtime`. Must be
    /// called within a tokio runtime; the pump runs there.
    pub fn new(runtime: &Runtime, store: Store) -> Self {
        let signals = Arc::<Signals>::default();
        let shared = Arc::new(Shared {
            store,
            runtime: runtime.clone(),
            signals: Arc::clone(&signals),
            alarms: Mutex::default(),
            topics: RwLock::default(),
            closed: watch::Sender::new(false),
            hands_over: false.into(),
            moves_stopped: watch::Sender::new(false),
            details: Mutex::new(HashMap::new()),
            searched: Mutex::default(),
            expiries: Mutex::default(),
            dead_letters: OnceLock::new(),
            run: format!("{:x}.", rand::random::<u64>() >> 16),
        });
        tokio::spawn(pump::run(Arc::downgrade(&shared), signals));
        Self { shared }
    }

    /// Returns the notifier that every topic's log must be opened with. Without it, waiting consumers miss new records.
    pub fn notifier(&self) -> Arc<dyn WakeNotifier> {
        Arc::<Signals>::clone(&self.shared.signals)
    }

    /// Sets the handler that copies messages to dead-letter topics. Without one, such messages stay. Call it once.
    pub fn set_dead_letters(&self, dead_letters: Arc<dyn DeadLetters>) {
        // A second call changes nothing.
        _ = self.shared.dead_letters.set(dead_letters);
    }

    /// Leases the next records, waiting for the first one as long as the request allows. Returns an empty list if none
    /// came, if the topic is deleted meanwhile, or if [`close`](Self::close) is called. Returned records come before
    /// new ones, partitions take turns, and consumers are served in the order of their requests.
    ///
    /// Dropping the future gives back all its records at once.
    ///
    /// # Errors
    /// `Storage` if a partition could not be opened or a record could not be read; nothing is leased then. `Closed`
    /// after a close.
    pub async fn consume(&self, topic: &QueueTopic, request: Consume) -> Result<Vec<Delivery>, QueueError> {
        if self.shared.is_closed() {
            return Err(QueueError::Closed);
        }
        let Some(queue) = self.shared.topic(topic) else { return Ok(Vec::new()) };
        let mut deliveries = consume::consume(&self.shared, &queue, request).await?;
        consume::sort_if_small(&mut deliveries, request.max_bytes);
        Ok(deliveries)
    }

    /// Acks, extends or releases one lease. An ack reaches the disk within the store's commit interval. After a crash
    /// before that, the record is delivered again.
    ///
    /// # Errors
    /// `Gone` if the lease expired, was settled, or belongs to another topic.
    pub async fn settle(&self, topic: &QueueTopic, receipt: Receipt, how: Settle) -> Result<(), QueueError> {
        let mut settled = Ok(());
        self.settle_each(topic, &[receipt], how, None, |outcome| settled = outcome)?;
        settled
    }

    /// Like [`settle`](Self::settle), for several leases. Calls `report` for each in order, while the queue is locked.
    /// A message that is released after its last delivery becomes a dead letter with `reason`.
    pub fn settle_each(
        &self,
        topic: &QueueTopic,
        receipts: &[Receipt],
        how: Settle,
        reason: Option<&str>,
        mut report: impl FnMut(Result<(), QueueError>),
    ) -> Result<(), QueueError> {
        let shared = &self.shared;
        // A queue that was not used since the start has no leases in memory.
        let queue = shared.find(topic.id()).ok_or(QueueError::Gone)?;
        queue.settle(receipts, how, reason, shared, |outcome| report(outcome.map_err(|_| QueueError::Gone)));
        // Do this after an error too: other leases may have expired.
        shared.assign(&queue);
        Ok(())
    }

    /// Moves leased messages to the dead-letter topic in order, with `reason`. Their leases end. Returns each outcome:
    /// after `Ok` the copy survives a crash, and after `NotMoved` the message is moved later.
    ///
    /// # Errors
    /// `Gone` as in [`settle`](Self::settle), for one lease or for all.
    pub async fn reject_each(
        &self,
        topic: &QueueTopic,
        receipts: &[Receipt],
        reason: Arc<str>,
    ) -> Result<Vec<Result<(), QueueError>>, QueueError> {
        let queue = self.shared.find(topic.id()).ok_or(QueueError::Gone)?;
        Ok(self.shared.reject(&queue, receipts, &reason).await)
    }

    /// Opens the partitions of a queue that have dead letters, or messages that were delivered before. Call it at the
    /// start, after [`load`](Self::load): messages that have reached the limit of deliveries then go to the dead-letter
    /// topic, even without consumers.
    pub fn watch(&self, topic: &QueueTopic) {
        for partition in topic.spec.partitions_here() {
            let details = self.shared.known_details(topic.spec.incarnation, partition);
            if details.is_some_and(|details| details.has_repeats(topic.group.id))
                && let Some(queue) = self.shared.topic(topic)
            {
                self.shared.open(&queue, partition);
            }
        }
    }

    /// Applies changed settings of a topic, then serves waiting consumers: a limit may have been raised or a partition
    /// added.
    pub fn configure(&self, topic: &QueueTopic) {
        let id = topic.id();
        {
            let mut topics = self.shared.topics.write();
            let is_newer = topics.changed.get(&id.topic).is_none_or(|known| known.version < topic.version);
            if is_newer && !topics.is_forgotten(id) {
                topics.changed.insert(id.topic, topic.clone());
            }
        }
        for queue in self.shared.queues_of(id.topic) {
            queue.configure(topic);
        }
        self.shared.signals.ready(id.topic, None);
    }

    /// Serves the waiting consumers of a topic. Call it when retention has deleted messages: they may have held up
    /// others.
    pub fn wake(&self, id: Incarnation) {
        self.shared.signals.ready(id, None);
    }

    /// Makes all groups give up the messages of a partition below `oldest`, and ends their leases. Call it after a trim.
    /// The groups with an id in `spared` notice the trim at their next use.
    pub fn trimmed(&self, id: Incarnation, partition: PartitionId, oldest: Offset, spared: &[u64]) {
        for queue in self.shared.queues_of(id).into_iter().filter(|queue| !spared.contains(&queue.id.group)) {
            queue.with(|state| state.jump(partition, oldest));
        }
    }

    /// Forgets a deleted topic. Its leases end, waiting consumers get an empty answer, and late requests find nothing.
    pub fn forget(&self, id: Incarnation) {
        self.remove(QueueId { topic: id, group: 0 }, u64::MAX);
        self.shared.topics.write().changed.remove(&id);
        self.shared.details.lock().retain(|(topic, _), _| *topic != id);
        self.shared.searched.lock().retain(|(topic, _), _| *topic != id);
        self.shared.expiries.lock().retain(|(topic, _), _| *topic != id);
    }

    /// Forgets a deleted group of a topic, as [`forget`](Self::forget) does with a topic.
    pub fn forget_group(&self, topic: &QueueTopic) {
        let id = topic.id();
        self.remove(id, id.group);
        for partition in topic.spec.partitions_here() {
            if let Some(details) = self.shared.known_details(id.topic, partition) {
                details.forget(id.group);
                self.shared.store.record_details(&topic.spec, partition, details);
            }
        }
    }

    /// Ends the queues of a topic's groups, from `id` to `last_group`.
    fn remove(&self, id: QueueId, last_group: u64) {
        let queues: Vec<_> = {
            let mut topics = self.shared.topics.write();
            if topics.forgotten.len() >= FORGOTTEN {
                topics.forgotten.pop_front();
            }
            topics.forgotten.push_back(id);
            let removed =
                topics.by_id.extract_if(id..=QueueId { group: last_group, ..id }, |_, _| true).collect();
            if topics.of(id.topic).next().is_none() {
                self.shared.signals.unwatch(id.topic);
            }
            removed
        };
        for (_, queue) in queues {
            queue.with(|state| {
                state.deleted = true;
                state.cells.clear();
                state.waiters.signal_all();
            });
        }
    }

    /// Reads the stored state of a partition's groups, for [`frontier`](Self::frontier) and [`watch`](Self::watch).
    /// Opens no log. Blocking. Does nothing after the first call.
    ///
    /// # Errors
    /// The file could not be read.
    pub fn load(&self, spec: &TopicSpec, partition: PartitionId) -> Result<(), Error> {
        self.shared.details(spec, partition).map(drop)
    }

    /// Returns the highest offset of a partition up to which a named group has settled everything. `None` if that is
    /// unknown because [`load`](Self::load) has not run yet. Does no I/O.
    pub fn frontier(
        &self,
        topic: Incarnation,
        group: &Group,
        partition: PartitionId,
    ) -> Option<Option<Offset>> {
        let open = self.shared.find(QueueId { topic, group: group.id });
        let open =
            open.and_then(|queue| queue.with(|state| state.queue(partition).map(|one| one.frontier())));
        open.or_else(|| {
            let saved = self.shared.known_details(topic, partition)?.of(group.id);
            let start = || SavedQueue::from_start(group.start(partition));
            Some(saved.unwrap_or_else(start).frontier())
        })
    }

    /// Returns the partitions, with their topics, that give out nothing new to a group because too many messages wait:
    /// ten million for a retry or the dead-letter topic, or twenty million for their time or their key.
    pub fn crowded(&self) -> BTreeSet<(Arc<str>, PartitionId)> {
        self.find_in_cells(|topic, partition, cell| {
            cell.queue.as_ref()?.is_crowded().then(|| (Arc::clone(&topic.spec.name), partition))
        })
    }

    /// Returns the partitions in which consumers wait for a record that could not be read, each with the reason.
    pub fn failed_reads(&self) -> BTreeMap<(Arc<str>, PartitionId), String> {
        self.find_in_cells(|topic, partition, cell| {
            let (offset, reason) = cell.failed_read.as_ref()?;
            let is_unsettled = cell.queue.as_ref()?.first_unsettled() <= *offset;
            is_unsettled.then(|| ((Arc::clone(&topic.spec.name), partition), reason.clone()))
        })
    }

    /// Returns the messages that keep a frontier from moving, because they fail again and again.
    pub fn blocked(&self) -> Vec<Blocked> {
        self.find_in_cells(|topic, partition, cell| {
            let (offset, deliveries) = cell.queue.as_ref()?.blocked_by(topic.max_acked_ahead)?;
            let group = Arc::clone(&topic.group.name);
            Some(Blocked { topic: Arc::clone(&topic.spec.name), group, partition, offset, deliveries })
        })
    }

    /// Collects what `find` finds in the partitions of all groups.
    fn find_in_cells<T, All: FromIterator<T>>(
        &self,
        find: impl Fn(&QueueTopic, PartitionId, &Cell) -> Option<T>,
    ) -> All {
        let queues: Vec<_> = self.shared.topics.read().by_id.values().cloned().collect();
        queues.iter().flat_map(|queue| queue.find_in_cells(&find)).collect()
    }

    /// Returns the consumers' position in each partition of a topic that was used since the start.
    pub fn stats(&self, id: Incarnation) -> Vec<QueueStats> {
        self.group_stats(id, &Group::default())
    }

    /// Answers all waiting consumers with an empty list and refuses new consume calls. Leases can still be settled.
    pub fn close(&self) {
        self.shared.closed.send_replace(true);
        for queue in self.shared.topics.read().by_id.values() {
            queue.with(|state| {
                state.waiters.signal_all();
                state.keep_leases();
            });
        }
    }

    /// Waits until [`close`](Self::close) is called.
    pub async fn closed(&self) {
        // This fails only without a sender, and `self` holds it.
        let _ = self.shared.closed.subscribe().wait_for(|&closed| closed).await;
    }
}
