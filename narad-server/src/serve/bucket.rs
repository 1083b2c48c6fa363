//! Keeps the data directory in an object store.

use std::{
    io, iter,
    path::PathBuf,
    pin::Pin,
    sync::{Arc, Weak},
    time::Duration,
};

use narad_broker::{
    Broker, BrokerError,
    internal::{Opening, backup::BackupDir},
    metric_names,
};
use narad_bucket::{
    BackupFolder, BucketDisk, Figures, Local, Options, check_new_bucket, last_owner, shards, wait_for_turn,
};
use narad_core::{disk::Disk, internal::metrics::series::Labels, plugin::Registry, runtime::Runtime};
use object_store::{ObjectStore, path::Path as ObjectPath};
use parking_lot::Mutex;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{ServeError, front_ends::Bound, service_manager};
use crate::config::Config;

/// Why the bucket cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BucketError {
    /// The URL or a variable of the environment is not valid.
    #[error(transparent)]
    Url(object_store::Error),
    /// The store lacks a guarantee that the broker relies on, or does not respond.
    #[error(transparent)]
    Unfit(#[from] narad_bucket::Unfit),
    /// There are no credentials for the store.
    #[error(
        "there are no credentials for the bucket: set the variables of its store, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
    )]
    Credentials,
    /// The last owner of the bucket was this node of a cluster.
    #[error(
        "it belongs to a cluster, whose leader was {0}: start with --etcd to join it. To go on with a single broker, stop all nodes and start with --take-over"
    )]
    OfCluster(String),
    /// The directory could not be taken over.
    #[error(transparent)]
    TakeOver(#[from] narad_bucket::Error),
}

/// The cloud metadata endpoint. The object store library asks it for credentials if none are configured.
const CLOUD_METADATA: &str = "169.254.169.254";
/// How often the metadata endpoint is asked until the machine counts as having no role.
const METADATA_TRIES: u32 = 3;
/// The retry interval while the bucket does not respond.
const RETRY: Duration = Duration::from_secs(1);
/// How long a start that has failed looks for a broker that has replaced it.
const LOOK: Duration = Duration::from_secs(2);

/// Repeats `work` until the bucket answers.
pub(super) async fn patiently<T, F: Future<Output = Result<T, BucketError>>>(
    work: impl Fn() -> F,
) -> Result<T, BucketError> {
    let mut metadata_tries = 0;
    loop {
        let error = match work().await {
            Err(error) => error,
            done => return done,
        };
        let is_lasting = match &error {
            BucketError::Unfit(unfit) => unfit.is_lasting(),
            BucketError::TakeOver(error) => error.is_lasting(),
            BucketError::Url(_) | BucketError::Credentials | BucketError::OfCluster(_) => true,
        };
        if error.to_string().contains(CLOUD_METADATA) {
            metadata_tries += 1;
            if metadata_tries == METADATA_TRIES {
                return Err(BucketError::Credentials);
            }
        } else if is_lasting {
            return Err(error);
        }
        tracing::warn!(%error, "the start waits for the bucket");
        sleep(RETRY).await;
    }
}

/// Opens the backup folder at `url`, for writing or reading. Must be called within a tokio runtime.
pub(crate) fn backup_folder(url: &str) -> Result<BackupDir, String> {
    let (store, prefix) = narad_bucket::open(url).map_err(|error| error.to_string())?;
    let disk = Arc::new(BackupFolder::new(store, prefix));
    Ok(BackupDir { disk, dir: PathBuf::new(), can_link: false })
}

/// The bucket of a running server.
#[derive(Debug, Clone)]
pub(super) struct Bucket {
    store: Arc<dyn ObjectStore>,
    prefix: ObjectPath,
    options: Options,
    /// The disk that has the local files of all shards.
    local: Arc<dyn Disk>,
    first: Arc<BucketDisk>,
    /// The shards after the first, which a cluster has left.
    others: Arc<Mutex<Vec<Arc<BucketDisk>>>>,
}

/// Returns the options of a data directory in the configured bucket.
pub(super) fn options(config: &Config) -> Options {
    let mut options = Options::default();
    options.owner.clone_from(&config.node.id);
    options.keep_local_bytes = config.bucket.keep_local_bytes;
    options.write_interval = config.bucket.write_interval.0;
    options.delays_only_commits = true;
    options
}

/// Adds the metrics of the `disks` of all shards to the broker's.
pub(super) fn add_series(broker: &Broker, disks: impl Fn() -> Vec<Arc<BucketDisk>> + Send + Sync + 'static) {
    broker.add_series(move |out| {
        let (all, none): (Vec<Figures>, _) =
            (disks().iter().map(|disk| disk.figures()).collect(), Labels::none());
        let sum = |of: fn(&Figures) -> u64| all.iter().map(of).sum::<u64>();
        let longest = |of: fn(&Figures) -> Duration| all.iter().map(of).max().unwrap_or_default();
        out.add(metric_names::BUCKET_KEPT, &none, sum(|one| one.kept_bytes));
        out.add(metric_names::BUCKET_WRITES, &none, sum(|one| one.writes));
        out.add(
            metric_names::BUCKET_WRITE_SECONDS,
            &none,
            all.iter().map(|one| one.write_time).sum::<Duration>(),
        );
        out.add(metric_names::BUCKET_BYTES, &none, sum(|one| one.written_bytes));
        out.add(metric_names::BUCKET_WAITING, &none, sum(|one| one.waiting_bytes as u64));
        out.add(metric_names::BUCKET_AWAY, &none, longest(|one| one.away_for));
        out.add(metric_names::BUCKET_CHECKPOINT_AGE, &none, longest(|one| one.checkpoint_age));
        out.add(metric_names::BUCKET_CHECKPOINT_BYTES, &none, sum(|one| one.checkpoint_bytes));
        out.add(metric_names::BUCKET_REPAIRS, &none, sum(|one| one.repairs));
    });
}

/// Fails if the last owner of the bucket was a node of a cluster. Nodes send no heartbeats, so they may be alive.
async fn refuse_cluster(store: &dyn ObjectStore, prefix: &ObjectPath) -> Result<(), BucketError> {
    let owner = last_owner(store, prefix).await?.unwrap_or_default();
    owner.strip_prefix(shards::NODE).map_or(Ok(()), |node| Err(BucketError::OfCluster(node.to_owned())))
}

impl Bucket {
    /// Waits until no other broker uses the configured bucket, then takes it over. Returns `None` if no bucket is
    /// configured. The local files lie on `own`.
    pub(super) async fn open(
        config: &Config,
        bound: &mut Bound,
        own: &Arc<dyn Disk>,
    ) -> Result<Option<Self>, ServeError> {
        let Some(url) = &config.bucket.url else { return Ok(None) };
        let (store, prefix) = narad_bucket::open(url).map_err(BucketError::Url)?;
        let local = Local { disk: Arc::clone(own), dir: config.storage.data_dir.clone() };
        let standby = bound.stand_by()?;
        tracing::info!(url, "opening the bucket");
        patiently(|| async {
            check_new_bucket(&*store, &prefix).await?;
            // Check now, or a standby that cannot take over would go unnoticed until it is needed.
            Ok(BucketDisk::check(&local, &*store, &prefix).await?)
        })
        .await?;
        let (owner, options) = (&config.node.id, options(config));
        // After `--standby`, the broker that replaced this one may have the same name.
        let mut own_name = (!config.standby).then_some(&**owner);
        let mut waits = !config.take_over;
        let disk = loop {
            if waits {
                let on_wait = |active: &str| {
                    tracing::info!(active, "another broker uses the bucket; this one is a standby");
                    standby.set_active(active);
                    service_manager::stands_by();
                };
                patiently(|| refuse_cluster(&*store, &prefix)).await?;
                wait_for_turn(&*store, &prefix, own_name, config.bucket.takeover_after.0, on_wait).await;
                // A cluster may have come meanwhile.
                patiently(|| refuse_cluster(&*store, &prefix)).await?;
            }
            let open = || async {
                Ok(BucketDisk::open(local.clone(), Arc::clone(&store), &prefix, options.clone()).await?)
            };
            match patiently(open).await {
                // Another broker was faster.
                Err(BucketError::TakeOver(narad_bucket::Error::Replaced)) => (waits, own_name) = (true, None),
                opened => break opened?,
            }
        };
        if disk.log().session() == 1 {
            tracing::info!(url, "no broker has used this prefix of the bucket before");
        }
        tracing::info!(url, session = disk.log().session(), "the data directory is kept in the bucket");
        Ok(Some(Self {
            store,
            prefix,
            options,
            local: local.disk,
            first: Arc::new(disk),
            others: Arc::default(),
        }))
    }

    /// Opens the broker on the first shard, and on the others if it has any.
    pub(super) async fn open_broker(
        &self,
        runtime: Runtime,
        registry: Registry,
        config: &Config,
    ) -> Result<Broker, BrokerError> {
        let open_disk = |shard, dir| -> Pin<Box<dyn Future<Output = _> + Send>> {
            Box::pin(self.clone().open_shard(shard, dir))
        };
        let broker = Opening::default().with_shards(&open_disk).open(runtime, registry, config).await?;
        let disks: Vec<_> = self.disks().iter().map(Arc::downgrade).collect();
        add_series(&broker, move || disks.iter().filter_map(Weak::upgrade).collect());
        Ok(broker)
    }

    async fn open_shard(self, shard: u32, dir: PathBuf) -> io::Result<Arc<dyn Disk>> {
        if narad_broker::internal::cluster::is_local_shard(shard) {
            return Ok(self.local);
        }
        let (local, prefix) =
            (Local { disk: Arc::clone(&self.local), dir }, shards::prefix_of(&self.prefix, shard));
        let open = || async {
            Ok(BucketDisk::open(local.clone(), Arc::clone(&self.store), &prefix, self.options.clone())
                .await?)
        };
        let disk = Arc::new(patiently(open).await.map_err(io::Error::other)?);
        self.others.lock().push(Arc::clone(&disk));
        Ok(disk)
    }

    fn disks(&self) -> Vec<Arc<BucketDisk>> {
        iter::once(&self.first).chain(&*self.others.lock()).cloned().collect()
    }

    pub(super) fn disk(&self) -> Arc<dyn Disk> {
        Arc::<BucketDisk>::clone(&self.first)
    }

    /// Waits until another broker has taken the bucket over. It begins with the first shard.
    pub(super) async fn replaced(&self) {
        self.first.log().replaced().await;
    }

    /// Returns the error that ends a start: `Replaced` if another broker has taken over meanwhile, since that makes
    /// every write fail, and otherwise `error`.
    pub(super) async fn blame(&self, error: ServeError) -> ServeError {
        match timeout(LOOK, self.replaced()).await {
            Ok(()) => BucketError::TakeOver(narad_bucket::Error::Replaced).into(),
            Err(_) => error,
        }
    }

    /// Releases the bucket. Call it after all files are closed.
    pub(super) async fn close(&self, grace: Duration) {
        let mut closing = JoinSet::new();
        for disk in self.disks() {
            closing.spawn(close(disk, grace));
        }
        closing.join_all().await;
    }
}

async fn close(disk: Arc<BucketDisk>, grace: Duration) {
    match disk.close_within(grace).await {
        Ok(()) => {}
        Err(error) if error.is_lasting() || disk.figures().away_for >= RETRY => {
            tracing::error!(%error, "the bucket could not be given up; the next start takes longer");
        }
        Err(_) => tracing::error!(
            "http.shutdown_grace is over before the bucket was given up; the next start takes longer"
        ),
    }
}

/// Returns true if a start has failed because another broker has taken the bucket over.
pub(super) fn is_replaced(error: &ServeError) -> bool {
    matches!(error, ServeError::Bucket(BucketError::TakeOver(narad_bucket::Error::Replaced)))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Runs a start whose first attempts fail because the metadata endpoint does not answer. Sends no request.
    async fn start_after(failures: u32) -> Result<(), BucketError> {
        let attempts = Cell::new(0);
        patiently(|| async {
            if attempts.replace(attempts.get() + 1) >= failures {
                return Ok(());
            }
            let source = format!("Error performing PUT http://{CLOUD_METADATA}/latest/api/token").into();
            Err(narad_bucket::Unfit::Unavailable(object_store::Error::Generic { store: "S3", source }).into())
        })
        .await
    }

    #[tokio::test(start_paused = true)]
    async fn a_machine_has_no_role_only_if_the_metadata_endpoint_fails_again_and_again() {
        start_after(2).await.unwrap();
        assert!(matches!(start_after(u32::MAX).await, Err(BucketError::Credentials)));
    }
}
