//! Keeps the data directory in an object store.

use std::{path::PathBuf, sync::Arc, time::Duration};

use narad_broker::{Broker, backup::BackupDir, metric_names};
use narad_bucket::{BackupFolder, BucketDisk, Local, Options, check_new_bucket, wait_for_turn};
use narad_core::{
    disk::{Disk, OsDisk},
    metrics::series::Labels,
};
use tokio::time::{sleep, timeout};

use super::{ServeError, front_ends::Bound, service_manager, standby::Standby};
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
async fn patiently<T, F: Future<Output = Result<T, BucketError>>>(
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
            BucketError::Url(_) | BucketError::Credentials => true,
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
pub(super) struct Bucket(Arc<BucketDisk>);

impl Bucket {
    /// Waits until no other broker uses the configured bucket, then takes it over. Returns `None` if no bucket is
    /// configured.
    pub(super) async fn open(config: &Config, bound: &mut Bound) -> Result<Option<Self>, ServeError> {
        let Some(url) = &config.bucket.url else { return Ok(None) };
        let (store, prefix) = narad_bucket::open(url).map_err(BucketError::Url)?;
        let local = Local { disk: Arc::new(OsDisk), dir: config.storage.data_dir.clone() };
        let standby = Standby::new(bound.listen_early()?, bound.tls().as_ref());
        tracing::info!(url, "opening the bucket");
        patiently(|| async {
            check_new_bucket(&*store, &prefix).await?;
            // Check now, or a standby that cannot take over would go unnoticed until it is needed.
            Ok(BucketDisk::check(&local, &*store, &prefix).await?)
        })
        .await?;
        let owner = &config.node.id;
        let mut options = Options::default();
        options.owner.clone_from(owner);
        options.keep_local_bytes = config.bucket.keep_local_bytes;
        options.write_interval = config.bucket.write_interval.0;
        // The broker waits for the bucket itself before it accepts messages.
        options.lazy_sync = |path| path.starts_with("ingress/");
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
                wait_for_turn(&*store, &prefix, own_name, config.bucket.takeover_after.0, on_wait).await;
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
        Ok(Some(Self(Arc::new(disk))))
    }

    /// Adds the bucket's metrics to the broker's.
    pub(super) fn add_series(&self, broker: &Broker) {
        let disk = Arc::downgrade(&self.0);
        broker.add_series(move |out| {
            let Some(figures) = disk.upgrade().map(|disk| disk.figures()) else { return };
            let none = Labels::none();
            out.add(metric_names::BUCKET_KEPT, &none, figures.kept_bytes);
            out.add(metric_names::BUCKET_WRITES, &none, figures.writes);
            out.add(metric_names::BUCKET_WRITE_SECONDS, &none, figures.write_time);
            out.add(metric_names::BUCKET_BYTES, &none, figures.written_bytes);
            out.add(metric_names::BUCKET_WAITING, &none, figures.waiting_bytes);
            out.add(metric_names::BUCKET_AWAY, &none, figures.away_for);
            out.add(metric_names::BUCKET_CHECKPOINT_AGE, &none, figures.checkpoint_age);
            out.add(metric_names::BUCKET_CHECKPOINT_BYTES, &none, figures.checkpoint_bytes);
            out.add(metric_names::BUCKET_REPAIRS, &none, figures.repairs);
        });
    }

    pub(super) fn disk(&self) -> Arc<dyn Disk> {
        Arc::<BucketDisk>::clone(&self.0)
    }

    /// Waits until another broker has taken the bucket over.
    pub(super) async fn replaced(&self) {
        self.0.log().replaced().await;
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
        match self.0.close_within(grace).await {
            Ok(()) => {}
            Err(error) if error.is_lasting() || self.0.figures().away_for >= RETRY => {
                tracing::error!(%error, "the bucket could not be given up; the next start takes longer");
            }
            Err(_) => tracing::error!(
                "http.shutdown_grace is over before the bucket was given up; the next start takes longer"
            ),
        }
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
