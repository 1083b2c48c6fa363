//! Decides when to make a checkpoint, delete objects, evict local copies and audit the bucket, and remembers what keeps
//! failing. Each of them goes on while another one fails.

use std::{future::pending, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{plan, state::Shared};
use crate::{Error, store};

/// Make a checkpoint after this time if anything has changed, so that the space of deleted files comes back.
const INTERVAL: Duration = Duration::from_secs(45);
/// How often to check what is due.
const LOOK: Duration = Duration::from_secs(1);
/// The pause after a failure.
const PAUSE: Duration = Duration::from_secs(5);
/// The pause between two audits, for each page of their listing.
const AUDIT: Duration = Duration::from_secs(10);
const PAGE_OBJECTS: usize = 1000;
/// How much longer the next audit waits while nothing changes.
const IDLE_AUDIT: Duration = Duration::from_secs(50);

#[derive(Debug)]
pub(super) struct Upkeep {
    /// The number of checkpoints that this process has confirmed.
    pub(super) checkpoints: u64,
    /// How many of them were cleaned up after.
    cleaned: u64,
    checkpoint_at: Instant,
    /// When the last checkpoint was cleaned up after.
    complete_at: Instant,
    /// True if the last checkpoint could not give up the entries before it.
    is_unfinished: bool,
    /// Why the last checkpoint, clean-up and audit have failed, if they have.
    failures: [Option<String>; 3],
}

/// The work that can fail.
#[derive(Debug, Clone, Copy)]
enum Work {
    Checkpoint,
    CleanUp,
    Audit,
}

impl Upkeep {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        let failures = Default::default();
        Self {
            checkpoints: 0,
            cleaned: 0,
            checkpoint_at: now,
            complete_at: now,
            is_unfinished: false,
            failures,
        }
    }

    pub(super) fn checkpoint_made(&mut self, is_finished: bool) {
        self.checkpoints += 1;
        (self.checkpoint_at, self.is_unfinished) = (Instant::now(), !is_finished);
    }

    /// Notes that everything is deleted that this many checkpoints have superseded.
    pub(super) fn cleaned_up(&mut self, checkpoints: u64) {
        if checkpoints > self.cleaned {
            (self.cleaned, self.complete_at) = (checkpoints, Instant::now());
        }
    }
}

impl Shared {
    /// Does the upkeep until another process takes over.
    pub(super) async fn keep_up(self: Arc<Self>) {
        tokio::select! {
            () = self.keep_checkpoints() => {}
            () = self.keep_cleaning() => {}
            () = self.keep_evicting() => {}
            () = self.keep_completing() => {}
            () = self.keep_auditing() => {}
        }
    }

    async fn keep_checkpoints(self: &Arc<Self>) {
        while !self.state.lock().is_replaced {
            _ = timeout(LOOK, self.log_is_long.notified()).await;
            if self.is_checkpoint_due() {
                self.report(Work::Checkpoint, self.checkpoint().await.map(drop)).await;
            }
        }
    }

    fn is_checkpoint_due(&self) -> bool {
        let now_ms = self.clock.unix_ms();
        let (is_long, log, is_scrub_due) = {
            let state = self.state.lock();
            (state.held.is_long(), state.held.size(), plan::is_scrub_due(&state.tree, now_ms))
        };
        let upkeep = self.upkeep.lock();
        let [failure, ..] = &upkeep.failures;
        let is_late = upkeep.checkpoint_at.elapsed() >= INTERVAL;
        if is_long || upkeep.is_unfinished || self.log.loss().is_some() {
            return true;
        }
        let objects = self.objects.lock();
        is_late
            && (log.entries > 0
                || failure.is_some()
                || objects.is_untidy
                || (is_scrub_due && objects.is_swept))
    }

    async fn keep_cleaning(&self) {
        loop {
            sleep(LOOK).await;
            if self.awaits_clean_up() {
                self.report(Work::CleanUp, self.clean_up().await).await;
            }
        }
    }

    fn awaits_clean_up(&self) -> bool {
        let upkeep = self.upkeep.lock();
        upkeep.cleaned < upkeep.checkpoints || self.objects.lock().has_garbage()
    }

    async fn keep_evicting(self: &Arc<Self>) {
        loop {
            sleep(LOOK).await;
            self.windows.expire();
            self.evict(self.options.keep_local_bytes).await;
        }
    }

    /// Completes the directory of an owner that began without its segments. Never returns.
    async fn keep_completing(self: &Arc<Self>) {
        while self.keeps_inventory() {
            // Each attempt looks at all files, so many fetches share one.
            sleep(LOOK).await;
            if Box::pin(self.complete_copies()).await {
                break;
            }
            self.fewer_copies_missing.notified().await;
        }
        pending().await
    }

    async fn keep_auditing(&self) {
        let mut changes = self.stored.subscribe();
        loop {
            changes.mark_unchanged();
            // The repair of a loss looks for itself.
            while self.log.loss().is_none() && !self.report(Work::Audit, self.audit().await).await {}
            sleep(AUDIT.saturating_mul(self.audit_pages())).await;
            _ = timeout(IDLE_AUDIT, changes.changed()).await;
        }
    }

    fn audit_pages(&self) -> u32 {
        u32::try_from(self.objects.lock().count() / PAGE_OBJECTS + 1).unwrap_or(u32::MAX)
    }

    /// Audits a small bucket. A close is the last chance to repair a loss.
    pub(super) async fn last_audit(&self) {
        if self.audit_pages() == 1 && self.log.loss().is_none() {
            _ = self.audit().await;
        }
    }

    /// Makes the checkpoint of a close.
    pub(super) async fn last_checkpoint(self: &Arc<Self>) -> Result<(), Error> {
        tokio::join!(self.checkpoint(), self.last_audit()).0?;
        self.repair_loss().await
    }

    /// Makes a checkpoint if the bucket has lost an object.
    pub(super) async fn repair_loss(self: &Arc<Self>) -> Result<(), Error> {
        if self.log.loss().is_some() {
            self.checkpoint().await?;
        }
        Ok(())
    }

    /// Notes the outcome of some work. Returns true after a success, and false after a failure and a pause.
    async fn report(&self, work: Work, outcome: Result<(), Error>) -> bool {
        let what = match work {
            Work::Checkpoint => "cannot make a checkpoint",
            Work::CleanUp => "cannot delete old objects",
            Work::Audit => "cannot list objects",
        };
        let failure = outcome.err().map(|error| format!("{what}: {error}"));
        let is_done = failure.is_none();
        if let Some(known) = self.upkeep.lock().failures.get_mut(work as usize) {
            if let (None, Some(error)) = (&known, &failure) {
                tracing::warn!(error, "the upkeep of the bucket fails; trying again");
            }
            *known = failure;
        }
        if !is_done {
            sleep(PAUSE).await;
        }
        is_done
    }

    /// See [`Replica::troubles`](narad_core::internal::Replica::troubles).
    pub(super) fn troubles(&self) -> Vec<String> {
        let writes = self.heartbeat.failure().map(|(_, why)| why);
        let writes = writes.or_else(|| self.log.write_failure.lock().clone());
        let writes = writes.map(|why| format!("cannot write: {why}"));
        let unreadable =
            self.objects.lock().unreadable.values().next().map(|why| format!("cannot read {why}"));
        writes
            .into_iter()
            .chain(self.loss_trouble())
            .chain(unreadable)
            .chain(self.upkeep.lock().failures.iter().flatten().cloned())
            .collect()
    }

    /// See [`Figures::checkpoint_age`](super::Figures::checkpoint_age).
    pub(super) fn checkpoint_age(&self) -> Duration {
        let has_changed = self.state.lock().held.size().entries > 0;
        if has_changed || self.awaits_clean_up() {
            self.upkeep.lock().complete_at.elapsed()
        } else {
            Duration::ZERO
        }
    }

    /// See [`BucketDisk::close_within`](super::BucketDisk::close_within).
    pub(super) async fn close_within(self: &Arc<Self>, time: Duration) -> Result<(), Error> {
        let now = Instant::now();
        let (halfway, end) = (now + time / 2, now + time);
        let give_up = async {
            let changes = self.state.lock().next;
            self.send_until(changes).await?;
            match timeout_at(halfway, Box::pin(self.last_checkpoint())).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::warn!(%error, "no last checkpoint; the next start reads the log"),
                Err(_) => tracing::info!("no time for a last checkpoint; the next start reads the log"),
            }
            self.log.end().await
        };
        timeout_at(end, give_up).await.map_err(|_| Error::Unavailable(store::late()))??;
        // The next owner deletes what is left.
        _ = timeout_at(end.min(Instant::now() + time / 4), self.clean_up()).await;
        Ok(())
    }
}
