//! Writes the checkpoint to disk and deletes the produce log segments behind it.
//!
//! The file may lag behind the lanes but is never ahead of them. Segments are deleted only behind a durable
//! checkpoint, so a start always finds its checkpoint within the log.

use std::{sync::Arc, time::Duration};

use narad_core::{Error, format::Offset, log::Log, runtime::Runtime};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until, timeout_at},
};

use crate::{
    lanes::Lanes,
    log::{
        checkpoint::CheckpointFile,
        commit_notes::CommitNotes,
        retention::{AGE_CHECK, DoneSegments, sweep_below},
    },
};

/// The minimum interval between two writes while messages wait. After a kill, the messages dispatched since the last
/// write are dispatched again.
const REST: Duration = Duration::from_millis(3);

/// Writes the checkpoint of the lanes to disk whenever it moves.
#[derive(Debug)]
pub(crate) struct CheckpointTask {
    pub(crate) runtime: Runtime,
    pub(crate) produce_log: Log,
    pub(crate) lanes: Arc<Lanes>,
    pub(crate) file: Mutex<CheckpointFile>,
    pub(crate) commit_notes: Option<Arc<CommitNotes>>,
    pub(crate) retention: Arc<DoneSegments>,
    /// Tells that a commit has found the disk full. Finished messages may have to make room.
    pub(crate) disk_full: Notify,
    /// How often the checkpoint is synced while it advances.
    pub(crate) interval: Duration,
}

impl CheckpointTask {
    /// Runs until the lanes stop, then writes and syncs the last value. The file has the checkpoint `written`.
    pub(crate) async fn run(self: Arc<Self>, mut written: Offset) {
        // When to sync the last write, or to retry a failed one.
        let mut sync_at = self.retention.is_short_of_room().then(Instant::now);
        // When to sync without a write, so that segments are deleted by age.
        let mut age_check_at = Instant::now() + AGE_CHECK;
        let mut failing = false;
        loop {
            let (changed, is_last) = (self.lanes.changed(), self.lanes.has_stopped());
            let checkpoint = self.lanes.checkpoint();
            let due = is_last || sync_at.is_some_and(|at| at <= Instant::now());
            if checkpoint != written || due {
                match self.write(checkpoint, due).await {
                    Ok(()) => (written, failing) = (checkpoint, false),
                    // Log only the first failure.
                    Err(error) if !std::mem::replace(&mut failing, true) => {
                        tracing::error!(%error, %checkpoint, "the checkpoint cannot be written; trying again");
                    }
                    Err(_) => {}
                }
                // A failed sync must be retried like a failed write.
                let owed = !due || failing;
                sync_at = owed.then(|| sync_at.filter(|_| !due).unwrap_or(Instant::now() + self.interval));
            }
            if is_last {
                return;
            }
            let has_finished = self.produce_log.oldest_offset() < written;
            let rests_until = Instant::now() + REST;
            let moved = async {
                changed.await;
                _ = timeout_at(rests_until, self.lanes.emptied()).await;
            };
            tokio::select! {
                () = moved => {}
                () = sleep_until(sync_at.unwrap_or(rests_until)), if sync_at.is_some() => {}
                () = self.disk_full.notified(), if sync_at.is_none() => sync_at = Some(Instant::now() + self.interval),
                () = sleep_until(age_check_at), if sync_at.is_none() && has_finished => {
                    sync_at = Some(age_check_at);
                    age_check_at = Instant::now() + AGE_CHECK;
                }
            }
        }
    }

    /// Makes sure that no start repeats a message below `end` that is in its partition. Waits until the others are
    /// parked.
    pub(crate) async fn sync_past(self: &Arc<Self>, end: Offset) -> Result<(), Error> {
        let checkpoint = self.lanes.checkpoint_from(end).await;
        self.write(checkpoint, true).await
    }

    /// Makes the checkpoint of a closed produce log durable.
    pub(crate) async fn sync_closed(self: &Arc<Self>, checkpoint: Offset) -> Result<(), Error> {
        let task = Arc::clone(self);
        let work = move || {
            let mut file = task.file.lock();
            file.advance(checkpoint)?;
            file.sync()
        };
        self.runtime.run_blocking(&self.produce_log.identity().name, work).await
    }

    /// Writes the checkpoint. If `sync` is true, or the disk needs the room, also makes it durable and deletes the
    /// segments behind it.
    pub(crate) async fn write(self: &Arc<Self>, checkpoint: Offset, sync: bool) -> Result<(), Error> {
        // Without the releases, a start could repeat a parked message, and not the later ones. So the checkpoint stays
        // where it is. The segments behind it still go, because a full disk needs their room.
        let released = self.lanes.write_releases().await;
        // The file never goes back, so zero leaves it as it is.
        let checkpoint = if released.is_ok() { checkpoint } else { Offset::ZERO };
        let task = Arc::clone(self);
        let work = move || {
            let mut file = task.file.lock();
            let checkpoint = file.advance(checkpoint)?;
            if let Some(commit_notes) = &task.commit_notes {
                commit_notes.pass(checkpoint);
            }
            if task.retention.make_room(&task.produce_log, checkpoint) || sync {
                task.retention.measure(&**task.runtime.disk(), &task.produce_log);
                file.sync()?;
                task.lanes.note_durable(checkpoint);
                sweep_below(&task.produce_log, checkpoint);
            }
            released
        };
        self.runtime.run_blocking(&self.produce_log.identity().name, work).await
    }
}
