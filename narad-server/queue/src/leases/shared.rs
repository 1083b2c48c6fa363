//! State shared by the calls, the pump and the consumers.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use narad_core::{
    clock::Clock,
    identity::{Incarnation, PartitionId},
    runtime::Runtime,
    store::Store,
};
use parking_lot::{Mutex, RwLock};
use smallvec::SmallVec;
use tokio::sync::watch;

use super::{
    DeadLetters, QueueTopic,
    details::PartitionDetails,
    group::QueueId,
    hold::{Expiries, Searched},
    topic::TopicQueue,
};
use crate::signals::{Ready, Signals};

/// State shared by the calls, the pump and the consumers. Dropping the last handle stops the pump.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) store: Store,
    pub(super) runtime: Runtime,
    pub(super) signals: Arc<Signals>,
    /// When the pump looks at a queue again: a lease ends, a message is due, or a partition is opened again.
    pub(super) alarms: Mutex<BTreeSet<(Duration, QueueId)>>,
    pub(super) topics: RwLock<Topics>,
    pub(super) closed: watch::Sender<bool>,
    /// True if open leases are saved for the next owner of the store.
    pub(super) hands_over: AtomicBool,
    /// The stored queue state of the partitions that were opened.
    pub(super) details: Mutex<HashMap<(Incarnation, PartitionId), Arc<PartitionDetails>>>,
    /// How far retention has searched each partition for messages that are not due.
    pub(super) searched: Mutex<HashMap<(Incarnation, PartitionId), Searched>>,
    pub(super) expiries: Mutex<HashMap<(Incarnation, PartitionId), Expiries>>,
    pub(super) dead_letters: OnceLock<Arc<dyn DeadLetters>>,
    /// True once only rejects may begin a move to a dead-letter topic. Each running move holds a receiver.
    pub(super) moves_stopped: watch::Sender<bool>,
    /// Tells the monotonic clock of this process from those of others, in the header `narad-due`.
    pub(super) run: String,
}

/// The queues that were used since the start.
#[derive(Debug, Default)]
pub(super) struct Topics {
    pub(super) by_id: BTreeMap<QueueId, Arc<TopicQueue>>,
    /// The newest settings of each topic that has changed. The request that creates a queue can have older ones.
    pub(super) changed: HashMap<Incarnation, QueueTopic>,
    /// Deleted topics and groups. A topic is represented by its default group.
    pub(super) forgotten: VecDeque<QueueId>,
}

impl Topics {
    /// Returns true if the group or its topic was deleted.
    pub(super) fn is_forgotten(&self, id: QueueId) -> bool {
        self.forgotten.iter().any(|gone| *gone == id || *gone == QueueId { group: 0, ..id })
    }

    /// Returns the queues of all groups of a topic.
    pub(super) fn of(&self, topic: Incarnation) -> impl Iterator<Item = &Arc<TopicQueue>> {
        let (first, last) = (QueueId { topic, group: 0 }, QueueId { topic, group: u64::MAX });
        self.by_id.range(first..=last).map(|(_, queue)| queue)
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.signals.nudge();
        // The store can still write details whole. An old state would then replace the changes that it has written since.
        for details in self.details.lock().values() {
            details.catch_up(self);
        }
    }
}

impl Shared {
    pub(super) fn now(&self) -> Duration {
        self.clock().monotonic()
    }

    pub(super) fn is_closed(&self) -> bool {
        *self.closed.borrow()
    }

    pub(super) fn hands_over(&self) -> bool {
        self.hands_over.load(Ordering::SeqCst)
    }

    /// Makes the pump look at a queue at the time `at`.
    pub(super) fn set_alarm(&self, at: Duration, id: QueueId) {
        self.alarms.lock().insert((at, id));
        self.signals.nudge();
    }

    /// Gives available records to the consumers in line. Wakes the pump if a partition has to be opened first.
    pub(super) fn assign(self: &Arc<Self>, queue: &Arc<TopicQueue>) {
        if queue.assign(self) {
            self.set_alarm(self.now(), queue.id);
        }
    }

    /// Called by the pump for the partitions that may have new records, sorted by topic.
    pub(super) fn look_at_ready(self: &Arc<Self>, ready: &[Ready]) {
        for of_topic in ready.chunk_by(|(one, _), (next, _)| one == next) {
            let Some(&(topic, _)) = of_topic.first() else { continue };
            for queue in self.queues_of(topic) {
                queue.with(|state| {
                    of_topic.iter().for_each(|&(_, partition)| state.refresh_active(partition))
                });
                self.look_at(&queue);
            }
        }
    }

    /// Called by the pump for one queue: serves its consumers and opens the partitions they need.
    pub(super) fn look_at(self: &Arc<Self>, queue: &Arc<TopicQueue>) {
        if queue.assign(self) {
            self.open_shut(queue, None);
        }
    }

    /// Returns the queues of all groups of a topic.
    pub(super) fn queues_of(&self, topic: Incarnation) -> SmallVec<Arc<TopicQueue>, 2> {
        self.topics.read().of(topic).cloned().collect()
    }

    fn clock(&self) -> &Arc<dyn Clock> {
        self.runtime.clock()
    }

    pub(super) fn find(&self, id: QueueId) -> Option<Arc<TopicQueue>> {
        self.topics.read().by_id.get(&id).cloned()
    }

    /// Returns the queue of the topic's group, created on first use, with the given settings. Returns `None` if the
    /// topic or the group was deleted.
    pub(super) fn topic(&self, topic: &QueueTopic) -> Option<Arc<TopicQueue>> {
        let id = topic.id();
        if let Some(queue) = self.find(id) {
            queue.configure(topic);
            return Some(queue);
        }
        let mut topics = self.topics.write();
        if topics.is_forgotten(id) {
            return None;
        }
        let newest = topics.changed.get(&id.topic).filter(|changed| changed.version > topic.version);
        let topic = QueueTopic { group: topic.group.clone(), ..newest.unwrap_or(topic).clone() };
        self.signals.watch(id.topic);
        let queue =
            topics.by_id.entry(id).or_insert_with(|| Arc::new(TopicQueue::new(&topic, self.store.clone())));
        Some(Arc::clone(queue))
    }
}
