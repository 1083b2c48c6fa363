//! Tracks whether the produce log works, and reopens it after a failure.

use std::sync::{
    Arc, Weak,
    atomic::{AtomicBool, Ordering},
};

use backon::{BackoffBuilder, ExponentialBuilder};
use narad_core::{Error, log::Log, runtime::Runtime};
use parking_lot::Mutex;

use crate::{ProduceLogError, ProduceLogOptions};

/// The health of the produce log.
#[derive(Debug, Default)]
pub(crate) struct Health {
    /// Why the last commit failed; `None` after a later commit or a reopen succeeds.
    failure: Mutex<Option<Error>>,
    /// True once any commit has failed. Until then, a commit that succeeds takes no lock.
    has_ever_failed: AtomicBool,
    /// True while the produce log is poisoned: it takes nothing until it is reopened.
    healing: AtomicBool,
}

impl Health {
    /// Returns why the produce log does not work, or `None` if it does.
    pub(crate) fn failure(&self) -> Option<Error> {
        self.failure.lock().clone()
    }

    /// Returns the error for producers while the produce log waits to be reopened.
    pub(crate) fn refusal(&self) -> Option<ProduceLogError> {
        if !self.healing.load(Ordering::Acquire) {
            return None;
        }
        self.failure().map(refuse)
    }

    /// Notes that a commit succeeded.
    pub(crate) fn worked(&self) {
        if self.has_ever_failed.load(Ordering::Acquire) && !self.healing.load(Ordering::Acquire) {
            *self.failure.lock() = None;
        }
    }

    /// Notes that a commit failed. If that poisoned the produce log, starts a task that reopens it, unless one runs
    /// already.
    pub(crate) fn failed(
        self: &Arc<Self>,
        error: &Error,
        produce_log: &Log,
        runtime: &Runtime,
        options: &ProduceLogOptions,
    ) {
        let poisoned = produce_log.is_poisoned();
        let mut failure = self.failure.lock();
        // The second case is a late error of a commit from before a successful reopen.
        if self.healing.load(Ordering::Acquire) || (matches!(error, Error::Poisoned { .. }) && !poisoned) {
            return;
        }
        self.has_ever_failed.store(true, Ordering::Release);
        *failure = Some(error.clone());
        if poisoned {
            self.healing.store(true, Ordering::Release);
            tracing::error!(%error, "the produce log failed; it will be reopened");
            tokio::spawn(heal(Arc::downgrade(self), produce_log.clone(), runtime.clone(), options.clone()));
        }
    }
}

/// Tries to reopen the produce log, with growing pauses, until that works, the log is closed or its owner is dropped.
async fn heal(health: Weak<Health>, produce_log: Log, runtime: Runtime, options: ProduceLogOptions) {
    let waits =
        ExponentialBuilder::new().with_min_delay(options.heal_first).with_max_delay(options.heal_longest);
    for wait in waits.without_max_times().build() {
        tokio::time::sleep(wait).await;
        if produce_log.is_closed() || health.strong_count() == 0 {
            return;
        }
        let reopening = produce_log.clone();
        match runtime.run_blocking(options.name, move || reopening.reopen()).await {
            Ok(()) => break,
            Err(error) => tracing::error!(%error, retry_in = ?wait, "the produce log could not be reopened"),
        }
    }
    tracing::info!("the produce log was reopened and takes messages again");
    let Some(health) = health.upgrade() else { return };
    let mut failure = health.failure.lock();
    *failure = None;
    health.healing.store(false, Ordering::Release);
}

/// Returns the error for a producer whose commit failed with `error`.
pub(crate) fn refuse(error: Error) -> ProduceLogError {
    match error {
        Error::Closed => ProduceLogError::Closed,
        Error::BufferFull { .. } => ProduceLogError::Full,
        error if error.is_disk_full() => ProduceLogError::DiskFull(error),
        error => ProduceLogError::Failed(error),
    }
}
