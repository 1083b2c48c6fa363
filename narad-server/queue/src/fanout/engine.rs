//! The fan-out engine and the calls that the broker makes.

use std::{
    collections::HashSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use crate::partitions::{Lookup, Partitions};
use futures_util::future::join_all;
use narad_core::{
    identity::{Incarnation, PartitionId},
    internal::Followers,
    runtime::Runtime,
    store::Store,
};
use parking_lot::RwLock;
use tokio::{runtime::Handle, sync::Semaphore, time::timeout};

use super::{
    Lag, LinkStats, Signals,
    certainty::Linking,
    followers::Children,
    lag::{lag, stats},
    link::{ActiveLink, PASSES, PASSES_PER_CHILD},
    linked::Link,
    settings,
    shared::Shared,
    task,
};

/// How long the removal of a link waits for the disk.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Copies messages along all links of a server. Dropping it stops its tasks like a crash would; use
/// [`close`](Self::close) for a clean stop.
pub struct Fanout {
    shared: Arc<Shared>,
}

impl std::fmt::Debug for Fanout {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Fanout").field("settings", &self.shared.settings).finish_non_exhaustive()
    }
}

impl Fanout {
    /// Creates a fan-out over the logs of `store`, which must be opened with `signals` as their notifier. It copies
    /// nothing until [`set_links`](Self::set_links) is called. Must be called within a tokio runtime; its tasks run
    /// there.
    pub fn new(
        runtime: &Runtime,
        store: Store,
        partitions: Arc<dyn Partitions>,
        signals: Arc<Signals>,
        settings: settings::Fanout,
    ) -> Self {
        let shared = Arc::new(Shared {
            runtime: runtime.clone(),
            tasks: Handle::current(),
            store,
            partitions,
            signals: Arc::clone(&signals),
            slots: Semaphore::new(PASSES.into()),
            settings,
            links: RwLock::default(),
            certainty: Arc::default(),
            closed: AtomicBool::new(false),
        });
        tokio::spawn(task::run(Arc::downgrade(&shared), signals));
        Self { shared }
    }

    /// Returns the hook through which the store gets the children's positions before it applies retention.
    pub fn followers(&self) -> Arc<dyn Followers> {
        Arc::new(Children(Arc::downgrade(&self.shared)))
    }

    /// Announces that `parent` is getting a child. Call this before looking up where copying begins, and hold the guard
    /// until [`set_links`](Self::set_links) has received the link. Meanwhile, retention by consumption deletes nothing
    /// of the parent.
    pub fn linking(&self, parent: Incarnation) -> Linking {
        Linking::begin(&self.shared.certainty, parent)
    }

    /// Announces that there may be links that the fan-out does not know. Retention by consumption deletes nothing until
    /// [`set_links`](Self::set_links) is called.
    pub fn forget_certainty(&self) {
        self.shared.certainty.set_known(false);
    }

    /// Replaces the set of links. When this returns, no more messages reach the child of a removed link,
    /// unless the disk hangs.
    pub async fn set_links(&self, links: Vec<Link>) {
        let before = self.shared.links.read().by_epoch.keys().copied().collect();
        self.replace(before, links).await;
    }

    /// Replaces the links with the epochs `before`. The others stay.
    async fn replace(&self, before: Vec<u64>, links: Vec<Link>) {
        let shared = &self.shared;
        let epochs: HashSet<u64> = links.iter().map(|link| link.epoch).collect();
        let ended = before.into_iter().filter(|epoch| !epochs.contains(epoch));
        // In parallel, because each may wait a while for a slow disk.
        join_all(ended.map(|epoch| self.remove(epoch))).await;
        let mut to_look_at = Vec::new();
        {
            let mut known = shared.links.write();
            for link in links {
                if let Some(active) = known.by_epoch.get(&link.epoch) {
                    if active.update(link) {
                        to_look_at.push(Arc::clone(active));
                    }
                    continue;
                }
                let sibling = known.by_parent.get(&link.parent_id).and_then(|children| children.first());
                let active = Arc::new(ActiveLink::new(link, sibling, shared.now()));
                to_look_at.push(Arc::clone(&active));
                shared.signals.watch(active.link().parent_id);
                known.add(active);
            }
        }
        shared.certainty.set_known(true);
        // Schedule the first passes last: from here on, the logs announce every commit.
        for active in to_look_at {
            for partition in (0..active.link().parent_partitions).map(PartitionId) {
                task::announce(shared, &active, partition);
            }
        }
    }

    /// Removes a link and its cursors. When this returns, no more messages reach the child, unless the disk hangs. A
    /// cursor file that cannot be deleted is ignored later.
    pub async fn remove(&self, epoch: u64) {
        let shared = &self.shared;
        let active = {
            let mut known = shared.links.write();
            let Some(active) = known.remove(epoch) else { return };
            let parent = active.link().parent_id;
            if !known.by_parent.contains_key(&parent) {
                shared.signals.unwatch(parent);
            }
            active
        };
        if !active.end(REMOVAL_TIMEOUT).await {
            tracing::warn!(child = %active.link().child, "a link ended while a copy waits for the disk");
        }
        let link = active.link();
        let Lookup::Here(spec) = shared.partitions.topic(&link.parent, link.parent_id).await else { return };
        let (store, group) = (shared.store.clone(), Arc::clone(&link.parent));
        let forget = move || {
            for partition in spec.partitions_here() {
                if let Err(error) = store.forget_fanout_cursor(&spec, partition, &link.child, epoch) {
                    tracing::debug!(child = %link.child, %partition, %error, "a cursor was left behind");
                }
            }
        };
        let forgotten = timeout(REMOVAL_TIMEOUT, shared.runtime.run_blocking(&group, forget)).await;
        if forgotten.is_err() {
            tracing::warn!(parent = %group, "the cursors of a link were not removed: the disk does not answer");
        }
    }

    /// Returns what the child of each link has not received yet. Opens no log.
    pub async fn lags(&self, epochs: &[u64]) -> Vec<Lag> {
        let active: Vec<_> = {
            let links = self.shared.links.read();
            epochs.iter().map(|epoch| links.by_epoch.get(epoch).cloned()).collect()
        };
        let mut lags = Vec::new();
        for active in active {
            lags.push(match active {
                Some(active) => lag(&self.shared, &active).await,
                None => Lag::default(),
            });
        }
        lags
    }

    /// Waits for the passes that are copying messages of `parent`. Later passes read the parent anew.
    pub async fn finish_passes(&self, parent: Incarnation) {
        for link in self.shared.children_of(parent) {
            _ = link.slots.acquire_many(PASSES_PER_CHILD.into()).await;
        }
    }

    /// Returns statistics of all links, ordered by parent and child. Opens no log.
    pub async fn stats(&self) -> Vec<LinkStats> {
        let active: Vec<_> = self.shared.links.read().by_epoch.values().cloned().collect();
        stats(&self.shared, active).await
    }

    /// Stops copying: no new pass starts, and running passes may finish until `deadline`. The next start resumes from
    /// the cursors.
    pub async fn close(&self, deadline: Duration) {
        let shared = &self.shared;
        shared.closed.store(true, Ordering::SeqCst);
        shared.signals.nudge();
        if timeout(deadline, shared.slots.acquire_many(PASSES.into())).await.is_err() {
            tracing::warn!("a copy to a child is still on its way, and may be made twice");
        }
    }
}

/// Like [`Fanout::set_links`], but replaces only the links of `parents`. All other links must be up to date.
pub async fn set_links_of(fanout: &Fanout, parents: &[Incarnation], links: Vec<Link>) {
    let before = {
        let known = fanout.shared.links.read();
        let active = parents.iter().filter_map(|parent| known.by_parent.get(parent)).flatten();
        active.map(|active| active.epoch).collect()
    };
    fanout.replace(before, links).await;
}
