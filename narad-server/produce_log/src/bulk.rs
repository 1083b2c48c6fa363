//! Bulk commits: a large request for one partition is committed to it directly, without the produce log. The produce
//! log's shared fsync saves little for so many bytes, and each byte would be written twice.
//!
//! No message overtakes an acknowledged one: if the produce log may hold undispatched messages for the partition, the
//! request goes through the produce log too.
//!
//! A slow partition delays only the requests already in flight. Until they finish, new requests use the produce log.
//! This holds even if the producers of the slow requests disconnect.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};
use tracing::Instrument;

use crate::{
    Staged,
    lanes::direct::{Commit, commit},
    partitions::Partitions,
};

/// Smaller requests go through the produce log, where they share an fsync.
const LEAST_BYTES: usize = 64 << 10;
/// Larger requests go through the produce log, and the dispatcher splits them. As a single frame, they would use their
/// full size in memory at every read and while they wait.
const MOST_BYTES: usize = 2 << 20;
/// How long a request waits for a slot. Also how long a commit may take, not counting the time to write its bytes.
const PATIENCE: Duration = Duration::from_millis(50);
/// Bytes per millisecond that a slow disk writes.
const SLOW_DISK: u64 = 20_000;

/// Limits the bulk commits that run at the same time.
#[derive(Debug)]
pub(crate) struct Bulk {
    slots: Arc<Semaphore>,
    /// The number of commits that exceeded their time.
    slow: Arc<AtomicUsize>,
}

/// Counts one commit that exceeded its time, until it is dropped.
struct Slow(Arc<AtomicUsize>);

impl Slow {
    fn new(slow: &Arc<AtomicUsize>) -> Self {
        slow.fetch_add(1, Ordering::AcqRel);
        Self(Arc::clone(slow))
    }
}

impl Drop for Slow {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Bulk {
    /// Allows at most `at_once` commits at the same time.
    pub(crate) fn new(at_once: usize) -> Self {
        Self { slots: Arc::new(Semaphore::new(at_once)), slow: Arc::default() }
    }

    /// Commits a large request for one partition, all messages or none. `is_clear` must return true if no earlier
    /// message waits for the partition. Returns true if the messages are durable and visible; otherwise, none was kept.
    pub(crate) async fn try_commit(
        &self,
        messages: &[Staged],
        partitions: &dyn Partitions,
        is_clear: impl Fn(&Staged) -> bool,
    ) -> bool {
        let bytes: usize =
            messages.iter().map(|message| message.payload.len() + message.headers.size()).sum();
        let fits = (LEAST_BYTES..=MOST_BYTES).contains(&bytes);
        let Some(first) = of_one_partition(messages).filter(|_| fits) else { return false };
        let may_go = || self.slow.load(Ordering::Acquire) == 0 && is_clear(first);
        if !may_go() {
            return false;
        }
        let Ok(Ok(slot)) = timeout(PATIENCE, Arc::clone(&self.slots).acquire_owned()).await else {
            return false;
        };
        if !may_go() {
            return false;
        }
        let Some(log) = partitions.open_log(&first.topic, first.id, first.partition) else { return false };
        if log.committing_for().is_some_and(|time| time > PATIENCE) {
            return false;
        }
        let may_take = PATIENCE + Duration::from_millis(bytes as u64 / SLOW_DISK);
        let seen_through = see_through(commit(&log, messages, None), may_take, slot, Arc::clone(&self.slow));
        // Runs to the end even if the producer disconnects, so that the commit keeps its slot while it occupies a
        // worker.
        tokio::spawn(seen_through.in_current_span()).await.unwrap_or(false)
    }
}

/// Waits for the commit. On any error, the produce log takes the messages and the dispatcher deals with the partition.
async fn see_through(
    mut commit: Commit,
    may_take: Duration,
    _slot: OwnedSemaphorePermit,
    slow: Arc<AtomicUsize>,
) -> bool {
    let outcome = match timeout(may_take, &mut commit).await {
        Ok(outcome) => outcome,
        Err(_) => {
            let _slow = Slow::new(&slow);
            commit.await
        }
    };
    outcome.is_ok()
}

/// Returns the first message if all are for the same partition.
fn of_one_partition(messages: &[Staged]) -> Option<&Staged> {
    let first = messages.first()?;
    let is_there = |message: &Staged| {
        message.partition == first.partition && message.id == first.id && message.topic == first.topic
    };
    messages.iter().all(is_there).then_some(first)
}
