//! Opens every partition at a start (engine rule ST-03), and keeps track of how far that is.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use backon::{BackoffBuilder, ExponentialBuilder};
use narad_core::{internal::OpenFailure, runtime::Runtime, store::TopicSpec};
use parking_lot::Mutex;

use super::{Shard, files::durability, journals, leases, plugins::former_codecs, repeats::note_logs};
use crate::{BrokerError, tasks::blocking};

/// How many partitions the startup opens at a time if their files can come from a bucket. It then waits more than it computes.
const OPENS_FROM_A_BUCKET: usize = 32;
/// How long readiness waits for the check of idempotency keys. The check then goes on in the background.
const KEYS_PATIENCE: Duration = Duration::from_secs(1);

/// The progress and the duration of the startup.
#[derive(Debug)]
pub(super) struct Startup {
    /// See [`failures`](Self::failures).
    progress: Mutex<Result<Vec<OpenFailure>, String>>,
    runtime: Runtime,
    began: Duration,
    took: OnceLock<Duration>,
}

impl Startup {
    /// Begins the startup now.
    pub(super) fn begin(runtime: &Runtime) -> Self {
        let began = runtime.clock().monotonic();
        let progress = Mutex::new(Err("partitions are being opened".to_owned()));
        Self { progress, runtime: runtime.clone(), began, took: OnceLock::new() }
    }

    /// Returns how long it took until every partition was open or found to be damaged; `None` until then.
    pub(super) fn took(&self) -> Option<Duration> {
        self.took.get().copied()
    }

    /// Returns the partitions that could not be opened. While the startup runs, returns what it does as the error.
    pub(super) fn failures(&self) -> Result<Vec<OpenFailure>, String> {
        self.progress.lock().clone()
    }

    fn end(&self, failures: Vec<OpenFailure>) {
        *self.progress.lock() = Ok(failures);
        let took = *self.took.get_or_init(|| self.runtime.clock().monotonic().saturating_sub(self.began));
        let (mut opened, mut scanned, mut cut, mut gaps) = (0u64, 0u64, 0u64, 0u64);
        for log in self.runtime.metrics().logs() {
            let found = log.recovered();
            opened += found.opens.min(1);
            (scanned, cut, gaps) = (scanned + found.scanned_bytes, cut + found.cut_bytes, gaps + found.gaps);
        }
        tracing::info!(
            seconds = took.as_secs_f64(),
            logs = opened,
            bytes_scanned = scanned,
            bytes_truncated = cut,
            gaps,
            "every partition was opened"
        );
    }
}

/// Opens every partition in the background. Gives up when the shard is closed or dropped.
pub(super) fn open_partitions(shard: &Arc<Shard>) {
    let shard = Arc::downgrade(shard);
    tokio::spawn(async move {
        for pause in ExponentialBuilder::new()
            .with_min_delay(Duration::from_millis(100))
            .with_max_delay(Duration::from_secs(10))
            .without_max_times()
            .build()
        {
            let Some(shard) = shard.upgrade() else { return };
            match open_all(&shard).await {
                Ok(failures) => {
                    journals::deliver_waiting(&shard).await;
                    let check = tokio::spawn(note_logs::end_all_lost_keys(Arc::clone(&shard)));
                    _ = tokio::time::timeout(KEYS_PATIENCE, check).await;
                    shard.startup.end(failures);
                    // A topic may be unserved only because of a missing codec that it no longer needs.
                    return former_codecs::forget_unused(&shard).await;
                }
                Err(BrokerError::ShuttingDown) => return,
                Err(error) => {
                    tracing::error!(%error, "the partitions could not be opened; trying again");
                    *shard.startup.progress.lock() = Err(error.to_string());
                }
            }
            drop(shard);
            tokio::time::sleep(pause).await;
        }
    });
}

async fn open_all(shard: &Shard) -> Result<Vec<OpenFailure>, BrokerError> {
    durability::correct_once(shard).await?;
    let version = *shard.meta.version().borrow();
    let mut entries = Vec::new();
    for topic in shard.meta.all_topics().await?.into_iter().filter(|topic| shard.catalog.concerns(topic)) {
        entries.push(shard.catalog.adopt(topic, version).await?);
    }
    let specs = entries.iter().filter_map(|entry| entry.spec().ok().map(|spec| TopicSpec::clone(spec)));
    let (store, specs) = (shard.store.clone(), specs.collect::<Vec<_>>());
    let at_once = shard.bucket.replica().map(|_| OPENS_FROM_A_BUCKET);
    let failures = blocking(move || store.open_all(&specs, at_once)).await?;
    shard.catalog.learn(&entries, &failures).await;
    for entry in &entries {
        if let Err(error) = shard.catalog.count_lost_end(entry).await {
            tracing::warn!(topic = %entry.topic.name, %error, "the idempotency keys of lost messages could not be ended");
        }
        shard.catalog.cut_offset_groups_at_start(entry).await;
        leases::take_up(shard, entry).await;
    }
    Ok(failures)
}
