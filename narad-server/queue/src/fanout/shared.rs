//! State shared by the fan-out's calls, its task and its passes.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use crate::partitions::Partitions;
use narad_core::{
    identity::{Incarnation, PartitionId},
    runtime::Runtime,
    store::Store,
};
use parking_lot::RwLock;
use tokio::{runtime::Handle, sync::Semaphore};

use super::{Signals, certainty::Certainty, link::ActiveLink, settings};
use crate::leases::due::Now;

/// State shared by the fan-out's calls, its tasks and its passes. Dropping the last handle stops the tasks.
pub(super) struct Shared {
    pub(super) runtime: Runtime,
    /// Runs the tasks of the cursors.
    pub(super) tasks: Handle,
    pub(super) store: Store,
    pub(super) partitions: Arc<dyn Partitions>,
    pub(super) signals: Arc<Signals>,
    pub(super) settings: settings::Fanout,
    /// One permit for each pass that may run.
    pub(super) slots: Semaphore,
    pub(super) links: RwLock<Links>,
    pub(super) certainty: Arc<Certainty>,
    pub(super) closed: AtomicBool,
}

/// The active links, indexed by epoch and by parent.
#[derive(Default)]
pub(super) struct Links {
    pub(super) by_epoch: HashMap<u64, Arc<ActiveLink>>,
    pub(super) by_parent: HashMap<Incarnation, Vec<Arc<ActiveLink>>>,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.signals.nudge();
    }
}

impl Links {
    pub(super) fn add(&mut self, active: Arc<ActiveLink>) {
        self.by_parent.entry(active.link().parent_id).or_default().push(Arc::clone(&active));
        self.by_epoch.insert(active.epoch, active);
    }

    pub(super) fn remove(&mut self, epoch: u64) -> Option<Arc<ActiveLink>> {
        let active = self.by_epoch.remove(&epoch)?;
        let parent = active.link().parent_id;
        if let Some(children) = self.by_parent.get_mut(&parent) {
            children.retain(|other| other.epoch != epoch);
            if children.is_empty() {
                self.by_parent.remove(&parent);
            }
        }
        Some(active)
    }
}

impl Shared {
    pub(super) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::SeqCst)
    }

    /// Returns true if no further pass may run for `link`.
    pub(super) fn has_ended(&self, link: &ActiveLink) -> bool {
        self.is_closed() || link.has_ended()
    }

    pub(super) fn now(&self) -> Now {
        Now::on(&**self.runtime.clock())
    }

    /// Returns how long a pass waits for more messages after the first one was announced, or for more to become due.
    pub(super) fn linger(&self) -> Duration {
        Duration::from_millis(self.settings.linger_ms)
    }

    /// Notes when new records of a parent's partition came, if the child has a delay.
    pub(super) fn note_commit(&self, link: &ActiveLink, partition: PartitionId) {
        let cursor = link.cursor(partition);
        if let Some(log) = cursor.parent.get().and_then(|parent| self.store.opened(parent, partition)) {
            let end = log.high_watermark();
            cursor.ages.lock().see(end, self.now(), link.delay_ms);
        }
    }

    pub(super) fn children_of(&self, parent: Incarnation) -> Vec<Arc<ActiveLink>> {
        self.links.read().by_parent.get(&parent).cloned().unwrap_or_default()
    }
}
