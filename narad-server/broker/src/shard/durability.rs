//! Decides whether a topic is stored in the bucket or only on the local disk, and moves topics to the bucket.
//!
//! A produce log is as durable as its directory, so topics of each kind have their own.

use std::{
    io,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use narad_core::{
    Error,
    disk::{Disk, DiskExt},
    identity::{Incarnation, PartitionId},
    runtime::Runtime,
    store::Store,
};
use narad_meta::{Durability, GivenSettings, Topic, TopicChange};
use narad_produce_log::{FailingPartition, ProduceLog, ProduceLogOptions, partitions::Partitions};
use tokio::{
    sync::OwnedRwLockWriteGuard,
    time::{sleep, timeout},
};

use crate::{Broker, BrokerError, shard::catalog::TopicEntry, tasks::blocking};

/// How long a direct commit to a partition in the bucket may take before the message also goes to the produce log.
const REPLICA_PATIENCE: Duration = Duration::from_secs(1);
/// The size of the produce log's segments in a bucket, and how often those that are done are deleted. The bucket's
/// checkpoints store every segment that is still there.
const REPLICA_SEGMENT_BYTES: u64 = 256 << 10;
const REPLICA_SWEEP: Duration = Duration::from_millis(50);
/// How long the producers of a topic wait while its last local messages reach their partitions.
const MOVE_WAIT: Duration = Duration::from_secs(5);
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
const MOVE_LOOK: Duration = Duration::from_millis(10);

/// The produce logs of a broker.
#[derive(Debug)]
pub(crate) struct ProduceLogs {
    /// Serves every topic or, if there is a bucket, the topics in the bucket.
    pub(crate) main: ProduceLog,
    /// Serves the topics that are not in the bucket.
    pub(crate) local: Option<ProduceLog>,
}

/// Returns the machine's boot id. Linux generates a new one at each boot.
fn boot(disk: &dyn Disk) -> Option<Arc<str>> {
    let id = disk.read_small(Path::new(BOOT_ID), 64).ok()?;
    let id = std::str::from_utf8(&id).ok()?.trim();
    (!id.is_empty()).then(|| id.into())
}

impl ProduceLogs {
    pub(crate) async fn open(
        runtime: &Runtime,
        store: &Store,
        partitions: &Arc<dyn Partitions>,
        mut options: ProduceLogOptions,
    ) -> Result<Self, Error> {
        let (disk, dir) = (runtime.disk(), store.local_produce_log_dir());
        let has_bucket = disk.replica().is_some();
        if has_bucket {
            disk.create_dir_all_durable(&dir).map_err(|error| Error::io("mkdir", &dir, error))?;
        }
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
        if has_bucket {
            (main_options.direct_patience, main_options.note_commits) = (REPLICA_PATIENCE, true);
            main_options.boot = None;
            (main_options.segment_bytes, main_options.checkpoint_sync) =
                (REPLICA_SEGMENT_BYTES, REPLICA_SWEEP);
        }
        // Open the main log first: it checks its commit notes against the partitions before any new commit.
        let main =
            ProduceLog::open(runtime, store.produce_log_dir(), Arc::clone(partitions), main_options).await?;
        // Even without a bucket, the local log may hold messages from an earlier run.
        if !has_bucket && disk.metadata(&dir).is_err() {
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
    pub(crate) fn backlog(&self) -> u64 {
        self.all().map(ProduceLog::backlog).sum()
    }

    /// See [`ProduceLog::failing`].
    pub(crate) fn failing(&self) -> Vec<FailingPartition> {
        self.all().flat_map(ProduceLog::failing).collect()
    }

    /// See [`ProduceLog::failure`].
    pub(crate) fn failure(&self) -> Option<Error> {
        self.all().find_map(ProduceLog::failure)
    }

    /// See [`ProduceLog::committing_for`].
    pub(crate) fn committing_for(&self) -> Option<Duration> {
        self.all().filter_map(ProduceLog::committing_for).max()
    }

    /// Waits until the accepted messages of a topic are in their partitions.
    pub(crate) async fn clear_of(&self, topic: Incarnation) {
        while !self.all().all(|log| log.is_clear_of(topic)) {
            sleep(MOVE_LOOK).await;
        }
    }

    /// See [`ProduceLog::close`].
    pub(crate) async fn close(&self, deadline: Duration) {
        let local = async {
            if let Some(local) = &self.local {
                local.close(deadline).await;
            }
        };
        tokio::join!(self.main.close(deadline), local);
    }
}

impl Broker {
    /// Returns the durability that a topic gets.
    ///
    /// # Errors
    /// `Invalid` if it needs a bucket and there is none; `InBucket`.
    pub(crate) fn checked_durability(
        &self,
        topic: Option<&Topic>,
        given: Option<Durability>,
    ) -> Result<Option<Durability>, BrokerError> {
        let has_bucket = self.0.runtime.disk().replica().is_some();
        match (given, topic) {
            (Some(Durability::Shared), _) if !has_bucket => Err(BrokerError::invalid(
                "durability",
                "shared needs a broker with a bucket: narad serve --bucket URL",
            )),
            // If a bucket is configured later, the topic is stored in it.
            _ if !has_bucket => Ok(None),
            (Some(Durability::Local), Some(topic)) if !topic.settings.is_local() => {
                Err(BrokerError::InBucket(Arc::clone(&topic.name)))
            }
            (None, None) => Ok(Some(self.0.durability)),
            (given, _) => Ok(given),
        }
    }

    /// Includes a directory below `topics/` in the bucket, or excludes it.
    pub(crate) async fn place(
        &self,
        directory: &str,
        durability: Option<Durability>,
    ) -> Result<(), BrokerError> {
        let (disk, dir) = (Arc::clone(self.0.runtime.disk()), self.0.store.topic_dir(directory));
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::AlreadyExists => BrokerError::InBucket(directory.into()),
            _ => Error::io("place", &dir, error).into(),
        };
        if durability != Some(Durability::Local) {
            if let Some(replica) = disk.replica() {
                replica.include(dir.clone()).await.map_err(failed)?;
            }
            return Ok(());
        }
        let excluded = dir.clone();
        let exclude = move || disk.replica().map_or(Ok(()), |replica| replica.exclude(&excluded));
        blocking(exclude).await?.map_err(failed)
    }

    /// Copies a local topic to the bucket. Its producers wait until the returned guard is dropped: later messages go
    /// through the other produce log, and must not overtake earlier ones.
    ///
    /// # Errors
    /// `Missing` if a part of the topic is on another disk, and `Waiting` if earlier messages do not reach their
    /// partitions.
    pub(crate) async fn move_to_bucket(
        &self,
        topic: &Topic,
    ) -> Result<OwnedRwLockWriteGuard<()>, BrokerError> {
        let begun = Instant::now();
        let entry = self.0.catalog.same(topic).await?;
        self.require_all_files(&entry).await?;
        if let Some(log) = &self.0.produce_logs.local
            && !log.failing().is_empty()
            && !log.is_clear_of(topic.id)
        {
            return Err(stuck(log));
        }
        self.place(&topic.name, Some(Durability::Shared)).await?;
        let last_turn = Arc::clone(&entry.life.turns).write_owned().await;
        self.messages_arrived(topic).await?;
        tracing::info!(topic = %topic.name, took = ?begun.elapsed(), "the bucket has the topic");
        Ok(last_turn)
    }

    /// Waits until the accepted messages of a local topic are in their partitions.
    async fn messages_arrived(&self, topic: &Topic) -> Result<(), BrokerError> {
        let Some(log) = &self.0.produce_logs.local else { return Ok(()) };
        let arrived = async {
            while !log.is_clear_of(topic.id) {
                sleep(MOVE_LOOK).await;
            }
        };
        timeout(MOVE_WAIT, arrived).await.map_err(|_| stuck(log))
    }

    /// Fails if files of a partition are missing, because the bucket would get an incomplete topic.
    async fn require_all_files(&self, entry: &TopicEntry) -> Result<(), BrokerError> {
        let (store, spec) = (self.0.store.clone(), Arc::clone(entry.spec()?));
        let look = move || {
            (0..spec.partitions)
                .try_for_each(|partition| store.stats(&spec, PartitionId(partition)).map(drop))
        };
        match blocking(look).await? {
            Err(Error::Missing { .. }) => Err(BrokerError::Missing(Arc::clone(&entry.topic.name))),
            looked => Ok(looked?),
        }
    }

    /// Corrects a topic that is stored as local although the bucket has it. Either the broker died while it moved the
    /// topic, or a data directory with local topics was copied to a new bucket.
    pub(crate) async fn correct_durability(&self, topic: Topic) -> Result<Topic, BrokerError> {
        if !topic.settings.is_local() || self.0.runtime.disk().replica().is_none() {
            return Ok(topic);
        }
        match self.place(&topic.name, topic.settings.durability).await {
            Err(BrokerError::InBucket(_)) => {
                let settings =
                    GivenSettings { durability: Some(Durability::Shared), ..GivenSettings::default() };
                Ok(self
                    .0
                    .catalog
                    .meta()
                    .update_topic(&topic.name, topic.id, TopicChange::from(settings))
                    .await?)
            }
            placed => placed.map(|()| topic),
        }
    }
}

/// Returns an error that says which messages block a move.
fn stuck(log: &ProduceLog) -> BrokerError {
    BrokerError::Waiting(match log.failing().first() {
        Some(one) => format!("messages wait for {}/{}: {}", one.topic, one.partition, one.error),
        None => "messages wait for their partitions".to_owned(),
    })
}
