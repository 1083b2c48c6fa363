//! Limits the commits that the drivers run at one time, so that no topic and no slow open holds up the others.

use std::{collections::HashMap, sync::Arc};

use narad_core::identity::Incarnation;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::pace;

pub(super) struct Slots {
    count: usize,
    /// For commits to logs that are open.
    open: Semaphore,
    /// For commits that must open their log first, which can take seconds.
    closed: Semaphore,
    /// For each topic, one permit for each driver that may hold a slot or wait for one. So other topics never wait
    /// behind all its partitions.
    shares: OfTopics,
    /// For each topic, the line of the drivers that may defer their commits. It is apart from `shares`, so that a driver
    /// in a hurry never waits behind them.
    lines: OfTopics,
    /// For each topic, one permit for each driver at the front of the line that commits before the others.
    leads: OfTopics,
}

type OfTopics = Mutex<HashMap<Incarnation, Arc<Semaphore>>>;

/// A place at the front of a topic's line. A driver keeps it until its commit has ended.
pub(super) struct Front {
    _place: OwnedSemaphorePermit,
    pub(super) lead: Option<OwnedSemaphorePermit>,
}

impl Slots {
    pub(super) fn new(count: usize) -> Self {
        let count = count.min(Semaphore::MAX_PERMITS);
        Self {
            count,
            open: Semaphore::new(count),
            closed: Semaphore::new(count),
            shares: Mutex::default(),
            lines: Mutex::default(),
            leads: Mutex::default(),
        }
    }

    /// Waits for a slot. Dropping the result frees it.
    pub(super) async fn take(&self, topic: Incarnation, is_open: bool) -> impl Sized {
        let share = of_topic(&self.shares, topic, pace::topic_share(self.count));
        let slots = if is_open { &self.open } else { &self.closed };
        (share.acquire_owned().await, slots.acquire().await)
    }

    /// Returns how many places at the front of a topic's line are taken, and a future that waits for one.
    pub(super) fn line(&self, topic: Incarnation) -> (usize, impl Future<Output = Option<Front>>) {
        let line = of_topic(&self.lines, topic, pace::topic_share(self.count));
        let taken = pace::topic_share(self.count).saturating_sub(line.available_permits());
        (taken, async { Some(Front { _place: line.acquire_owned().await.ok()?, lead: None }) })
    }

    /// Returns the permits to commit before the other drivers at the front of a topic's line.
    pub(super) fn leads(&self, topic: Incarnation) -> Arc<Semaphore> {
        of_topic(&self.leads, topic, pace::leads(self.count))
    }

    pub(super) fn is_any_taken(&self) -> bool {
        self.open.available_permits().min(self.closed.available_permits()) < self.count
    }

    pub(super) fn forget_idle_topics(&self) {
        for all in [&self.shares, &self.lines, &self.leads] {
            all.lock().retain(|_, permits| Arc::strong_count(permits) > 1);
        }
    }
}

fn of_topic(all: &OfTopics, topic: Incarnation, permits: usize) -> Arc<Semaphore> {
    Arc::clone(all.lock().entry(topic).or_insert_with(|| Semaphore::new(permits).into()))
}
