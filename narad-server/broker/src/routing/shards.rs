//! The shards of a broker: opens and closes those of this process.

use std::{
    collections::BTreeMap,
    io,
    path::PathBuf,
    pin::Pin,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use dashmap::{DashMap, DashSet};
use futures_util::future::{BoxFuture, join_all};
use narad_core::{disk::Disk, runtime::Runtime};
use narad_meta::is_local_shard;
use narad_queue::leases::DeadLetters;
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};

use super::{
    Counts,
    gather::Gathering,
    local::{self, LocalShards},
    metadata::Following,
    owners::view_alone,
    served::Served,
    snapshots::Parts,
};
use crate::{
    BrokerError,
    cluster::{Cluster, View},
    link::Link,
    shard::{Common, Hosted, Metadata, Role, Shard, ShardFiles},
};

/// Opens the disk of a shard of a single broker, given its number and its directory. That of a local shard has no bucket.
pub(crate) type OpenDisk<'a> =
    &'a (dyn Fn(u32, PathBuf) -> Pin<Box<dyn Future<Output = io::Result<Arc<dyn Disk>>> + Send>> + Sync);

/// All shards of a broker.
pub(crate) struct Shards {
    /// Looks topics up and stages messages. It is shard 0 of a single broker, and has no partitions on a node.
    pub(crate) home: Arc<Shard>,
    pub(crate) meta: Metadata,
    pub(super) meta_version: watch::Receiver<u64>,
    pub(super) runtime: Runtime,
    pub(crate) common: Arc<Common>,
    /// True for a single broker whose only shard is `home`.
    pub(super) is_alone: bool,
    /// `home`, for the calls that are for this node and not for a shard.
    pub(super) at_home: Arc<Served>,
    /// The numbered shards that this process serves.
    pub(super) served: watch::Sender<BTreeMap<u32, Arc<Served>>>,
    /// Only a node of a cluster has these two.
    pub(super) link: Option<Link>,
    pub(super) following: Option<Following>,
    pub(super) local: LocalShards,
    pub(super) gathering: Gathering,
    pub(super) counts: OnceLock<Weak<dyn Counts>>,
    pub(super) backup_parts: Parts,
    /// The running calls that can be ended from elsewhere, by an id that their caller has drawn.
    pub(super) endings: DashMap<u64, Arc<Notify>>,
    /// The ids of the locks that this process holds or waits for.
    pub(super) holds: DashSet<u64>,
    /// What a single broker shows to front ends instead of a cluster.
    pub(super) view_alone: watch::Sender<Arc<View>>,
    /// The shards that coordinate the names of each slot, as far as this process has looked them up.
    pub(super) coordinators: DashMap<u32, u32>,
    dead_letters: OnceLock<Arc<dyn DeadLetters>>,
}

impl Shards {
    /// Opens the shards of a single broker: shard 0, and all that its topics need. Without `open_disk`, they lie on the
    /// disk of `runtime`.
    pub(crate) fn open(
        runtime: Runtime,
        common: Arc<Common>,
        open_disk: Option<OpenDisk<'_>>,
    ) -> BoxFuture<'_, Result<Arc<Self>, BrokerError>> {
        Box::pin(async move {
            let home = Shard::open(runtime.clone(), &common, Role::First, None).await?;
            // If the topics cannot be read, the start says so, and those of other shards are not served.
            let count = shards_in_use(home.metadata()).await.max(common.settings.shards);
            let local = local::in_use(&home.metadata().all_topics().await.unwrap_or_default());
            let shards = Self::new(runtime, common, home, None, count <= 1 && local.is_empty());
            shards.served.send_modify(|served| drop(served.insert(0, Arc::clone(&shards.at_home))));
            let open = async |number| {
                let dir = shards.dir_of(number);
                let disk = match open_disk {
                    Some(open_disk) => open_disk(number, dir.clone()).await,
                    None if shards.runtime.disk().replica().is_none() => {
                        Ok(Arc::clone(shards.runtime.disk()))
                    }
                    None => Err(io::Error::other("this shard needs a place of its own in the bucket")),
                };
                shards
                    .open_shard(number, disk.map_err(|error| narad_core::Error::io("open", dir, error))?)
                    .await
            };
            let mut opened = join_all((1..count).map(open)).await.into_iter().collect::<Result<(), _>>();
            if opened.is_ok() {
                opened = shards.open_local_shards(local, open_disk).await;
            }
            if let Err(error) = opened {
                shards.abandon().await;
                return Err(error);
            }
            Ok(shards)
        })
    }

    /// Opens the home of a node. The other shards come and go through [`ShardHost`](super::ShardHost).
    pub(crate) fn open_node(
        runtime: Runtime,
        common: Arc<Common>,
        cluster: Arc<dyn Cluster>,
    ) -> BoxFuture<'static, Result<Arc<Self>, BrokerError>> {
        Box::pin(async move {
            let following = Following::new();
            let home = Shard::open(runtime.clone(), &common, Role::Home, Some(following.store())).await?;
            let shards = Self::new(runtime, common, home, Some((cluster, following)), false);
            if let Err(error) = shards.find_local_shards().await {
                shards.abandon().await;
                return Err(error);
            }
            shards.follow_leader();
            Ok(shards)
        })
    }

    fn new(
        runtime: Runtime,
        common: Arc<Common>,
        home: Arc<Shard>,
        cluster: Option<(Arc<dyn Cluster>, Following)>,
        is_alone: bool,
    ) -> Arc<Self> {
        let at_home = Served::new(Arc::clone(&home));
        let (cluster, following) = cluster.unzip();
        let link = cluster.map(|cluster| {
            Link::new(
                cluster,
                common.settings.node.id.clone(),
                home.metadata().version(),
                at_home.tenure.watch_leaving(),
            )
        });
        let shards = Arc::new(Self {
            meta: home.metadata().clone(),
            meta_version: home.metadata().version(),
            at_home,
            view_alone: view_alone(&common.settings.node.id),
            coordinators: DashMap::new(),
            home,
            runtime,
            common,
            is_alone,
            served: watch::Sender::default(),
            link,
            following,
            local: LocalShards::default(),
            gathering: Gathering::default(),
            counts: OnceLock::new(),
            backup_parts: Parts::default(),
            endings: DashMap::new(),
            holds: DashSet::new(),
            dead_letters: OnceLock::new(),
        });
        shards.common.others.set(Arc::<Self>::downgrade(&shards));
        shards
    }

    /// Starts the shards that are open. Later ones start as they open.
    pub(crate) fn start(&self, dead_letters: Arc<dyn DeadLetters>) {
        let dead_letters = self.dead_letters.get_or_init(|| dead_letters);
        self.here().iter().for_each(|shard| shard.start(Arc::clone(dead_letters)));
    }

    pub(super) fn dir_of(&self, shard: u32) -> PathBuf {
        Role::Numbered(shard).dir(&self.common.settings.storage.data_dir)
    }

    pub(super) fn open_shard(
        self: &Arc<Self>,
        number: u32,
        disk: Arc<dyn Disk>,
    ) -> BoxFuture<'_, Result<(), BrokerError>> {
        Box::pin(async move {
            let metadata = (number != 0).then(|| self.meta.store());
            let files = ShardFiles { disk: Arc::clone(&disk), root: self.dir_of(number) };
            if self.is_node() && number != 0 {
                self.end_switches(number, &self.meta, &files).await?;
            }
            let shard =
                Shard::open(self.runtime.with_disk(disk), &self.common, Role::Numbered(number), metadata)
                    .await?;
            let ready = async {
                refuse_local_topics(&shard).await?;
                if self.is_node() && number == 0 {
                    // The metastore has only just opened. No switch can finish before the shard is served.
                    self.end_switches(number, shard.metadata(), &files).await?;
                }
                Ok(())
            };
            if let Err(error) = ready.await {
                shard.abandon().await;
                return Err(error);
            }
            self.start_shard(&shard);
            let served = Served::new(shard);
            self.served.send_modify(|all| drop(all.insert(number, Arc::clone(&served))));
            if self.is_node() {
                self.take_moves(number, &served);
            }
            Ok(())
        })
    }

    /// Starts a shard that has opened, unless [`start`](Self::start) is still to come.
    pub(super) fn start_shard(&self, shard: &Arc<Shard>) {
        if let Some(dead_letters) = self.dead_letters.get() {
            shard.start(Arc::clone(dead_letters));
        }
    }

    /// Stops serving a shard, and closes it once its running calls have ended.
    pub(super) fn close_shard(
        &self,
        number: u32,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<(), BrokerError>> {
        Box::pin(async move {
            let mut removed = None;
            self.served.send_modify(|served| removed = served.remove(&number));
            let Some(served) = removed else { return Ok(()) };
            served.shard.stop_consumes();
            served.end_calls().await;
            // A move may be closing or opening it.
            let _turn = served.tenure.turn.lock().await;
            served.shard.close(deadline).await
        })
    }

    /// Closes all shards. The metadata come last, because the others need them to the end.
    pub(crate) fn close(&self, deadline: Duration) -> BoxFuture<'_, Result<(), BrokerError>> {
        Box::pin(async move {
            let begun = Instant::now();
            self.home.stop_consumes();
            join_all(self.here().iter().map(|shard| shard.stop_copies(deadline / 2))).await;
            let deadline = deadline.saturating_sub(begun.elapsed());
            if self.is_alone {
                self.at_home.tenure.tables.close().await;
                return self.home.close(deadline).await;
            }
            self.local.stop().await;
            let numbers: Vec<u32> =
                self.served.borrow().keys().copied().filter(|&number| number != 0).collect();
            let mut outcomes =
                join_all(numbers.into_iter().map(|number| self.close_shard(number, deadline / 2))).await;
            outcomes.push(self.close_shard(0, deadline / 2).await);
            if self.link.is_some() {
                self.at_home.end_calls().await;
                outcomes.push(self.home.close(Duration::ZERO).await);
                self.meta.close().await;
            }
            outcomes.into_iter().collect()
        })
    }

    /// Closes the shards of a broker that could not start. The caller returns the error of the start itself.
    pub(crate) async fn abandon(&self) {
        if let Err(error) = self.close(Duration::ZERO).await {
            tracing::warn!(%error, "the store of a failed start did not close cleanly");
        }
    }

    /// Returns the open shards of this process, `home` first.
    pub(crate) fn here(&self) -> Vec<Arc<Shard>> {
        let served = self.served.borrow();
        let others = served
            .values()
            .filter(|served| !served.is_paused())
            .map(|served| &served.shard)
            .filter(|shard| !Arc::ptr_eq(shard, &self.home));
        std::iter::once(&self.home).chain(others).cloned().collect()
    }

    /// Returns true if `home` has the whole topic, and no other shard has to know what happens to it.
    pub(crate) fn is_direct(&self, hosted: &Hosted) -> bool {
        self.is_alone && hosted.topic.places.is_empty()
    }

    pub(crate) fn is_node(&self) -> bool {
        self.link.is_some()
    }

    pub(super) fn node_id(&self) -> &str {
        &self.common.settings.node.id
    }

    /// Returns the numbers of all shards.
    pub(super) fn numbers(&self) -> Vec<u32> {
        match &self.link {
            Some(link) => (0..).take(link.view.borrow().owners.len()).collect(),
            None => self.served.borrow().keys().copied().collect(),
        }
    }

    /// Returns the other nodes.
    pub(super) fn other_members(&self) -> Vec<Arc<str>> {
        let Some(link) = &self.link else { return Vec::new() };
        let view = link.view.borrow();
        view.members
            .iter()
            .map(|member| Arc::clone(&member.id))
            .filter(|id| **id != *self.node_id())
            .collect()
    }
}

/// Returns how many shards the topics and the coordinators need in the bucket.
pub(super) async fn shards_in_use(meta: &Metadata) -> u32 {
    let topics = meta.all_topics().await.unwrap_or_default();
    let coordinators = meta.coordinators().await.unwrap_or_default();
    topics
        .iter()
        .flat_map(|topic| topic.places.iter().chain(topic.moved.values()))
        .filter(|&&shard| !is_local_shard(shard))
        .chain(coordinators.values())
        .max()
        .map_or(1, |last| last.saturating_add(1))
}

/// Fails if the metastore of a cluster has the local topics of a single broker. Their files lie on its disk.
async fn refuse_local_topics(shard: &Shard) -> Result<(), BrokerError> {
    if shard.metastore().is_none() {
        return Ok(());
    }
    let topics = shard.metadata().all_topics().await?;
    let local: Vec<&str> =
        topics.iter().filter(|topic| topic.is_beside_bucket()).map(|topic| &*topic.name).collect();
    if local.is_empty() {
        return Ok(());
    }
    let reason = format!(
        "a cluster cannot take over the local topics of a single broker: start a single broker with --take-over, and make these shared: {}",
        local.join(", ")
    );
    Err(BrokerError::invalid("durability", reason))
}
