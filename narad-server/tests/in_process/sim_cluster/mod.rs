//! Nodes of a cluster in one process, with a simulated disk each, and one simulated bucket, etcd and network.

mod outage;
mod snare;
mod time;

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use narad_broker::internal::Opening;
use narad_bucket::testkit::{Limits, SimBucket};
use narad_cluster::{
    Coordinator, Error, Node, Options, Services,
    testkit::{Cable, SimEtcd, SimNetwork},
};
use narad_core::{
    clock::Clock,
    plugin::Registry,
    runtime::{Runtime, RuntimeOptions},
    store::StoreOptions,
    testkit::SimDisk,
};
use narad_server::{
    broker::{
        Broker, Readiness, Session, default_plugins, internal::backup::BackupDir, settings::BrokerSettings,
    },
    config::Config,
    security::Caller,
};
use tokio::time::sleep;

use self::snare::{Snared, SnaredEtcd, Snares};
#[allow(unused_imports, reason = "each test program uses a part")]
pub(crate) use self::{
    outage::{Outage, ToBucket},
    snare::Point,
    time::{clock, simulate, sleep_really},
};

pub(crate) const PREFIX: &str = "narad";
/// Longer than anything takes unless it is stuck.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

pub(crate) struct SimCluster {
    pub(crate) etcd: SimEtcd,
    pub(crate) network: SimNetwork,
    pub(crate) snares: Snares,
    pub(crate) bucket: SimBucket,
    pub(crate) backups: SimDisk,
    pub(crate) config: Config,
    pub(crate) options: Options,
    pub(crate) plugins: fn() -> Registry,
    pub(crate) adjust: fn(&mut StoreOptions),
    pub(crate) max_waiting_messages: Option<u64>,
    /// Returns the address that a node names, given the one where it listens.
    pub(crate) advertises: fn(&str) -> String,
    pub(crate) disks: BTreeMap<&'static str, SimDisk>,
    pub(crate) nodes: BTreeMap<&'static str, SimNode>,
    seed: u64,
    clock: Arc<dyn Clock>,
}

pub(crate) struct SimNode {
    pub(crate) broker: Broker,
    pub(crate) to_etcd: Cable,
    pub(crate) to_nodes: Cable,
    pub(crate) to_bucket: ToBucket,
    pub(crate) node: Node,
}

/// Returns the folder of a backup on `disk`.
pub(crate) fn backup_dir(disk: &SimDisk, url: &str) -> BackupDir {
    BackupDir { disk: Arc::new(disk.clone()), dir: url.replace("sim://", "/").into(), can_link: false }
}

impl SimCluster {
    pub(crate) fn new(seed: u64, clock: Arc<dyn Clock>, bucket: SimBucket, config: Config) -> Self {
        let mut options = Options::default();
        (options.shards, options.bucket_url) = (3, "sim://bucket".to_owned());
        let (etcd, network, snares, disks, nodes) = Default::default();
        let (plugins, adjust, backups) =
            (|| default_plugins().unwrap(), |_: &mut StoreOptions| (), SimDisk::new(seed));
        let advertises = str::to_owned;
        Self {
            etcd,
            network,
            snares,
            bucket,
            backups,
            config,
            options,
            plugins,
            adjust,
            max_waiting_messages: None,
            advertises,
            disks,
            nodes,
            seed,
            clock,
        }
    }

    /// Makes each request to the bucket take `latency`. Nodes that start from now on have this `bucket.write_interval`.
    pub(crate) fn set_distance(&mut self, latency: Duration, write_interval: Duration) {
        self.bucket.set_limits(Limits::of_a_cloud(latency));
        self.options.bucket.write_interval = write_interval;
        self.options.bucket.delays_only_commits = true;
    }

    /// Starts nodes, all at once. Each has the disk that it had before.
    pub(crate) async fn start(&mut self, names: &[&'static str]) {
        for &name in names {
            self.disks.entry(name).or_insert_with(|| SimDisk::with_clock(self.seed, Arc::clone(&self.clock)));
        }
        let started = join_all(names.iter().map(|name| self.join(name, name))).await;
        self.nodes.extend(names.iter().copied().zip(started.into_iter().map(Result::unwrap)));
    }

    /// Starts the node `name` at the address `addr`.
    pub(crate) async fn join(&self, name: &str, addr: &str) -> Result<SimNode, Error> {
        let disk = self.disks.get(addr).cloned().unwrap_or_else(|| SimDisk::new(self.seed));
        let (etcd, network, disk) = (self.etcd.handle(), self.network.at(addr), Arc::new(disk.process()));
        let (to_etcd, to_nodes) = (etcd.cable.clone(), network.cable.clone());
        let (mut runtime, mut options, mut config) =
            (RuntimeOptions::default(), self.options.clone(), self.config.clone());
        (runtime.disk, runtime.clock) = (disk.clone(), Arc::clone(&self.clock));
        (options.name, options.addr, options.advertise) =
            (name.to_owned(), (self.advertises)(addr), format!("http://{addr}"));
        config.node.id = name.to_owned();
        let to_bucket = ToBucket::new(Arc::new(self.bucket.clone()));
        let store = Arc::new(to_bucket.clone());
        let coordinator: Arc<dyn Coordinator> = Arc::new(SnaredEtcd(etcd, self.snares.clone()));
        let network = Arc::new(Snared(network, self.snares.clone()));
        let services = Services { coordinator, network, store, prefix: PREFIX.into(), disk };
        let mut settings = BrokerSettings::from(&config);
        settings.max_waiting_messages = self.max_waiting_messages;
        let runtime = Runtime::new(runtime);
        time::drive_timers(&runtime);
        let open = async |cluster| {
            Opening::default().adjust(self.adjust).join(runtime, (self.plugins)(), settings, cluster).await
        };
        let (node, broker) = Box::pin(Node::join(services, options, open, |_| ())).await?;
        let backups = self.backups.clone();
        broker.set_backup_stores(move |url| Ok(backup_dir(&backups, url)));
        Ok(SimNode { broker, to_etcd, to_nodes, to_bucket, node })
    }

    /// Stops a node as SIGTERM does.
    pub(crate) async fn stop(&mut self, name: &str) {
        let SimNode { broker, mut node, .. } = self.nodes.remove(name).unwrap();
        node.leave(PATIENCE).await;
        broker.close(PATIENCE).await.unwrap();
        node.end().await;
        // The process ends, which releases its locks.
        self.disks[name].crash_process();
    }

    /// Kills a node.
    pub(crate) fn kill(&mut self, name: &str) {
        let SimNode { broker, to_etcd, to_nodes, node, .. } = self.nodes.remove(name).unwrap();
        self.disks[name].crash_process();
        node.disks()().iter().for_each(|disk| disk.abandon());
        to_etcd.set_cut(true);
        to_nodes.set_cut(true);
        drop(node);
        // This only ends its threads: it can reach neither its disk nor another node any more.
        tokio::spawn(async move { broker.close(Duration::ZERO).await });
    }

    pub(crate) fn session(&self, name: &str) -> Session {
        self.nodes[name].broker.session(Caller::anybody())
    }

    /// Returns the owner of each shard, as the first node sees them.
    pub(crate) fn owners(&self) -> Vec<&'static str> {
        let view = self.nodes.values().next().unwrap().broker.cluster().unwrap();
        let name = |owner: &Option<Arc<str>>| {
            self.disks.keys().find(|name| Some(**name) == owner.as_deref()).copied()
        };
        view.owners.iter().map(|owner| name(owner).unwrap_or("-")).collect()
    }

    /// Waits until all nodes agree, and each shard is served by the node that is to have it.
    pub(crate) async fn settle(&self) {
        let begun = Instant::now();
        while let Some(problem) = self.unrest(true).await {
            assert!(begun.elapsed() < PATIENCE, "{problem}");
            sleep(Duration::from_millis(1)).await;
        }
    }

    /// Returns what is still changing or failing in the cluster.
    pub(crate) async fn unrest(&self, must_be_even: bool) -> Option<String> {
        let view = self.nodes.values().next()?.broker.cluster().unwrap();
        let loads = |is_draining| {
            let members = view.members.iter().filter(move |member| member.is_draining == is_draining);
            members.map(|member| view.shards_of(&member.id).count())
        };
        let is_even = loads(false).max() <= loads(false).min().map(|least| least + 1)
            && loads(true).all(|load| load == 0);
        if view.members.len() != self.nodes.len() || must_be_even && !is_even {
            return Some(format!("the cluster is {view:?}"));
        }
        for (name, SimNode { broker, .. }) in &self.nodes {
            let is_of_cluster = |trouble: &String| {
                ["shard ", "etcd", "metadata"].iter().any(|what| trouble.starts_with(what))
            };
            match broker.readiness().await {
                Readiness::Ready { degraded }
                    if !degraded.iter().any(is_of_cluster) && broker.cluster() == Some(view.clone()) => {}
                Readiness::Starting { reason }
                    if reason.starts_with("this node is drained")
                        && !reason.split("; ").any(|trouble| is_of_cluster(&trouble.to_owned()))
                        && broker.cluster() == Some(view.clone()) => {}
                other => return Some(format!("{name} is {other:?}, and sees {:?}", broker.cluster())),
            }
        }
        None
    }
}
