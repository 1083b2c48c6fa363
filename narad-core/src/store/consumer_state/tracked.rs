//! Tracks one partition's consumer position in memory, and writes it to its files.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;

use super::{ConsumerDetails, ahead::AheadFile, details::Allowance, details_files::DetailsFiles};
use crate::{
    Result,
    format::{Offset, encode_consumer_offset},
    identity::{Incarnation, PartitionId},
    store::{Inner, directory::Directory, files, layout::PartitionPaths},
};

/// How often a changed position is written to the page cache.
pub(in crate::store) const TICK: Duration = Duration::from_millis(100);
/// How far `consumer.offset` may lag while the store is open.
const LEVEL_INTERVAL: Duration = Duration::from_secs(30);
/// How often the files are synced while the journal has their content.
const JOURNALED_SYNC: Duration = Duration::from_secs(30);
/// How long the files stay open after the last ack. Opening them again takes two fsyncs.
const STAY_OPEN: Duration = Duration::from_secs(30);
/// The delay before a failed write of a position is retried. It is constant: once the disk works again, a crash loses
/// no more progress than usual, however long the disk was failing.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The position of a partition's consumers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ConsumerPosition {
    /// The highest offset at and below which everything is settled; `None` if nothing is.
    pub frontier: Option<Offset>,
    /// Offsets settled above the frontier, ascending.
    pub acked: Vec<Offset>,
}

/// The position of a partition's consumers, and how recovery had to correct it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct RecoveredPosition {
    /// The position. If the log is open, it lies within the log's bounds.
    pub position: ConsumerPosition,
    /// Records that retention deleted before they were settled, since the position was last written. Reported once.
    pub lost: u64,
    /// True if the position was beyond the log's end and was moved back. Reported once.
    pub clamped: bool,
}

/// The position of one partition, in memory and on its way to disk.
#[derive(Debug)]
pub(in crate::store) struct TrackedPosition {
    pub(in crate::store) incarnation: Incarnation,
    pub(in crate::store) partition: PartitionId,
    /// Offset of this partition's syncs within the interval, so that not all partitions sync at the same tick.
    phase: u32,
    pub(super) memory: Mutex<Memory>,
    /// Locked by one committer at a time.
    pub(super) files: Mutex<Files>,
}

#[derive(Debug, Default)]
pub(super) struct Memory {
    /// `None` if only the details were recorded.
    pub(super) position: Option<ConsumerPosition>,
    /// True if the position is newer than the one last written to `consumer.ahead`.
    pub(super) dirty: bool,
    /// The source of the details, if they are newer than those on disk.
    pub(super) details: Option<Arc<dyn ConsumerDetails>>,
    /// True if the committer has it on its list.
    pub(super) queued: bool,
    /// True if its incarnation is gone: nothing more is written.
    pub(super) retired: bool,
}

#[derive(Debug, Default)]
pub(super) struct Files {
    pub(super) ahead: Option<AheadFile>,
    pub(super) details: Option<DetailsFiles>,
    /// The earliest time to write whole details again.
    pub(super) details_due: Option<Duration>,
    /// True if the last details counted against the [`Allowance`].
    pub(super) has_large_details: bool,
    pub(super) sync_due: Option<Duration>,
    level_due: Option<Duration>,
    close_due: Option<Duration>,
    /// When to retry a failed step.
    retry_at: Option<Duration>,
    /// Failures since the last success.
    failures: u32,
}

/// The arguments of a step.
#[derive(Clone, Copy)]
pub(super) struct Step<'a> {
    pub(super) store: &'a Inner,
    pub(super) directory: &'a Directory,
    pub(super) allowance: &'a Allowance,
    pub(super) now: Duration,
    pub(super) effort: Effort,
}

/// How much a step does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effort {
    /// Write only to files that are open, and sync nothing.
    WritesOnly,
    /// Do what is due, without waiting for the partition's guard.
    Due,
    /// Write and sync everything now.
    Everything,
}

impl Step<'_> {
    /// Returns true if work that is due at `time` need not wait any longer.
    pub(super) fn has_reached(&self, time: Duration) -> bool {
        self.effort == Effort::Everything || time <= self.now
    }

    pub(super) fn may_sync(&self) -> bool {
        self.effort != Effort::WritesOnly
    }
}

impl TrackedPosition {
    pub(in crate::store) fn new(incarnation: Incarnation, partition: PartitionId, phase: u32) -> Self {
        Self { incarnation, partition, phase, memory: Mutex::default(), files: Mutex::default() }
    }

    pub(in crate::store) fn position(&self) -> Option<ConsumerPosition> {
        self.memory.lock().position.clone()
    }

    /// Stops all writes and closes the files. If a step is running, it closes them at its end.
    pub(in crate::store) fn retire(&self) {
        {
            let mut memory = self.memory.lock();
            (memory.retired, memory.details) = (true, None);
        }
        if let Some(mut files) = self.files.try_lock() {
            files.close();
        }
    }

    /// Returns true if it has failed repeatedly, so that the failure is already logged.
    pub(super) fn keeps_failing(&self) -> bool {
        self.files.lock().failures > 1
    }

    /// Runs one step by the clock. Returns when the next one is due, or `None` once the files are written and closed.
    pub(super) fn step(&self, step: Step<'_>) -> (Option<Duration>, Result<()>) {
        let now = step.now;
        let mut files = self.files.lock();
        if let Some(later) = files.retry_at.filter(|&at| !step.has_reached(at) || !step.may_sync()) {
            return (Some(later), Ok(()));
        }
        let (position, dirty, details) = {
            let mut memory = self.memory.lock();
            if memory.retired {
                return (None, Ok(()));
            }
            (memory.position.clone(), std::mem::take(&mut memory.dirty), memory.details.take())
        };
        if dirty {
            files.level_due.get_or_insert(now.saturating_add(LEVEL_INTERVAL));
            files.close_due = Some(now.saturating_add(STAY_OPEN));
        }
        files.close_due.take_if(|due| step.has_reached(*due));
        // Write the details first: a position may omit settled offsets that the details contain.
        let detailed = self.write_details(&mut files, step, details.as_deref());
        let stays_open = files.keeps_details_open() || details.is_some() && files.has_large_details;
        if stays_open && step.effort != Effort::Everything {
            files.close_due = Some(now.saturating_add(STAY_OPEN));
        }
        let written = self.write_ahead(&mut files, step, position.as_ref().filter(|_| dirty));
        let synced = files.sync(step);
        // A broken consumer.ahead must not stop consumer.offset from being written.
        let levelled = self.level(&mut files, step, position.as_ref());
        let mut memory = self.memory.lock();
        if memory.retired {
            files.close();
            return (None, Ok(()));
        }
        let outcome = detailed.and_then(|detailed| Ok((detailed, written?))).and_then(|done| {
            synced?;
            levelled.map(|()| done)
        });
        match outcome {
            Ok((detailed, written)) => {
                (files.retry_at, files.failures) = (None, 0);
                memory.dirty |= !written;
                if !detailed && memory.details.is_none() {
                    memory.details = details;
                }
                let soon = now.saturating_add(TICK);
                let rewrite = memory.dirty.then_some(soon);
                let details = memory.details.is_some().then_some(soon);
                let next = [rewrite, details, files.sync_due, files.level_due, files.close_due]
                    .into_iter()
                    .flatten()
                    .min();
                if next.is_none() {
                    files.close();
                }
                (next, Ok(()))
            }
            Err(error) => {
                // The content on disk is unknown now: write everything again.
                memory.dirty = memory.position.is_some();
                if memory.details.is_none() {
                    memory.details = details;
                }
                let retry_at = now.saturating_add(RETRY_INTERVAL);
                (files.retry_at, files.failures) = (Some(retry_at), files.failures.saturating_add(1));
                (Some(retry_at), Err(error))
            }
        }
    }

    /// Writes `position`, if given, to the window. Returns `false` if opening the file now would delay other
    /// partitions.
    fn write_ahead(
        &self,
        files: &mut Files,
        step: Step<'_>,
        position: Option<&ConsumerPosition>,
    ) -> Result<bool> {
        if let Some(position) = position {
            let ahead = match files.ahead.take() {
                Some(ahead) => ahead,
                None => {
                    let open = |paths: &PartitionPaths| AheadFile::open(&**step.store.runtime.disk(), paths);
                    let Some(ahead) = self.access(step, open)? else { return Ok(false) };
                    ahead
                }
            };
            files.ahead.insert(ahead).write(position)?;
            self.plan_sync(files, step, true);
        }
        Ok(true)
    }

    /// Writes the frontier to `consumer.offset` if that is due.
    fn level(&self, files: &mut Files, step: Step<'_>, position: Option<&ConsumerPosition>) -> Result<()> {
        let is_due = files.level_due.is_some_and(|due| step.has_reached(due));
        let Some(position) = position.filter(|_| is_due) else { return Ok(()) };
        let disk = &**step.store.runtime.disk();
        let open = |paths: &PartitionPaths| {
            Ok((files::open_or_create(disk, &paths.consumer_offset())?, paths.clone()))
        };
        let Some((file, paths)) = self.access(step, open)? else {
            files.level_due = Some(step.now.saturating_add(TICK));
            return Ok(());
        };
        files::overwrite(&*file, &encode_consumer_offset(position.frontier), &paths.consumer_offset())?;
        files::sync_dir(disk, paths.dir())?;
        files.level_due = None;
        Ok(())
    }

    /// Opens a file of the partition under the partition's guard, once the directory is known to belong to this
    /// incarnation. Returns `None` if the step may not sync, the guard is taken, or the position is retired.
    pub(super) fn access<T>(
        &self,
        step: Step<'_>,
        open: impl FnOnce(&PartitionPaths) -> Result<T>,
    ) -> Result<Option<T>> {
        let Step { store, directory, .. } = step;
        let is_retired = || self.memory.lock().retired;
        let guarded = match step.effort {
            Effort::WritesOnly => None,
            Effort::Due => match directory.try_lock_partition(self.partition) {
                Some(guarded) if !is_retired() => guarded.try_claim(store, self.incarnation)?,
                _ => None,
            },
            Effort::Everything => {
                let lock = directory.lock_partition(self.partition);
                (!is_retired()).then_some(lock)
            }
        };
        let Some(mut guarded) = guarded else { return Ok(None) };
        let paths = guarded.prepare(store, self.incarnation)?;
        open(&paths).map(Some)
    }

    /// Returns how many files are open.
    pub(super) fn held_files(&self) -> usize {
        let files = self.files.lock();
        usize::from(files.ahead.is_some()) + 2 * usize::from(files.details.is_some())
    }

    /// Closes the files after syncing them. A later sync through another descriptor might not report a write failure.
    /// Very large details stay open.
    pub(super) fn release_files(&self) -> Result<()> {
        let mut files = self.files.lock();
        if files.keeps_details_open() {
            return Ok(());
        }
        if let Err(error) = files.sync_written() {
            self.memory.lock().dirty = true;
            return Err(error);
        }
        files.close();
        Ok(())
    }

    /// Plans the sync of a write. It can wait longer if a journal takes what was written.
    pub(super) fn plan_sync(&self, files: &mut Files, step: Step<'_>, fits_journal: bool) {
        let least =
            if fits_journal && step.store.journals_positions() { JOURNALED_SYNC } else { Duration::ZERO };
        let due = self.next_sync(step.now, step.store.options.consumer_commit_interval.max(least));
        files.sync_due = Some(files.sync_due.map_or(due, |planned| planned.min(due)));
    }

    /// Returns when this partition's next sync is due, at most one interval away.
    fn next_sync(&self, now: Duration, interval: Duration) -> Duration {
        let interval_ms = u64::try_from(interval.as_millis()).unwrap_or(u64::MAX).max(1);
        let tick_ms = TICK.as_millis() as u64;
        let phase_ms = (u64::from(self.phase) * tick_ms) % interval_ms;
        let now_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        let into = now_ms.wrapping_add(interval_ms - phase_ms) % interval_ms;
        Duration::from_millis(now_ms.saturating_add(interval_ms - into))
    }
}

impl Files {
    /// Returns true if the details are so large that they stay open, however long nothing changes.
    pub(super) fn keeps_details_open(&self) -> bool {
        self.details.as_ref().is_some_and(DetailsFiles::is_slow_to_open)
    }

    /// Syncs what was written, if that is due.
    pub(super) fn sync(&mut self, step: Step<'_>) -> Result<()> {
        if step.may_sync() && self.sync_due.is_some_and(|due| step.has_reached(due)) {
            self.sync_written()?;
            self.sync_due = None;
        }
        Ok(())
    }

    fn sync_written(&mut self) -> Result<()> {
        if let Some(details) = &mut self.details {
            details.sync()?;
        }
        if let Some(ahead) = self.ahead.as_mut().filter(|ahead| ahead.is_unsynced()) {
            ahead.sync()?;
        }
        Ok(())
    }

    fn close(&mut self) {
        (self.ahead, self.details) = (None, None);
    }
}
