//! Sends the owner's heartbeats, so that other processes know that it is alive.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep, sleep_until, timeout},
};

use crate::{Options, SharedLog, store::ATTEMPT};

/// The interval between heartbeats.
pub(crate) const BEAT: Duration = Duration::from_secs(2);
/// The pause after a heartbeat that could not be written.
const RETRY: Duration = Duration::from_millis(500);

/// Since when heartbeats fail, and why the last one did.
type Failure = Arc<Mutex<Option<(Instant, String)>>>;

/// Sends heartbeats until it is dropped.
#[derive(Debug)]
pub(crate) struct Heartbeat {
    task: Option<JoinHandle<()>>,
    failure: Failure,
}

impl Heartbeat {
    pub(crate) fn of(log: &Arc<SharedLog>, options: &Options) -> Self {
        let failure = Failure::default();
        let beat = || tokio::spawn(keep_beating(Arc::clone(log), Arc::clone(&failure)));
        Self { task: options.sends_heartbeats.then(beat), failure }
    }

    /// Returns for how long heartbeats have failed, and why. `None` if the last one was written.
    pub(crate) fn failure(&self) -> Option<(Duration, String)> {
        self.failure.lock().as_ref().map(|(since, why)| (since.elapsed(), why.clone()))
    }
}

impl Drop for Heartbeat {
    fn drop(&mut self) {
        self.task.iter().for_each(JoinHandle::abort);
    }
}

async fn keep_beating(log: Arc<SharedLog>, failure: Failure) {
    loop {
        let (begun, failing_since) = (Instant::now(), failure.lock().as_ref().map(|(since, _)| *since));
        // A request that hangs is given up soon, or a standby could conclude that this process has died. The next one
        // gets more time, in case the store is just slow.
        let error = match timeout(if failing_since.is_some() { ATTEMPT } else { BEAT }, log.beat()).await {
            Ok(Ok(())) => {
                if let Some((since, _)) = failure.lock().take() {
                    tracing::info!(after = ?since.elapsed(), "the bucket takes writes again");
                }
                sleep_until(begun + BEAT).await;
                continue;
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the bucket does not answer".to_owned(),
        };
        if failing_since.is_none() {
            tracing::warn!(error, "the bucket takes no writes; trying again");
        }
        *failure.lock() = Some((failing_since.unwrap_or_else(Instant::now), error));
        sleep(RETRY).await;
    }
}
