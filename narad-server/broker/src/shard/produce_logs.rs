//! The produce logs of a shard. A produce log is as durable as its directory, so with a bucket, local topics have
//! their own.

use std::{path::Path, sync::Arc, time::Duration};

use narad_core::{
    Error,
    disk::Disk,
    identity::Incarnation,
    internal::{DiskExt, if_there},
    plugin::SyncPolicy,
    runtime::Runtime,
    store::Store,
};
use narad_meta::Topic;
use narad_produce_log::{
    FailingPartition, ProduceLog, ProduceLogOptions, Waiting, clear_of_all_working, count_waiting,
    finish_topic, partitions::Partitions,
};
use tokio::time::{Instant, timeout};

use crate::{BrokerError, settings::Storage};

/// How long a direct commit to a partition in the bucket may take before the message also goes to the produce log.
const REPLICA_PATIENCE: Duration = Duration::from_secs(1);
/// The size of the produce log's segments in a bucket, and how often those that are done are deleted. The bucket's
/// checkpoints store every segment that is still there.
const REPLICA_SEGMENT_BYTES: u64 = 256 << 10;
const REPLICA_SWEEP: Duration = Duration::from_millis(50);
/// How long a count waits for the messages that are on their way to a partition that works.
const ARRIVAL: Duration = Duration::from_millis(250);
/// How long a checkpoint waits for them.
const CHECKPOINT_WAIT: Duration = Duration::from_secs(10);
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// The produce logs of a shard.
#[derive(Debug)]
pub(super) struct ProduceLogs {
    /// Serves every topic or, if there is a bucket, the topics in the bucket.
    pub(super) main: ProduceLog,
    /// Serves the topics that are not in the bucket.
    pub(super) local: Option<ProduceLog>,
}

/// Returns the machine's boot id. Linux generates a new one at each boot.
fn boot(disk: &dyn Disk) -> Option<Arc<str>> {
    let id = disk.read_small(Path::new(BOOT_ID), 64).ok()?;
    let id = std::str::from_utf8(&id).ok()?.trim();
    (!id.is_empty()).then(|| id.into())
}

impl ProduceLogs {
    pub(super) async fn open(
        runtime: &Runtime,
        store: &Store,
        partitions: &Arc<dyn Partitions>,
        settings: &Storage,
        sync: Arc<dyn SyncPolicy>,
        rolls_by_age: bool,
    ) -> Result<Self, Error> {
        let mut options = ProduceLogOptions::default();
        options.prepare_segments = settings.prepare_segments;
        options.direct = settings.direct_produce;
        options.sync = Some(sync);
        let (disk, dir) = (runtime.disk(), store.local_produce_log_dir());
        let has_bucket = disk.replica().is_some();
        if has_bucket {
            disk.create_dir_all_durable(&dir).map_err(|error| Error::io("mkdir", &dir, error))?;
        }
        // Even without a bucket, the local log may hold messages from an earlier run.
        let has_local =
            if_there(disk.metadata(&dir)).map_err(|error| Error::io("stat", &dir, error))?.is_some();
        // While the machine runs, a crash of the process loses no write.
        options.boot = boot(&**disk);
        options.note_commits = options.boot.is_some();
        if options.boot.is_none() && cfg!(target_os = "linux") {
            tracing::warn!(
                path = BOOT_ID,
                "the boot id cannot be read, so a crash of the process can store messages twice; under systemd, remove ProcSubset=pid"
            );
        }
        let mut main_options = options.clone();
        main_options.rolls_by_age = rolls_by_age;
        if has_bucket {
            (main_options.direct_patience, main_options.note_commits) = (REPLICA_PATIENCE, true);
            main_options.boot = None;
            (main_options.segment_bytes, main_options.checkpoint_sync) =
                (REPLICA_SEGMENT_BYTES, REPLICA_SWEEP);
        }
        // Open the main log first: it checks its commit notes against the partitions before any new commit.
        let main =
            ProduceLog::open(runtime, store.produce_log_dir(), Arc::clone(partitions), main_options).await?;
        if !has_local {
            return Ok(Self { main, local: None });
        }
        options.name = "ingress-local";
        match ProduceLog::open(runtime, dir, Arc::clone(partitions), options).await {
            Ok(local) => Ok(Self { main, local: Some(local) }),
            Err(error) => {
                main.close(Duration::ZERO).await;
                Err(error)
            }
        }
    }

    fn all(&self) -> impl Iterator<Item = &ProduceLog> {
        std::iter::once(&self.main).chain(&self.local)
    }

    /// See [`ProduceLog::backlog`].
    pub(super) fn backlog(&self) -> u64 {
        self.all().map(ProduceLog::backlog).sum()
    }

    /// See [`ProduceLog::failing`].
    pub(super) fn failing(&self) -> Vec<FailingPartition> {
        self.all().flat_map(ProduceLog::failing).collect()
    }

    /// See [`ProduceLog::failure`].
    pub(super) fn failure(&self) -> Option<Error> {
        self.all().find_map(ProduceLog::failure)
    }

    /// See [`ProduceLog::committing_for`].
    pub(super) fn committing_for(&self) -> Option<Duration> {
        self.all().filter_map(ProduceLog::committing_for).max()
    }

    /// Returns true if no message of a topic waits for its partition.
    pub(super) fn is_clear_of(&self, topic: Incarnation) -> bool {
        self.all().all(|log| log.is_clear_of(topic))
    }

    /// Waits until the accepted messages of a topic are in their partitions.
    pub(super) async fn clear_of(&self, topic: Incarnation) {
        for log in self.all() {
            log.clear_of(topic).await;
        }
    }

    /// See [`ProduceLog::clear_of_working`].
    pub(super) async fn clear_of_working(&self, topic: Incarnation) {
        for log in self.all() {
            log.clear_of_working(topic).await;
        }
    }

    /// Counts the accepted messages of one topic, or of all, that are not in their partitions. Call it before looking at
    /// the partitions: a message that arrives in between then counts twice, but none is missed.
    pub(super) fn waiting_now(&self, topic: Option<Incarnation>) -> Waiting {
        let mut waiting = Waiting::default();
        self.all().for_each(|log| count_waiting(log, topic, &mut waiting));
        waiting
    }

    /// Like [`waiting_now`](Self::waiting_now), but first lets the messages arrive that are about to.
    pub(super) async fn waiting(&self, topic: Option<Incarnation>) -> Waiting {
        let arrival = async {
            for log in self.all() {
                match topic {
                    Some(topic) => log.clear_of_working(topic).await,
                    None => clear_of_all_working(log).await,
                }
            }
        };
        _ = Box::pin(timeout(ARRIVAL, arrival)).await;
        self.waiting_now(topic)
    }

    /// Makes sure that no crash repeats the messages that were accepted before this call.
    pub(super) async fn sync_checkpoints(&self) -> Result<(), BrokerError> {
        let begun = Instant::now();
        for log in self.all() {
            while !log.sync_checkpoint().await? {
                if begun.elapsed() > CHECKPOINT_WAIT {
                    return Err(stuck(&log.failing()));
                }
            }
        }
        Ok(())
    }

    /// Waits until the accepted messages of a topic are in their partitions, and no crash can repeat them.
    pub(super) async fn finish_topic(&self, topic: &Topic) -> Result<(), BrokerError> {
        // A local topic must not wait for the bucket.
        let log = self.local.as_ref().filter(|_| topic.is_beside_bucket()).unwrap_or(&self.main);
        Ok(timeout(CHECKPOINT_WAIT, finish_topic(log, topic.id))
            .await
            .map_err(|_| stuck(&log.failing()))??)
    }

    /// See [`ProduceLog::close`].
    pub(super) async fn close(&self, deadline: Duration) {
        let local = async {
            if let Some(local) = &self.local {
                local.close(deadline).await;
            }
        };
        tokio::join!(self.main.close(deadline), local);
    }
}

/// Returns an error that says which of the `failing` partitions messages wait for.
pub(super) fn stuck(failing: &[FailingPartition]) -> BrokerError {
    BrokerError::Waiting(match failing.first() {
        Some(one) => format!("messages wait for {}/{}: {}", one.topic, one.partition, one.error),
        None => "messages wait for their partitions".to_owned(),
    })
}
