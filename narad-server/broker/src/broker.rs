//! The broker: opens and closes all of its parts.

use std::{path::Path, sync::Arc, time::Duration};

use narad_core::{
    disk::Disk,
    plugin::Registry,
    runtime::Runtime,
    store::{Store, StoreOptions},
};
use narad_meta::{Durability, RedbMetaStore};
use narad_produce_log::{ProduceLogOptions, partitions::Partitions};
use narad_queue::{
    fanout::{self, Fanout},
    leases::Queues,
};
use narad_schema::Checkers;
use rustix::process::{Resource, getrlimit};

use crate::{
    BrokerError,
    backup::Backups,
    messages::dead_letters::Copies,
    observe::{activity::ActivityLog, metrics::ExtraSeries},
    security::{
        Access, Authenticator, PasswordFile,
        audit::RefusalLimit,
        quotas::{InFlightLimit, UserQuotas},
    },
    settings::{BrokerSettings, Storage, TopicDefaults},
    shard::{
        catalog::Catalog,
        data_dir::DataDir,
        durability::ProduceLogs,
        groups::Groups,
        health::Startup,
        idempotency::Requests,
        partition_gauges::PartitionGaugeCache,
        plugins::{of_topic::Plugins, wake::WakeRelay},
        retention::Needs,
        reused_offsets::Readers,
        upgrade::LastRun,
        waiting::MAX_WAITING,
    },
    tasks::blocking,
};

/// The broker. Cheap to clone. Call [`close`](Self::close) before the last handle is dropped.
#[derive(Clone)]
pub struct Broker(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    pub(crate) runtime: Runtime,
    pub(crate) store: Store,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) access: Access,
    pub(crate) authenticator: Authenticator,
    pub(crate) password_file: PasswordFile,
    pub(crate) queues: Arc<Queues>,
    pub(crate) produce_logs: ProduceLogs,
    pub(crate) checkers: Checkers,
    /// How often a schema was removed since the start.
    pub(crate) schema_removals: std::sync::atomic::AtomicU64,
    /// Held while tokens are counted and changed.
    pub(super) token_changes: tokio::sync::Mutex<()>,
    pub(crate) produces: InFlightLimit,
    pub(crate) consumes: InFlightLimit,
    /// See [`BrokerSettings::max_waiting_messages`].
    pub(crate) max_waiting: u64,
    pub(crate) fanout: Fanout,
    pub(crate) groups: Arc<Groups>,
    pub(crate) requests: Requests,
    pub(crate) user_quotas: UserQuotas,
    /// Held while checking that a new child or dead-letter topic creates no cycle.
    pub(crate) routes: tokio::sync::Mutex<()>,
    /// Held while the links are read and passed to the fan-out, so that a stale list never replaces a newer one.
    pub(crate) links: tokio::sync::Mutex<()>,
    pub(crate) defaults: TopicDefaults,
    /// See [`BrokerSettings::audit_topic`].
    pub(crate) audit_topic: Option<String>,
    pub(crate) audited_refusals: RefusalLimit,
    /// The default durability of new topics. Used only with a bucket.
    pub(crate) durability: Durability,
    pub(crate) node_id: String,
    pub(crate) startup: Startup,
    pub(crate) partition_gauges: PartitionGaugeCache,
    pub(crate) activity: ActivityLog,
    pub(crate) data_dir: DataDir,
    pub(crate) extra_series: ExtraSeries,
    pub(crate) backups: Backups,
}

impl std::fmt::Debug for Broker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Broker").field("node_id", &self.0.node_id).finish_non_exhaustive()
    }
}

impl Broker {
    /// Opens the data directory and everything in it except the partitions. Those open in the background: see
    /// [`readiness`](Self::readiness).
    ///
    /// # Errors
    /// The directory is in use or cannot be used, or a plugin of the configuration cannot be built.
    pub async fn open(
        runtime: Runtime,
        registry: Registry,
        settings: impl Into<BrokerSettings>,
    ) -> Result<Self, BrokerError> {
        Self::open_with(runtime, registry, settings, |_| ()).await
    }

    /// Like [`open`](Self::open), but lets `adjust` change the store options derived from the configuration. Use it for
    /// options without a setting, such as how often retention checks the logs.
    ///
    /// # Errors
    /// As [`open`](Self::open).
    pub async fn open_with(
        runtime: Runtime,
        registry: Registry,
        settings: impl Into<BrokerSettings>,
        adjust: impl FnOnce(&mut StoreOptions),
    ) -> Result<Self, BrokerError> {
        let settings = settings.into();
        let startup = Startup::begin(&runtime);
        let mut options = store_options(&settings.storage);
        adjust(&mut options);
        // Check the plugins first, so that an invalid configuration leaves the directory untouched.
        let plugins = Plugins::new(registry, settings.storage.clone())?;
        let configured_wake = plugins.configured_wake(&settings.node.id)?;
        let sync = plugins.produce_log_sync()?;
        let (last_run, files) = {
            let (runtime, dir) = (runtime.clone(), settings.storage.data_dir.clone());
            blocking(move || (LastRun::read(&**runtime.disk(), &dir), open_files(&runtime, &dir, options)))
                .await?
        };
        let (store, meta) = files?;
        let queues = Arc::new(Queues::new(&runtime, store.clone()));
        let signals = Arc::<fanout::Signals>::default();
        let wake = WakeRelay::new(
            [queues.notifier(), Arc::<fanout::Signals>::clone(&signals)],
            &runtime,
            configured_wake,
        );
        let plugins = plugins.with_store(store.clone(), Arc::new(wake));
        let groups = Arc::<Groups>::default();
        let readers = Readers { queues: Arc::clone(&queues), groups: Arc::clone(&groups) };
        let catalog =
            Arc::new(Catalog::new(runtime.clone(), Arc::new(meta), store.clone(), plugins, readers));
        catalog.recognize_unused_topics(last_run).await;
        // The produce log commits as soon as it is open, and a first commit needs the groups.
        match catalog.meta().groups().await {
            Ok(found) => groups.load(found, &**runtime.clock()),
            Err(error) => {
                warn_if_unclean(close_files(&catalog, store).await);
                return Err(error.into());
            }
        }
        let partitions: Arc<dyn Partitions> = Arc::<Catalog>::clone(&catalog);
        let mut options = ProduceLogOptions::default();
        options.prepare_segments = settings.storage.prepare_segments;
        options.sync = Some(sync);
        options.direct = settings.storage.direct_produce;
        let produce_logs = match ProduceLogs::open(&runtime, &store, &partitions, options).await {
            Ok(produce_logs) => produce_logs,
            Err(error) => {
                warn_if_unclean(close_files(&catalog, store).await);
                return Err(error.into());
            }
        };
        let fanout = Fanout::new(&runtime, store.clone(), partitions, signals, (&settings.fanout).into());
        let user_quotas = UserQuotas::default();
        match catalog.meta().users().await {
            Ok(users) => users.iter().for_each(|user| user_quotas.set_limits(&user.name, &user.limits)),
            Err(error) => {
                warn_if_unclean(close_files(&catalog, store).await);
                return Err(error.into());
            }
        }
        store.set_followers(Arc::new(Needs {
            children: fanout.followers(),
            catalog: Arc::downgrade(&catalog),
        }));
        let group_expiry = Duration::from_millis(settings.topic.group_expiry_ms);
        let broker = Self(Arc::new(Inner {
            access: settings.access,
            authenticator: Authenticator::new(Arc::clone(catalog.meta()), Arc::clone(runtime.clock())),
            password_file: PasswordFile::new(runtime.disk(), &settings.storage.data_dir),
            fanout,
            groups,
            requests: Requests::default(),
            user_quotas,
            routes: tokio::sync::Mutex::default(),
            links: tokio::sync::Mutex::default(),
            runtime,
            store,
            catalog,
            queues,
            produce_logs,
            checkers: Checkers::default(),
            schema_removals: 0.into(),
            token_changes: tokio::sync::Mutex::default(),
            produces: InFlightLimit::new(settings.max_produces_in_flight),
            consumes: InFlightLimit::new(settings.max_consumes_in_flight),
            max_waiting: settings.max_waiting_messages.unwrap_or(MAX_WAITING),
            defaults: settings.topic,
            audit_topic: settings.audit_topic.filter(|topic| !topic.is_empty()),
            audited_refusals: RefusalLimit::default(),
            durability: settings.storage.durability,
            node_id: settings.node.id,
            startup,
            partition_gauges: PartitionGaugeCache::default(),
            activity: ActivityLog::default(),
            data_dir: DataDir::new(settings.storage.data_dir.clone()),
            extra_series: ExtraSeries::default(),
            backups: Backups::default(),
        }));
        broker.0.queues.set_dead_letters(Arc::new(Copies(Arc::downgrade(&broker.0))));
        broker.open_partitions();
        broker.remove_unused_groups(group_expiry);
        broker.follow_links();
        broker.delete_quarantined_periodically();
        broker.sample_periodically();
        Ok(broker)
    }

    /// The name of this node.
    pub fn node_id(&self) -> &str {
        &self.0.node_id
    }

    /// Closes the files of idle logs. Call it when the process has run out of file descriptors.
    pub async fn spare_descriptors(&self) {
        let runtime = self.0.runtime.clone();
        // There is nothing to do if this fails.
        let _ = blocking(move || runtime.spare_descriptors()).await;
    }

    /// Answers waiting consumes at once, without messages, and refuses new ones. Produces are still accepted.
    pub fn stop_consumes(&self) {
        self.0.queues.close();
    }

    /// Closes the broker: first consumes, then the produce log and the fan-out, then every log and consumer position.
    /// The produce log has up to `deadline` to move its backlog to the partitions. The next start moves the rest.
    ///
    /// # Errors
    /// The final state could not be written to disk. No acknowledged message is lost by that.
    pub async fn close(&self, deadline: Duration) -> Result<(), BrokerError> {
        self.0.queues.close();
        self.cancel_backups();
        tokio::join!(self.0.produce_logs.close(deadline), self.0.fanout.close(deadline));
        self.store_uses_of_groups().await;
        close_files(&self.0.catalog, self.0.store.clone()).await
    }
}

/// Closes the metadata, then the store. After that, the next process can use the directory.
async fn close_files(catalog: &Catalog, store: Store) -> Result<(), BrokerError> {
    catalog.meta().close().await;
    let (done, closed) = tokio::sync::oneshot::channel();
    // Runs on a thread of its own: a disk that hangs must not keep the process alive after the shutdown grace period.
    std::thread::spawn(move || done.send(store.close()));
    Ok(closed.await.map_err(|_| BrokerError::Stopped)??)
}

fn store_options(settings: &Storage) -> StoreOptions {
    let mut options = StoreOptions::default();
    options.consumer_commit_interval = Duration::from_millis(settings.consumer_offset_commit_interval_ms);
    let unless_off = |ms: u64| (ms != 0).then(|| Duration::from_millis(ms));
    // Consumer positions get a quarter of the file descriptors that the process may open.
    let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    options.held_position_files = usize::try_from(descriptors / 4).unwrap_or(usize::MAX);
    options.idle_eviction = unless_off(settings.idle_log_eviction_ms);
    options.cold_walk = unless_off(settings.cold_retention_walk_ms);
    options
}

fn open_files(
    runtime: &Runtime,
    data_dir: &Path,
    options: StoreOptions,
) -> Result<(Store, RedbMetaStore), BrokerError> {
    let store = Store::open(runtime, data_dir, options)?;
    match open_metadata(runtime, &store) {
        Ok(meta) => Ok((store, meta)),
        Err(error) => {
            // Close explicitly: a dropped store keeps hold of the directory until its threads notice.
            warn_if_unclean(store.close());
            Err(error)
        }
    }
}

fn open_metadata(runtime: &Runtime, store: &Store) -> Result<RedbMetaStore, BrokerError> {
    refuse_lost_metadata(&**runtime.disk(), store)?;
    // Which topics have children is unknown until the metadata are open.
    store.set_followers(Arc::new(fanout::NotKnownYet));
    store.start()?;
    Ok(RedbMetaStore::open(Arc::clone(runtime.disk()), &store.meta_dir())?)
}

/// Logs that the store of a failed start did not close cleanly. The caller returns the error of the start itself.
fn warn_if_unclean(closed: Result<(), impl std::fmt::Display>) {
    if let Err(error) = closed {
        tracing::warn!(%error, "the store of a failed start did not close cleanly");
    }
}

/// Refuses a data directory that has messages but no metadata. Without metadata, every message would seem to belong to
/// a deleted topic, and the produce log would be emptied. The metadata are created before the first file of that log,
/// so if they are missing, they were lost.
fn refuse_lost_metadata(disk: &dyn Disk, store: &Store) -> Result<(), BrokerError> {
    let meta_dir = store.meta_dir();
    let missing = RedbMetaStore::is_missing(disk, &meta_dir)
        .map_err(|error| narad_core::Error::io("stat", meta_dir, error))?;
    if !missing || !holds_files(disk, &store.produce_log_dir()) {
        return Ok(());
    }
    let reason = "the metadata are gone, and messages are there that belong to them: restore the directory from a \
                  backup, or move its folders ingress and topics away to begin anew";
    Err(narad_core::Error::Unusable { path: store.meta_dir(), reason: reason.to_owned() }.into())
}

/// Returns true if `dir` has entries. If it cannot be listed, the code that opens it next reports the error.
fn holds_files(disk: &dyn Disk, dir: &Path) -> bool {
    disk.list(dir).is_ok_and(|entries| !entries.is_empty())
}
