//! The catalog: each topic with its metastore record, its plugins and its counters, ready for use.
//!
//! A lookup reads the metastore only after the metadata have changed. A topic whose plugins cannot be built is found
//! but not served: none of its files is opened. The catalog knows nothing of the produce log. The produce
//! log's dispatcher finds its partitions here.

use std::{
    io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use dashmap::{DashMap, Entry};
use foldhash::fast::RandomState;
use narad_core::{
    identity::{Incarnation, PartitionId},
    log::Log,
    plugin::RegistryError,
    runtime::Runtime,
    store::{Store, TopicHistory, TopicSpec},
};
use narad_meta::{MetaStore, Topic, TopicName};
use narad_produce_log::partitions::{Lookup, Partitions};
use narad_queue::leases::{Group, QueueTopic};
use tokio::sync::watch;

use crate::{
    BrokerError,
    security::quotas::RateLimits,
    shard::{idempotency, loss::FirstMessages, plugins::of_topic::Plugins, reused_offsets::Readers},
    tasks::blocking,
    topics::counters::{PartitionCounters, TopicLife},
};

/// How long the broker waits before it retries building a topic's plugins. The failure may be temporary.
const TRY_AGAIN: Duration = Duration::from_secs(1);

/// How long a readiness check waits for the plugins of a topic to be built.
const PATIENCE: Duration = Duration::from_secs(1);

/// A topic, ready for use.
#[derive(Debug)]
pub(crate) struct TopicEntry {
    pub(crate) topic: Topic,
    served: Result<QueueTopic, Unserved>,
    pub(crate) life: Arc<TopicLife>,
    /// One for each partition, shared with `life`.
    pub(crate) counters: Vec<Arc<PartitionCounters>>,
    /// The recorded history of its partitions, shared with the store.
    pub(crate) history: Arc<TopicHistory>,
    /// Its rate limits, if it has any.
    pub(crate) rates: Option<Arc<RateLimits>>,
}

/// Why a topic is not served.
#[derive(Debug)]
struct Unserved {
    why: Arc<RegistryError>,
    /// When the plugins could not be built, by the monotonic clock.
    since: Duration,
}

impl TopicEntry {
    /// Returns the counters of `partition`, if the topic has it.
    pub(crate) fn counters(&self, partition: PartitionId) -> Option<&PartitionCounters> {
        self.counters.get(partition.0 as usize).map(|counters| &**counters)
    }

    /// # Errors
    /// `Unserved` if a plugin that the topic needs is missing or cannot be built.
    pub(crate) fn queue(&self) -> Result<&QueueTopic, BrokerError> {
        self.served.as_ref().map_err(|unserved| BrokerError::Unserved {
            topic: Arc::clone(&self.topic.name),
            source: Arc::clone(&unserved.why),
        })
    }

    /// # Errors
    /// As [`queue`](Self::queue).
    pub(crate) fn spec(&self) -> Result<&Arc<TopicSpec>, BrokerError> {
        self.queue().map(|queue| &queue.spec)
    }

    /// Returns false if it is time to try again to build the topic's plugins.
    fn is_settled_at(&self, now: Duration) -> bool {
        self.served.as_ref().err().is_none_or(|unserved| now < unserved.since.saturating_add(TRY_AGAIN))
    }
}

struct Cached {
    entry: Arc<TopicEntry>,
    /// The version of the metadata at which the entry was last known to be current.
    checked: AtomicU64,
}

pub(crate) struct Catalog {
    runtime: Runtime,
    meta: Arc<dyn MetaStore>,
    version: watch::Receiver<u64>,
    store: Store,
    plugins: Arc<Plugins>,
    entries: DashMap<Arc<str>, Cached, RandomState>,
    pub(crate) readers: Readers,
    pub(crate) first_messages: FirstMessages,
}

impl Catalog {
    pub(crate) fn new(
        runtime: Runtime,
        meta: Arc<dyn MetaStore>,
        store: Store,
        plugins: Plugins,
        readers: Readers,
    ) -> Self {
        let (plugins, entries) = (Arc::new(plugins), DashMap::default());
        Self {
            runtime,
            version: meta.version(),
            meta,
            store,
            plugins,
            entries,
            readers,
            first_messages: FirstMessages::default(),
        }
    }

    pub(crate) fn meta(&self) -> &Arc<dyn MetaStore> {
        &self.meta
    }

    pub(crate) fn store(&self) -> &Store {
        &self.store
    }

    pub(crate) fn runtime(&self) -> &Runtime {
        &self.runtime
    }

    /// The topic called `name`.
    ///
    /// # Errors
    /// `TopicName` when no topic can have that name, `NoTopic` when none has it.
    pub(crate) async fn topic(&self, name: &str) -> Result<Arc<TopicEntry>, BrokerError> {
        if let Some(entry) = self.find(name).await? {
            return Ok(entry);
        }
        // Checked last: a topic from older data is served even if its name would not be allowed today.
        match TopicName::new(name) {
            Ok(_) => Err(BrokerError::NoTopic(name.to_owned())),
            Err(_) => Err(BrokerError::TopicName(name.to_owned())),
        }
    }

    /// Returns the current state of `topic`. Fails if the topic was deleted, even if another one has its name by now.
    ///
    /// # Errors
    /// `NoTopic`.
    pub(crate) async fn same(&self, topic: &Topic) -> Result<Arc<TopicEntry>, BrokerError> {
        let entry = self.topic(&topic.name).await?;
        if entry.topic.id == topic.id { Ok(entry) } else { Err(BrokerError::NoTopic(topic.name.to_string())) }
    }

    async fn find(&self, name: &str) -> Result<Option<Arc<TopicEntry>>, BrokerError> {
        // Take the version before reading, so that a concurrent change makes the next lookup read again.
        let version = *self.version.borrow();
        if let Some(cached) = self.entries.get(name)
            && cached.checked.load(Ordering::Acquire) == version
            && cached.entry.is_settled_at(self.runtime.clock().monotonic())
        {
            return Ok(Some(Arc::clone(&cached.entry)));
        }
        // Boxed: this path is rare and would otherwise enlarge the future of every request.
        Box::pin(self.read(name, version)).await
    }

    /// Reads the topic from the metastore. `version` is the metadata version from before the read.
    async fn read(&self, name: &str, version: u64) -> Result<Option<Arc<TopicEntry>>, BrokerError> {
        match self.meta.topic(name).await? {
            Some(topic) => {
                let before = self.entries.get(name).map(|cached| cached.entry.topic.version);
                let entry = self.adopt(topic, version).await?;
                if before.is_some_and(|before| before != entry.topic.version) {
                    self.check_incarnation(&entry);
                }
                Ok(Some(entry))
            }
            None => {
                self.forget(name);
                Ok(None)
            }
        }
    }

    /// Caches `topic`, which was read at metadata version `version` or later. A new retention or codec reaches the open
    /// logs before this returns. If the topic's plugins cannot be built, it is cached as unserved.
    ///
    /// # Errors
    /// `Stopped`.
    pub(crate) async fn adopt(&self, topic: Topic, version: u64) -> Result<Arc<TopicEntry>, BrokerError> {
        let before = match self.up_to_date(self.entries.get(&topic.name).as_deref(), &topic, version) {
            Ok(entry) => return Ok(entry),
            Err(before) => before,
        };
        let is_known = before.as_ref().is_some_and(|before| before.topic.id == topic.id);
        let history = self.recall(&topic, is_known).await;
        let built = self.build(&topic, before).await?;
        // Locked until the new entry is in its place.
        let place = self.entries.entry(Arc::clone(&topic.name));
        let cached = match &place {
            Entry::Occupied(place) => Some(place.get()),
            Entry::Vacant(_) => None,
        };
        // Another task may have read a newer version meanwhile, or built this one first.
        let before = match self.up_to_date(cached, &topic, version) {
            Ok(entry) => return Ok(entry),
            Err(before) => before,
        };
        let before = before.filter(|before| before.topic.id == topic.id);
        if let (Ok(spec), Some(before)) = (&built, &before) {
            self.change_open_logs(spec, before);
        }
        let served = match built {
            Ok(spec) => Ok(QueueTopic {
                version: topic.version,
                spec: Arc::new(spec),
                visibility: Duration::from_millis(topic.settings.visibility_timeout_ms),
                max_in_flight: topic.settings.max_in_flight_per_partition,
                max_acked_ahead: topic.settings.max_acked_ahead_per_partition,
                has_dead_letter: topic.settings.dead_letter.is_some(),
                max_deliveries: topic.settings.max_deliveries,
                ordered: topic.settings.ordered,
                group: Group::default(),
            }),
            Err(why) => {
                let known = before.as_ref().is_some_and(|before| before.served.is_err());
                if !known {
                    tracing::error!(topic = %topic.name, %why, "the topic is not served, and nothing of it touched");
                }
                Err(Unserved { why: Arc::new(why), since: self.runtime.clock().monotonic() })
            }
        };
        let rates = before.as_ref().and_then(|before| before.rates.as_ref());
        let rates = RateLimits::of_topic(&topic.name, &topic.settings, rates);
        let life = before.map(|before| Arc::clone(&before.life)).unwrap_or_default();
        let counters = life.counters(topic.settings.partitions);
        let entry = Arc::new(TopicEntry { topic, served, life, counters, history, rates });
        place.insert(Cached { entry: Arc::clone(&entry), checked: AtomicU64::new(version) });
        Ok(entry)
    }

    /// Returns the cached entry if it is as new as `topic` and its plugins need not be built again. Otherwise returns
    /// the outdated entry as the error. `topic` was read at `version`.
    fn up_to_date(
        &self,
        cached: Option<&Cached>,
        topic: &Topic,
        version: u64,
    ) -> Result<Arc<TopicEntry>, Option<Arc<TopicEntry>>> {
        let Some(cached) = cached else { return Err(None) };
        let entry = Arc::clone(&cached.entry);
        if entry.topic.version < topic.version
            || (entry.topic.version == topic.version
                && !entry.is_settled_at(self.runtime.clock().monotonic()))
        {
            return Err(Some(entry));
        }
        if entry.topic.version == topic.version {
            cached.checked.fetch_max(version, Ordering::AcqRel);
        }
        Ok(entry)
    }

    /// Builds the topic's plugins, on a blocking thread because that may read files.
    async fn build(
        &self,
        topic: &Topic,
        before: Option<Arc<TopicEntry>>,
    ) -> Result<Result<TopicSpec, RegistryError>, BrokerError> {
        let (plugins, topic) = (Arc::clone(&self.plugins), topic.clone());
        blocking(move || {
            let before = before.as_deref().and_then(|entry| Some((&entry.topic, &**entry.spec().ok()?)));
            plugins.spec(&topic, before)
        })
        .await
    }

    /// Gives the open logs a new retention and codec if they have changed. Never waits for a file.
    fn change_open_logs(&self, spec: &TopicSpec, before: &TopicEntry) {
        let old = before.spec().ok();
        self.store.set_segment_bytes(&spec.name, spec.segment_bytes);
        if old.is_none_or(|old| !Arc::ptr_eq(&old.retention, &spec.retention)) {
            self.store.set_retention(&spec.name, Arc::clone(&spec.retention));
        }
        if old.is_none_or(|old| !Arc::ptr_eq(&old.codec, &spec.codec))
            && let Err(error) = self.store.set_codec(&spec.name, &spec.codec, spec.readable.clone())
        {
            tracing::error!(topic = %spec.name, %error, "the codec of open logs could not be changed");
        }
    }

    /// Makes the store check the topic's directory and open logs again. Runs in the background, so that a produce does
    /// not wait for a partition that is slow to open.
    fn check_incarnation(&self, entry: &TopicEntry) {
        let Ok(spec) = entry.spec() else { return };
        let (store, spec) = (self.store.clone(), Arc::clone(spec));
        let (runtime, name) = (self.runtime.clone(), Arc::clone(&spec.name));
        tokio::spawn(async move {
            if let Err(error) = runtime.run_blocking(&name, move || store.check_incarnation(&spec)).await {
                tracing::warn!(topic = %name, %error, "the topic's directory could not be looked at again");
            }
        });
    }

    /// Returns a topic as it was last used. Does no I/O.
    pub(crate) fn cached(&self, name: &str, id: Incarnation) -> Option<Arc<TopicEntry>> {
        self.entries.get(name).map(|cached| Arc::clone(&cached.entry)).filter(|entry| entry.topic.id == id)
    }

    pub(crate) fn forget(&self, name: &str) {
        self.entries.remove(name);
    }

    pub(crate) fn plugins(&self) -> &Arc<Plugins> {
        &self.plugins
    }

    /// Returns the unserved topics, sorted by name, each with the reason. Retries building their plugins if a retry is
    /// due.
    pub(crate) async fn unserved(&self) -> Vec<BrokerError> {
        let mut unserved = Vec::new();
        for entry in self.entries().into_iter().filter(|entry| entry.queue().is_err()) {
            match tokio::time::timeout(PATIENCE, self.find(&entry.topic.name)).await {
                Ok(Ok(now)) => unserved.extend(now.and_then(|entry| entry.queue().err())),
                Ok(Err(_)) | Err(_) => unserved.extend(entry.queue().err()),
            }
        }
        unserved
    }

    /// Returns true if `matches` is true for a known topic. It must not use the catalog's topics itself.
    pub(crate) fn any(&self, mut matches: impl FnMut(&TopicEntry) -> bool) -> bool {
        self.entries.iter().any(|cached| matches(&cached.entry))
    }

    /// Returns every known topic, sorted by name: those found at startup and those used since.
    pub(crate) fn entries(&self) -> Vec<Arc<TopicEntry>> {
        let mut entries: Vec<_> = self.entries.iter().map(|cached| Arc::clone(&cached.entry)).collect();
        entries.sort_by(|one, other| one.topic.name.cmp(&other.topic.name));
        entries
    }
}

#[async_trait]
impl Partitions for Catalog {
    async fn topic(&self, name: &str, id: Incarnation) -> Lookup<Arc<TopicSpec>> {
        match self.find(name).await {
            Ok(Some(entry)) if entry.topic.id == id => match entry.spec() {
                Ok(spec) => Lookup::Here(Arc::clone(spec)),
                Err(error) => Lookup::Unavailable(unavailable(error)),
            },
            // The cache may be older than the metastore, and the caller drops records on this answer. So ask the
            // metastore itself.
            Ok(_) => match self.meta.topic(name).await {
                Ok(current) if current.as_ref().is_none_or(|topic| topic.id != id) => Lookup::Gone,
                Ok(_) => Lookup::Unavailable(unavailable("the metadata are changing")),
                Err(error) => Lookup::Unavailable(unavailable(error)),
            },
            Err(error) => Lookup::Unavailable(unavailable(error)),
        }
    }

    async fn partition(&self, topic: &str, id: Incarnation, partition: PartitionId) -> Lookup<Log> {
        if id == idempotency::ID {
            return idempotency::open_for_commit(&self.runtime, &self.store, topic)
                .await
                .map_or_else(Lookup::Unavailable, Lookup::Here);
        }
        let spec = match Partitions::topic(self, topic, id).await {
            Lookup::Here(spec) => spec,
            Lookup::Gone => return Lookup::Gone,
            Lookup::Unavailable(error) => return Lookup::Unavailable(error),
        };
        let opened = async {
            let log = self.store.log_async(&spec, partition).await?;
            self.cut_readers(&spec, partition, &log).await;
            self.before_commit(&spec, partition, &log).await?;
            Ok(log)
        };
        opened.await.map_or_else(Lookup::Unavailable, Lookup::Here)
    }

    fn open_log(&self, topic: &str, id: Incarnation, partition: PartitionId) -> Option<Log> {
        let entry = self.cached(topic, id).filter(|entry| entry.has_cut_readers(partition))?;
        let log = self.store.opened(entry.spec().ok()?, partition)?;
        // Otherwise the caller uses `partition`, which first records that the partition has messages.
        entry.history.of(partition).covers(log.next_offset()).then_some(log)
    }

    fn count(&self, topic: &str, id: Incarnation) -> u32 {
        let cached = self.entries.get(topic).filter(|cached| cached.entry.topic.id == id);
        cached.map_or(0, |cached| cached.entry.topic.settings.partitions)
    }
}

/// Wraps a failure from outside the engine in the engine's error type.
pub(crate) fn unavailable(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> narad_core::Error {
    let source = Arc::new(io::Error::other(cause));
    narad_core::Error::Io { op: "look up", path: PathBuf::from("metadata"), source }
}
