//! Writes the checkpoint to disk and deletes the produce log segments behind it.
//!
//! The file may lag behind the dispatcher but is never ahead of it. Segments are deleted only behind a durable
//! checkpoint, so a start always finds its checkpoint within the log.

use std::{sync::Arc, time::Duration};

use narad_core::{Error, format::Offset, log::Log, runtime::Runtime};
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use crate::{backlog::Backlog, log::checkpoint::CheckpointFile, log::commit_notes::CommitNotes};

/// The minimum interval between two writes while messages wait. After a kill, the messages dispatched since the last
/// write are dispatched again.
const REST: Duration = Duration::from_millis(3);

/// Writes the checkpoints that it receives on a channel to disk.
#[derive(Debug)]
pub(crate) struct CheckpointTask {
    pub(crate) runtime: Runtime,
    pub(crate) produce_log: Log,
    pub(crate) backlog: Arc<Backlog>,
    pub(crate) file: Arc<Mutex<CheckpointFile>>,
    pub(crate) commit_notes: Option<Arc<CommitNotes>>,
    /// How often the checkpoint is synced while it advances.
    pub(crate) interval: Duration,
}

impl CheckpointTask {
    /// Runs until the sender is dropped, then writes and syncs the last value.
    pub(crate) async fn run(self, mut advanced: watch::Receiver<Offset>) {
        let mut written = *advanced.borrow_and_update();
        // When to sync the last write, or to retry a failed one.
        let mut sync_at: Option<Instant> = None;
        let (mut failing, mut rests_until) = (false, Instant::now());
        loop {
            let moved = self.moved(&mut advanced, rests_until);
            let open = tokio::select! {
                open = moved => open,
                () = sleep_until(sync_at.unwrap_or_else(Instant::now)), if sync_at.is_some() => true,
            };
            let checkpoint = *advanced.borrow_and_update();
            let due = !open || sync_at.is_some_and(|at| at <= Instant::now());
            if checkpoint != written || due {
                match self.write(checkpoint, due).await {
                    Ok(()) => (written, failing) = (checkpoint, false),
                    // Log only the first failure.
                    Err(error) if !std::mem::replace(&mut failing, true) => {
                        tracing::error!(%error, %checkpoint, "the checkpoint cannot be written; trying again");
                    }
                    Err(_) => {}
                }
                let now = Instant::now();
                let later = now + self.interval;
                rests_until = now + REST;
                // A failed sync must be retried like a failed write.
                let owed = !due || failing || written != checkpoint;
                sync_at = owed.then(|| sync_at.filter(|_| !due).unwrap_or(later));
            }
            if !open {
                return;
            }
        }
    }

    /// Waits for the next checkpoint to write. While messages wait, it delays until `rests_until` and takes the latest
    /// one. Returns false if this is the final checkpoint.
    async fn moved(&self, advanced: &mut watch::Receiver<Offset>, rests_until: Instant) -> bool {
        let mut open = advanced.changed().await.is_ok();
        while open && self.backlog.len(self.produce_log.high_watermark()) > 0 {
            open = tokio::select! {
                changed = advanced.changed() => changed.is_ok(),
                () = sleep_until(rests_until) => return true,
            };
        }
        open
    }

    /// Writes the checkpoint. If `sync` is true, also makes it durable and deletes the segments behind it.
    async fn write(&self, checkpoint: Offset, sync: bool) -> Result<(), Error> {
        let (file, produce_log) = (Arc::clone(&self.file), self.produce_log.clone());
        let commit_notes = self.commit_notes.clone();
        let work = move || {
            let mut file = file.lock();
            file.write(checkpoint)?;
            if let Some(commit_notes) = commit_notes {
                commit_notes.pass(checkpoint);
            }
            if sync {
                file.sync()?;
                let done = checkpoint.get().checked_sub(1).and_then(Offset::new);
                if let Err(error) = produce_log.sweep(done) {
                    tracing::warn!(%error, "old segments of the produce log could not be deleted");
                }
            }
            Ok(())
        };
        self.runtime.run_blocking(&self.produce_log.identity().name, work).await
    }
}
