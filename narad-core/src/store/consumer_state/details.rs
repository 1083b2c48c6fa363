//! Stores delivery counts, delivery times, key order and dead letters in `consumer.details-0` and `consumer.details-1`.
//! The files are created only when there is something to store.
//!
//! Writing all details takes time in proportion to their size. So once they are large, only their changes are written.

use std::{
    fmt::Debug,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use super::{
    Effort, Files, Step, TICK, TrackedPosition,
    details_files::{DetailsFiles, newest, read},
    topic::Change,
};
use crate::{
    Result,
    identity::PartitionId,
    store::{Store, TopicSpec, layout::PartitionPaths},
};

/// Larger details are written whole less often: at most this many bytes per second.
const BYTES_PER_SECOND: u64 = 1 << 20;
/// Most bytes of large details per second for all partitions together. A bucket gets each write, ahead of later messages.
const STORE_BYTES_PER_SECOND: u64 = 4 << 20;
/// Details up to this size cost no more than a position, and never wait for those of other partitions.
pub(super) const SMALL: u64 = 4096;

/// Limits the large details of all partitions. It changes only between passes, so no partition is always last.
/// Those that stay open do not count. They are rarely written whole, and all others would then wait for long.
#[derive(Debug, Default)]
pub(super) struct Allowance {
    due: Duration,
    /// The bytes of the running pass.
    written: AtomicU64,
}

impl Allowance {
    pub(super) fn end_pass(&mut self, now: Duration) {
        let written = std::mem::take(self.written.get_mut());
        self.due = self.due.max(now.saturating_add(time_for(written, STORE_BYTES_PER_SECOND)));
    }
}

fn time_for(bytes: u64, per_second: u64) -> Duration {
    Duration::from_millis(bytes.saturating_mul(1000) / per_second)
}

/// Encodes consumer state beyond a [`ConsumerPosition`](super::ConsumerPosition), such as delivery counts.
pub trait ConsumerDetails: Debug + Send + Sync + 'static {
    /// Returns the current details, or nothing if there are none. Called by threads of the store, for several
    /// partitions at once. Must not do I/O.
    fn encode(&self) -> Vec<u8>;

    /// Returns what has changed since the last call of either method. The store keeps it behind what they have returned,
    /// and [`Store::consumer_details`] returns it all in one piece. With `None`, the store calls [`encode`](Self::encode).
    fn encode_changes(&self) -> Option<Vec<u8>> {
        None
    }
}

impl Store {
    /// Makes the recorded positions and details of a topic survive a power loss. Blocking.
    ///
    /// # Errors
    /// A file of this topic could not be written. The store keeps trying.
    pub fn sync_positions(&self, spec: &TopicSpec) -> Result<()> {
        let store = &*self.inner;
        store.check_open()?;
        store.committer.pass_over(store, store.now(), true, |topic| topic.directory.name == spec.name).1
    }

    /// Notes that the details of a partition's consumers have changed. The store gets them from `details` at write
    /// time. It writes them as promptly as a position ([`record_position`](Self::record_position)). Of more than
    /// 4 KiB it writes the [changes](ConsumerDetails::encode_changes), or else at most 1 MiB per second. Details
    /// of up to 128 KiB also share a limit of 4 MiB per second for all partitions.
    /// They are exact on disk after [`close`](Self::close). A crash before that leaves earlier details.
    pub fn record_details(
        &self,
        spec: &TopicSpec,
        partition: PartitionId,
        details: Arc<dyn ConsumerDetails>,
    ) {
        self.inner.record(spec, partition, Change::Details(details));
    }

    /// Returns the details that are on disk. Empty if there are none. Blocking; creates nothing.
    ///
    /// # Errors
    /// As [`consumer_position`](Self::consumer_position).
    pub fn consumer_details(&self, spec: &TopicSpec, partition: PartitionId) -> Result<Vec<u8>> {
        let store = &*self.inner;
        let topic = store.topic_of(spec, partition)?;
        let guarded = topic.directory.lock_partition(partition);
        let Some(paths) = guarded.existing(store, spec.incarnation)? else {
            return Ok(Vec::new());
        };
        let newest = newest(read(&**store.runtime.disk(), &paths)?);
        Ok(newest.map(|(_, stored)| stored.content).unwrap_or_default())
    }
}

impl TrackedPosition {
    /// Writes `details`, if given. Returns `false` if they must be written later: the files cannot be opened now, or large
    /// details were written a short time ago.
    pub(super) fn write_details(
        &self,
        files: &mut Files,
        step: Step<'_>,
        details: Option<&dyn ConsumerDetails>,
    ) -> Result<bool> {
        let Some(details) = details else { return Ok(true) };
        // Closed files take no changes, so these would have to wait as long as the whole details.
        let own_due = files.details_due.filter(|_| files.details.is_some());
        let due = own_due.max(files.has_large_details.then_some(step.allowance.due));
        let is_due = due.is_none_or(|due| step.has_reached(due));
        let takes_changes = |open: &DetailsFiles| {
            open.can_append() && !(open.has_many_changes() && is_due && step.may_sync())
        };
        if files.has_large_details
            && step.effort != Effort::Everything
            && files.details.as_ref().is_some_and(takes_changes)
            && let Some(changes) = details.encode_changes()
            && let Some(mut open) = files.details.take()
        {
            // After an error the files stay closed, so the details are written whole.
            open.append(changes)?;
            files.details = Some(open);
            self.plan_sync(files, step, false);
            return Ok(true);
        }
        if !is_due || (!step.may_sync() && files.details.is_none()) {
            return Ok(false);
        }
        let content = details.encode();
        let len = content.len() as u64;
        let (mut open, is_first) = match files.details.take() {
            Some(open) => (open, false),
            None => {
                let open = |paths: &PartitionPaths| {
                    DetailsFiles::open(&**step.store.runtime.disk(), paths, &content)
                };
                match self.access(step, open)? {
                    Some(Some(open)) => (open, true),
                    Some(None) => return Ok(true),
                    None => return Ok(false),
                }
            }
        };
        open.write(content)?;
        // After the first write, positions can leave out settled offsets. After a large one, changes can follow.
        if is_first || (len > SMALL && step.may_sync()) {
            open.sync()?;
        }
        files.details = Some(open);
        self.plan_sync(files, step, len <= SMALL);
        files.details_due = Some(step.now.saturating_add(time_for(len, BYTES_PER_SECOND).max(TICK)));
        files.has_large_details = len > SMALL;
        if files.has_large_details && !files.keeps_details_open() {
            step.allowance.written.fetch_add(len, Ordering::Relaxed);
        }
        Ok(true)
    }
}
