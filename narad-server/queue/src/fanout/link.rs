//! An active link: its cursors, its counters, and how it ends.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use narad_core::identity::PartitionId;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{RwLockReadGuard, Semaphore};

use super::{cursor::Cursor, linked::Link};
use crate::leases::due::Now;

/// The most passes that run at the same time. A parent leaves one of them to the others.
pub(super) const PASSES: u16 = 16;
/// The most passes to one child that run at the same time, so that a slow child leaves room for others.
pub(super) const PASSES_PER_CHILD: u16 = 4;

/// A link along which messages are copied.
#[derive(Debug)]
pub(super) struct ActiveLink {
    link: RwLock<Link>,
    pub(super) epoch: u64,
    /// The link's delay, which never changes.
    pub(super) delay_ms: i64,
    /// When the link became active in this process.
    since: Now,
    cursors: Mutex<HashMap<PartitionId, Arc<Cursor>>>,
    /// Messages copied.
    pub(super) committed: AtomicU64,
    /// Messages that the child never receives.
    pub(super) dropped: AtomicU64,
    /// One permit for each pass that may run.
    pub(super) slots: Semaphore,
    /// One permit for each pass that may run for all children of the parent.
    pub(super) parent_slots: Arc<Semaphore>,
    ended: AtomicBool,
    /// A pass holds the read lock while it commits. Holding the write lock proves that no commit to the child is
    /// running.
    commits: tokio::sync::RwLock<()>,
}

impl ActiveLink {
    pub(super) fn new(link: Link, sibling: Option<&Arc<Self>>, since: Now) -> Self {
        let all_but_one = || Arc::new(Semaphore::new(usize::from(PASSES - 1)));
        Self {
            epoch: link.epoch,
            delay_ms: i64::try_from(link.delay_ms).unwrap_or(i64::MAX),
            since,
            link: RwLock::new(link),
            cursors: Mutex::default(),
            committed: AtomicU64::new(0),
            dropped: AtomicU64::new(0),
            slots: Semaphore::new(PASSES_PER_CHILD.into()),
            parent_slots: sibling.map_or_else(all_but_one, |sibling| Arc::clone(&sibling.parent_slots)),
            ended: AtomicBool::new(false),
            commits: tokio::sync::RwLock::default(),
        }
    }

    /// Returns the link's latest known settings.
    pub(super) fn link(&self) -> Link {
        self.link.read().clone()
    }

    /// Updates the link's settings, for example after the parent got more partitions. Returns true if anything changed.
    pub(super) fn update(&self, link: Link) -> bool {
        let mut known = self.link.write();
        let changed = *known != link;
        *known = link;
        changed
    }

    /// Returns the cursor of a partition of the parent, creating it on first use.
    pub(super) fn cursor(&self, partition: PartitionId) -> Arc<Cursor> {
        Arc::clone(self.cursors.lock().entry(partition).or_insert_with(|| Arc::new(Cursor::new(self.since))))
    }

    /// Returns the cursor if it was used before.
    pub(super) fn known_cursor(&self, partition: PartitionId) -> Option<Arc<Cursor>> {
        self.cursors.lock().get(&partition).cloned()
    }

    pub(super) fn has_ended(&self) -> bool {
        self.ended.load(Ordering::SeqCst)
    }

    /// Lets a pass commit; returns `None` if the link has ended.
    pub(super) async fn may_commit(&self) -> Option<RwLockReadGuard<'_, ()>> {
        let guard = self.commits.read().await;
        (!self.has_ended()).then_some(guard)
    }

    /// Ends the link and waits for a running commit. Returns false if the commit takes longer than `patience`; its
    /// messages may still arrive.
    pub(super) async fn end(&self, patience: Duration) -> bool {
        self.ended.store(true, Ordering::SeqCst);
        tokio::time::timeout(patience, self.commits.write()).await.is_ok()
    }
}
