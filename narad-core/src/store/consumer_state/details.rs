//! Stores delivery counts, delivery times, key order and dead letters in `consumer.details-0` and `consumer.details-1`.
//! The files are created only when there is something to store.
//!
//! One file is the anchor, which is known to be durable. The other is the window, which is overwritten. The anchor is
//! never written to, so the newest durable details survive every crash.

use std::{
    fmt::Debug,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use super::{Files, Step, TICK, TrackedPosition, topic::Change};
use crate::{
    Error, Result,
    disk::{Disk, DiskExt, File, FileExt, FileKind},
    format::DetailsRecord,
    identity::PartitionId,
    store::{
        Store, TopicSpec,
        files::{kind, open_or_create, sync_dir},
        layout::PartitionPaths,
    },
};

/// Larger details are written less often: at most this many bytes per second.
const BYTES_PER_SECOND: u64 = 1 << 20;
/// Most bytes of large details per second for all partitions together. A bucket gets each write, ahead of later messages.
const STORE_BYTES_PER_SECOND: u64 = 4 << 20;
/// Details up to this size cost no more than a position, and never wait for those of other partitions.
const SMALL: u64 = 4096;

/// Limits the large details of all partitions. It changes only between passes, so no partition is always last.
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
}

impl Store {
    /// Makes the recorded positions and details of a topic survive a power loss. Blocking. Not promised.
    ///
    /// # Errors
    /// A file of this topic could not be written. The store keeps trying.
    #[doc(hidden)]
    pub fn sync_positions(&self, spec: &TopicSpec) -> Result<()> {
        let store = &*self.inner;
        store.check_open()?;
        store.committer.pass_over(store, store.now(), true, |topic| topic.directory.name == spec.name).1
    }

    /// Notes that the details of a partition's consumers have changed. The store gets them from `details` at write
    /// time. It writes them as promptly as a position ([`record_position`](Self::record_position)), but at most 1 MiB
    /// per second, and 4 MiB per second for all partitions with more than 4 KiB.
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
        store.check_open()?;
        spec.check(partition)?;
        let topic = store.topics.get_or_create(&spec.name)?;
        let guarded = topic.directory.lock_partition(partition);
        let Some(paths) = guarded.existing(store, spec.incarnation)? else {
            return Ok(Vec::new());
        };
        let newest = newest(read(&**store.runtime.disk(), &paths)?);
        Ok(newest.map(|(_, record)| record.content).unwrap_or_default())
    }
}

#[derive(Debug)]
pub(super) struct DetailsFiles {
    files: [(Box<dyn File>, PathBuf); 2],
    /// The index of the file that is written. The other one is the anchor.
    window: usize,
    sequence: u64,
    /// The record in the window, until it is synced.
    unsynced: Option<DetailsRecord>,
    /// True if its sync has failed. Its pages then look clean, so it must be written again.
    has_failed: bool,
}

impl DetailsFiles {
    /// Opens both files. Creates them only if there are details to write.
    fn open(disk: &dyn Disk, paths: &PartitionPaths, content: &[u8]) -> Result<Option<Self>> {
        let newest = newest(read(disk, paths)?);
        if newest.is_none() && content.is_empty() {
            return Ok(None);
        }
        let [first, second] = paths.consumer_details();
        let files = [(open_or_create(disk, &first)?, first), (open_or_create(disk, &second)?, second)];
        let (anchor, before) = newest.unwrap_or((1, DetailsRecord::default()));
        let mut details =
            Self { files, window: anchor, sequence: before.sequence, unsynced: None, has_failed: false };
        // Make the newest details durable. If they were only in the page cache, they could not serve as the anchor.
        details.put(&before)?;
        details.sync()?;
        sync_dir(disk, paths.dir())?;
        Ok(Some(details))
    }

    /// Writes the details to the window, in the page cache. After an error they must be written again.
    fn write(&mut self, content: Vec<u8>) -> Result<()> {
        self.sequence = self.sequence.saturating_add(1);
        let record = DetailsRecord { sequence: self.sequence, content };
        self.put(&record)?;
        self.unsynced = Some(record);
        Ok(())
    }

    fn put(&self, record: &DetailsRecord) -> Result<()> {
        let (file, path) = self.window();
        file.write_all_at(&record.encode(), 0).map_err(|(_, error)| Error::io("write", path, error))
    }

    /// Makes the window durable. It becomes the anchor, and the old anchor the window.
    pub(super) fn sync(&mut self) -> Result<()> {
        if let Some(record) = self.unsynced.as_ref().filter(|_| self.has_failed) {
            self.put(record)?;
        }
        let (file, path) = self.window();
        let synced = file.sync_data().map_err(|error| Error::io("fsync", path, error));
        self.has_failed = synced.is_err();
        synced?;
        (self.window, self.unsynced) = (1 - self.window, None);
        Ok(())
    }

    /// Returns true if something was written since the last sync.
    pub(super) fn is_unsynced(&self) -> bool {
        self.unsynced.is_some()
    }

    fn window(&self) -> &(Box<dyn File>, PathBuf) {
        let [first, second] = &self.files;
        if self.window == 0 { first } else { second }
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
        let due = files.details_due.max(files.has_large_details.then_some(step.allowance.due));
        if due.is_some_and(|due| !step.has_reached(due)) || (!step.may_sync() && files.details.is_none()) {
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
        if is_first {
            // Positions can leave out settled offsets from now on, because the details have them.
            open.sync()?;
        }
        files.details = Some(open);
        let interval = step.store.options.consumer_commit_interval;
        files.sync_due.get_or_insert(self.next_sync(step.now, interval));
        files.details_due = Some(step.now.saturating_add(time_for(len, BYTES_PER_SECOND).max(TICK)));
        files.has_large_details = len > SMALL;
        if files.has_large_details {
            step.allowance.written.fetch_add(len, Ordering::Relaxed);
        }
        Ok(true)
    }
}

pub(super) fn read(disk: &dyn Disk, paths: &PartitionPaths) -> Result<[Option<DetailsRecord>; 2]> {
    let [first, second] = paths.consumer_details();
    let read = |path: PathBuf| match kind(disk, &path)? {
        None => Ok(None),
        Some(FileKind::File) => {
            let len = disk.metadata(&path).map_err(|error| Error::io("stat", &path, error))?.len;
            let bytes = disk.read_small(&path, usize::try_from(len).unwrap_or(usize::MAX));
            let record = DetailsRecord::decode(&bytes.map_err(|error| Error::io("read", &path, error))?);
            if record.is_none() && len > 0 {
                tracing::warn!(file = %path.display(), "no valid details in it; passed over");
            }
            Ok(record)
        }
        Some(_) => {
            tracing::warn!(file = %path.display(), "not a regular file; passed over");
            Ok(None)
        }
    };
    Ok([read(first)?, read(second)?])
}

/// Returns the record with the higher sequence and the index of its file.
fn newest([first, second]: [Option<DetailsRecord>; 2]) -> Option<(usize, DetailsRecord)> {
    let found = [(0, first), (1, second)].into_iter().filter_map(|(index, record)| Some((index, record?)));
    found.max_by_key(|(_, record)| record.sequence)
}
