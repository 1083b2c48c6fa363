//! Limits the commits that the drivers run at one time, so that no topic and no slow open holds up the others.

use std::{collections::HashMap, sync::Arc};

use narad_core::identity::Incarnation;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

pub(super) struct Slots {
    count: usize,
    /// For commits to logs that are open.
    open: Semaphore,
    /// For commits that must open their log first, which can take seconds.
    closed: Semaphore,
    /// For each topic, one permit for each driver that may hold a slot or wait for one. So other topics never wait
    /// behind all its partitions.
    shares: Mutex<HashMap<Incarnation, Arc<Semaphore>>>,
}

impl Slots {
    pub(super) fn new(count: usize) -> Self {
        let count = count.min(Semaphore::MAX_PERMITS);
        Self { count, open: Semaphore::new(count), closed: Semaphore::new(count), shares: Mutex::default() }
    }

    /// Waits for a slot. Dropping the result frees it.
    pub(super) async fn take(&self, topic: Incarnation, is_open: bool) -> impl Sized {
        // A topic whose partitions are slow leaves a slot to the others.
        let new_share = || Semaphore::new(self.count.saturating_sub(1).max(1)).into();
        let share = Arc::clone(self.shares.lock().entry(topic).or_insert_with(new_share));
        let slots = if is_open { &self.open } else { &self.closed };
        (share.acquire_owned().await, slots.acquire().await)
    }

    pub(super) fn is_any_taken(&self) -> bool {
        self.open.available_permits().min(self.closed.available_permits()) < self.count
    }

    pub(super) fn forget_idle_topics(&self) {
        self.shares.lock().retain(|_, share| Arc::strong_count(share) > 1);
    }
}
