//! A shard while this process serves it.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{RwLock, RwLockReadGuard, watch},
    time::timeout,
};

use super::holds::Locks;
use crate::shard::Shard;

/// How long a shard that leaves waits for its running calls.
const CALLS_WAIT: Duration = Duration::from_secs(5);

pub(super) struct Served {
    pub(super) shard: Arc<Shard>,
    pub(super) locks: Locks,
    /// Each running call holds the read lock.
    calls: RwLock<()>,
    is_leaving: watch::Sender<bool>,
}

impl Served {
    pub(super) fn new(shard: Arc<Shard>) -> Arc<Self> {
        Arc::new(Self {
            shard,
            locks: Locks::default(),
            calls: RwLock::default(),
            is_leaving: watch::Sender::default(),
        })
    }

    /// Begins a call, unless the shard is leaving.
    pub(super) fn begin_call(&self) -> Option<RwLockReadGuard<'_, ()>> {
        self.calls.try_read().ok().filter(|_| !*self.is_leaving.borrow())
    }

    /// Refuses new calls, and waits for the running ones.
    pub(super) async fn end_calls(&self) {
        self.is_leaving.send_replace(true);
        _ = timeout(CALLS_WAIT, self.calls.write()).await;
    }

    /// Waits until the shard begins to leave.
    pub(super) async fn leaves(&self) {
        // This fails only without a sender, and `self` holds it.
        _ = self.is_leaving.subscribe().wait_for(|&is_leaving| is_leaving).await;
    }
}
