//! Reports whether the broker is ready. Startup opens every partition first (engine rule ST-03).

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use narad_core::{
    Error,
    runtime::Runtime,
    store::{Ailment, OpenFailure, TopicSpec},
};
use narad_queue::leases::Blocked;
use parking_lot::Mutex;

use crate::{Broker, BrokerError, shard::bucket::AWAY};

/// How many partitions the startup opens at a time if their files can come from a bucket. It then waits more than it computes.
const OPENS_FROM_A_BUCKET: usize = 32;
/// How many topics the startup reads at a time.
const PAGE: usize = 1000;
/// How long the metastore or a partition may take to answer before it counts as failed.
const PATIENCE: Duration = Duration::from_secs(1);
/// How long a commit may wait for the disk before it counts as hanging.
const DISK_PATIENCE: Duration = Duration::from_secs(3);

/// The readiness of the broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Readiness {
    /// Partitions are still being opened.
    Starting {
        /// A description of what the broker is doing.
        reason: String,
    },
    /// Requests are served.
    Ready {
        /// What does not work, each with the reason.
        degraded: Vec<String>,
    },
}

/// The progress and the duration of the startup.
#[derive(Debug)]
pub(crate) struct Startup {
    progress: Mutex<Progress>,
    runtime: Runtime,
    began: Duration,
    took: OnceLock<Duration>,
}

impl Startup {
    /// Begins the startup now.
    pub(crate) fn begin(runtime: &Runtime) -> Self {
        let began = runtime.clock().monotonic();
        Self { progress: Mutex::default(), runtime: runtime.clone(), began, took: OnceLock::new() }
    }

    /// Returns how long it took until every partition was open or found to be damaged; `None` until then.
    pub(crate) fn took(&self) -> Option<Duration> {
        self.took.get().copied()
    }

    fn end(&self, progress: Progress) {
        *self.progress.lock() = progress;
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

#[derive(Debug, Default)]
enum Progress {
    #[default]
    Opening,
    /// The metastore could not be read. The startup tries again.
    Waiting(String),
    Done(Vec<OpenFailure>),
}

impl Broker {
    /// Opens every partition in the background. Gives up when the broker is closed or dropped.
    pub(crate) fn open_partitions(&self) {
        let broker = Arc::downgrade(&self.0);
        tokio::spawn(async move {
            let mut pause = Duration::from_millis(100);
            loop {
                let Some(broker) = broker.upgrade().map(Self) else { return };
                match broker.open_all().await {
                    Ok(failures) => {
                        broker.0.startup.end(Progress::Done(failures));
                        // A topic may be unserved only because of a missing codec that it no longer needs.
                        return broker.forget_unused_codecs().await;
                    }
                    Err(BrokerError::ShuttingDown) => return,
                    Err(error) => {
                        tracing::error!(%error, "the partitions could not be opened; trying again");
                        *broker.0.startup.progress.lock() = Progress::Waiting(error.to_string());
                    }
                }
                drop(broker);
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(Duration::from_secs(10));
            }
        });
    }

    async fn open_all(&self) -> Result<Vec<OpenFailure>, BrokerError> {
        let catalog = &self.0.catalog;
        let (mut entries, mut after): (Vec<_>, Option<Arc<str>>) = (Vec::new(), None);
        loop {
            let version = *catalog.meta().version().borrow();
            let page = catalog.meta().topics(after.as_deref(), PAGE).await?;
            let Some(last) = page.last() else { break };
            after = Some(Arc::clone(&last.name));
            for topic in page {
                let topic = self.correct_durability(topic).await?;
                entries.push(catalog.adopt(topic, version).await?);
            }
        }
        let specs = entries.iter().filter_map(|entry| entry.spec().ok().map(|spec| TopicSpec::clone(spec)));
        let (store, specs) = (self.0.store.clone(), specs.collect::<Vec<_>>());
        let at_once = self.0.runtime.disk().replica().map(|_| OPENS_FROM_A_BUCKET);
        let failures = crate::tasks::blocking(move || store.open_all(&specs, at_once)).await?;
        catalog.learn(&entries, &failures).await;
        for entry in &entries {
            self.watch_dead_letters(entry).await;
        }
        Ok(failures)
    }

    /// Returns whether the startup has finished, and what does not work.
    pub async fn readiness(&self) -> Readiness {
        let failures = match &*self.0.startup.progress.lock() {
            Progress::Opening => {
                return Readiness::Starting { reason: "partitions are being opened".to_owned() };
            }
            Progress::Waiting(error) => return Readiness::Starting { reason: error.clone() },
            Progress::Done(failures) => failures.clone(),
        };
        let mut degraded = self.still_failing(failures).await;
        degraded.extend(self.still_missing().await);
        degraded.extend(self.0.catalog.unserved().await.iter().map(ToString::to_string));
        if let Some(error) = self.0.produce_logs.failure() {
            degraded.push(format!("produce log: {error}"));
        }
        let replica = self.0.runtime.disk().replica();
        let away = replica.map(|replica| replica.away_for()).filter(|away| *away >= AWAY);
        if let Some(away) = away {
            degraded.push(format!("bucket: no answer for {} s", away.as_secs()));
        }
        let troubles = replica.map(|replica| replica.troubles()).unwrap_or_default();
        degraded.extend(troubles.into_iter().map(|trouble| format!("bucket: {trouble}")));
        degraded.extend(self.failing_metadata().await);
        // While the bucket is unreachable, commits wait for the bucket, not for the disk.
        if away.is_none() {
            degraded.extend(self.ailing());
        }
        self.add_failing(&mut degraded);
        degraded.extend(self.missing_dead_letter_topics().await);
        degraded.extend(self.full_topics());
        degraded.extend(self.crowded_partitions());
        degraded.extend(self.0.queues.blocked().iter().map(blocked));
        Readiness::Ready { degraded }
    }

    /// Returns the metastore's failure, if any. The probe also makes a failed metastore reopen its file.
    async fn failing_metadata(&self) -> Option<String> {
        match tokio::time::timeout(PATIENCE, self.0.catalog.meta().topics(None, 1)).await {
            Ok(Ok(_)) => None,
            Ok(Err(error)) => Some(format!("metadata: {error}")),
            Err(_) => Some(format!("metadata: no answer within {PATIENCE:?}")),
        }
    }

    /// Returns those of `failures` that still hold: the topic exists, and the partition has not been opened since.
    async fn still_failing(&self, failures: Vec<OpenFailure>) -> Vec<String> {
        let mut still = Vec::new();
        for failure in failures.into_iter().filter(|one| !matches!(one.error, Error::Missing { .. })) {
            let Ok(entry) = self.0.catalog.topic(&failure.topic).await else { continue };
            // This topic is listed among those that are not served.
            let Ok(spec) = entry.spec() else { continue };
            let (store, spec, partition) = (self.0.store.clone(), Arc::clone(spec), failure.partition);
            let look = self.0.runtime.run_blocking(&failure.topic, move || store.stats(&spec, partition));
            // No answer means that the disk hangs: the partition is not open.
            let stats = tokio::time::timeout(PATIENCE, look).await;
            if !stats.is_ok_and(|stats| stats.is_ok_and(|stats| stats.open)) {
                still.push(format!("{}/{}: {}", failure.topic, failure.partition, failure.error));
            }
        }
        still
    }

    /// Returns the partitions whose files are missing. Tries to open each of them, so that it is served once the files
    /// are back.
    async fn still_missing(&self) -> Vec<String> {
        let mut still = Vec::new();
        for (topic, partition) in self.0.store.missing() {
            let Ok(entry) = self.0.catalog.topic(&topic).await else { continue };
            let Ok(spec) = entry.spec() else { continue };
            let open = self.0.store.log_async(spec, partition);
            if !matches!(tokio::time::timeout(PATIENCE, open).await, Ok(Ok(_))) {
                still.push(format!("{topic}/{partition}: {}", BrokerError::Missing(Arc::clone(&topic))));
            }
        }
        still
    }

    /// Returns the topics whose dead letters have nowhere to go.
    async fn missing_dead_letter_topics(&self) -> Vec<String> {
        let mut missing = Vec::new();
        for entry in self.0.catalog.entries() {
            let topic = &entry.topic;
            let Some(dead_letter) = topic.settings.dead_letter.clone() else { continue };
            if let Err(BrokerError::NoTopic(_)) = self.0.catalog.topic(&dead_letter).await {
                let error = BrokerError::DeadLetterGone { topic: Arc::clone(&topic.name), dead_letter };
                missing.push(format!("{}: {error}", topic.name));
            }
        }
        missing
    }

    /// Adds the partitions that acknowledged messages cannot be written to, unless `degraded` names them already.
    fn add_failing(&self, degraded: &mut Vec<String>) {
        for failing in self.0.produce_logs.failing() {
            let place = format!("{}/{}: ", failing.topic, failing.partition);
            if !degraded.iter().any(|entry| entry.starts_with(&place)) {
                degraded.push(format!("{place}{}", failing.error));
            }
        }
    }

    /// Returns the logs that take no messages, including the produce log if its disk hangs.
    fn ailing(&self) -> Vec<String> {
        let hangs = |time: Duration| format!("a commit has waited for the disk for {} s", time.as_secs());
        let produce_log = self.0.produce_logs.committing_for().filter(|time| *time >= DISK_PATIENCE);
        let ailments = self.0.store.ailments(DISK_PATIENCE).into_iter();
        let partitions = ailments.map(|(topic, partition, ailment)| match ailment {
            Ailment::Poisoned(error) => format!("{topic}/{partition}: {error}"),
            Ailment::Hangs(time) => format!("{topic}/{partition}: {}", hangs(time)),
            _ => format!("{topic}/{partition}: takes no messages"),
        });
        produce_log
            .map(|time| format!("produce log: {}", hangs(time)))
            .into_iter()
            .chain(partitions)
            .collect()
    }
}

/// Describes a message that blocks its partition for consumers.
fn blocked(by: &Blocked) -> String {
    let Blocked { topic, group, partition, offset, deliveries, .. } = by;
    let group = if group.is_empty() { String::new() } else { format!(" of group {group}") };
    format!(
        "{topic}/{partition}: message {offset} was delivered {deliveries} times and not acked, and consumers{group} get no \
         others: ack it, or set a dead-letter topic"
    )
}
