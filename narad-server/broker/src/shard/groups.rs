//! Keeps the consumer groups in memory.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicI64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use dashmap::DashMap;
use narad_core::{clock::Clock, identity::Incarnation, units::duration::millis};
use narad_meta::Group;
use narad_queue::leases::{self, QueueTopic};

/// The minimum time for which groups that exist at startup are kept.
const KEPT_AFTER_START: Duration = Duration::from_secs(3600);

/// A group in memory.
#[derive(Debug)]
pub(crate) struct KnownGroup {
    pub(crate) record: Group,
    queue: leases::Group,
    /// Running consumes and acks.
    uses: AtomicUsize,
    /// When the last use ended, in milliseconds of the monotonic clock. Negative if that was before the process began.
    idle_since: AtomicI64,
    /// It is not removed before this time.
    pub(crate) kept_until: Duration,
    /// The stored time of its last use.
    pub(crate) stored_active_ms: AtomicI64,
}

/// A guard that marks a group as in use until it is dropped.
#[derive(Debug)]
pub(crate) struct InUse<'a> {
    group: Arc<KnownGroup>,
    clock: &'a dyn Clock,
}

impl Drop for InUse<'_> {
    fn drop(&mut self) {
        self.group.idle_since.store(millis(self.clock.monotonic()), Ordering::Relaxed);
        self.group.uses.fetch_sub(1, Ordering::Relaxed);
    }
}

impl KnownGroup {
    pub(crate) fn new(record: Group, clock: &dyn Clock, kept_until: Duration) -> Self {
        let queue = leases::Group {
            id: record.id,
            name: Arc::clone(&record.name),
            starts: Arc::clone(&record.offsets),
        };
        let idle = clock.unix_ms().saturating_sub(record.last_active_ms).max(0);
        Self {
            queue,
            uses: AtomicUsize::new(0),
            idle_since: AtomicI64::new(millis(clock.monotonic()).saturating_sub(idle)),
            kept_until,
            stored_active_ms: AtomicI64::new(record.last_active_ms),
            record,
        }
    }

    pub(crate) fn queue(&self) -> &leases::Group {
        &self.queue
    }

    /// Returns the topic as the queue of this group sees it.
    pub(crate) fn queue_of(&self, topic: &QueueTopic) -> QueueTopic {
        QueueTopic { group: self.queue.clone(), ..topic.clone() }
    }

    pub(crate) fn begin<'a>(self: &Arc<Self>, clock: &'a dyn Clock) -> InUse<'a> {
        self.uses.fetch_add(1, Ordering::Relaxed);
        InUse { group: Arc::clone(self), clock }
    }

    /// Returns how long the group has not been used, in milliseconds.
    pub(crate) fn idle_ms(&self, clock: &dyn Clock) -> i64 {
        if self.uses.load(Ordering::Relaxed) > 0 {
            return 0;
        }
        millis(clock.monotonic()).saturating_sub(self.idle_since.load(Ordering::Relaxed))
    }

    pub(crate) fn last_active_ms(&self, clock: &dyn Clock) -> i64 {
        clock.unix_ms().saturating_sub(self.idle_ms(clock))
    }

    /// Returns the record with the time of the last use.
    pub(crate) fn record_now(&self, clock: &dyn Clock) -> Group {
        Group { last_active_ms: self.last_active_ms(clock), ..self.record.clone() }
    }
}

/// The groups of all topics.
#[derive(Debug, Default)]
pub(crate) struct Groups(DashMap<Incarnation, BTreeMap<Arc<str>, Arc<KnownGroup>>>);

impl Groups {
    /// Adds the groups that exist at startup.
    pub(crate) fn load(&self, groups: Vec<Group>, clock: &dyn Clock) {
        let kept_until = clock.monotonic().saturating_add(KEPT_AFTER_START);
        for group in groups {
            self.insert(KnownGroup::new(group, clock, kept_until));
        }
    }

    pub(crate) fn insert(&self, group: KnownGroup) -> Arc<KnownGroup> {
        let group = Arc::new(group);
        let mut topic = self.0.entry(group.record.topic).or_default();
        // Another request may have created it first, or created a later one of this name.
        let known = topic.entry(Arc::clone(&group.record.name)).or_insert_with(|| Arc::clone(&group));
        if known.record.id < group.record.id {
            *known = group;
        }
        Arc::clone(known)
    }

    pub(crate) fn find(&self, topic: Incarnation, name: &str) -> Option<Arc<KnownGroup>> {
        self.0.get(&topic)?.get(name).cloned()
    }

    /// Returns the groups of a topic, sorted by name.
    pub(crate) fn of(&self, topic: Incarnation) -> Vec<Arc<KnownGroup>> {
        self.0.get(&topic).map(|groups| groups.values().cloned().collect()).unwrap_or_default()
    }

    pub(crate) fn all(&self) -> Vec<Arc<KnownGroup>> {
        self.0.iter().flat_map(|groups| groups.values().cloned().collect::<Vec<_>>()).collect()
    }

    pub(crate) fn remove(&self, group: &Group) {
        if let Some(mut topic) = self.0.get_mut(&group.topic) {
            topic.retain(|_, known| known.record.id != group.id);
        }
        self.0.remove_if(&group.topic, |_, groups| groups.is_empty());
    }

    pub(crate) fn forget_topic(&self, topic: Incarnation) {
        self.0.remove(&topic);
    }
}
