//! Three nodes under a history, and the steps that only a cluster has.

use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use narad_bucket::{BucketDisk, Local, Options, shards::prefix_of};
use narad_core::testkit::SimDisk;
use narad_server::broker::{PartitionId, Readiness, internal::cluster::Order};
use rand::RngExt;
use tokio::time::{advance, sleep};

use crate::{
    histories::{
        history::{History, PATIENCE, Patience},
        machine::DATA,
        model::{AUDIT, DEAD, Name, ORDERS},
    },
    sim_cluster::{Outage, PREFIX, SimCluster},
};

pub(crate) const NODES: [&str; 3] = ["a", "b", "c"];
/// Less than the pause between two keep-alives.
const STEP: Duration = Duration::from_millis(250);
/// Short enough that the check of a sound bucket does not time out.
const SMALL_STEP: Duration = Duration::from_millis(100);
/// The longest time for which a node that was unfit takes no shards.
const LONGEST_PAUSE: Duration = Duration::from_secs(600);

/// Lets a quarter of a second pass for the nodes, but not for their messages.
async fn hurry() {
    advance(STEP).await;
    sleep(Duration::from_millis(1)).await;
}

impl SimCluster {
    /// Starts all nodes. They claim shards only after a whole lease, which this skips.
    pub(crate) async fn start_all(&mut self) {
        let steps = self.options.lease.div_duration_f32(STEP) as u32 + 8;
        let skip = async {
            for _ in 0..steps {
                hurry().await;
            }
        };
        tokio::join!(self.start(&NODES), skip);
        self.take_over().await;
    }

    /// Starts all nodes with wrong keys. A node that notices it does not join, and the others are stopped again.
    pub(crate) async fn try_wrong_keys(&mut self) {
        let steps = self.options.lease.div_duration_f32(STEP) as u32 + 8;
        let skip = async {
            for _ in 0..steps {
                hurry().await;
            }
        };
        let (joined, ()) =
            tokio::join!(futures_util::future::join_all(NODES.map(|name| self.join(name, name))), skip);
        for (name, joined) in NODES.into_iter().zip(joined) {
            match joined {
                Ok(node) => _ = self.nodes.insert(name, node),
                Err(error) => {
                    assert!(error.to_string().contains("key"), "a wrong key gives {error}");
                    self.disks[name].crash_process();
                }
            }
        }
        let running: Vec<_> = self.nodes.keys().copied().collect();
        if let Some(name) = running.first() {
            self.take_over().await;
            let message = narad_server::broker::Message { payload: "0".into(), ..Default::default() };
            let answer =
                self.session(name).producer(crate::histories::model::ORDERS).unwrap().produce(message).await;
            assert!(
                answer.as_ref().is_err_and(|error| error.to_string().contains("key")),
                "a wrong key gives {answer:?}"
            );
        }
        for name in running {
            self.stop(name).await;
            self.settle().await;
        }
    }

    pub(crate) async fn stop_all(&mut self) {
        for name in NODES {
            self.stop(name).await;
            self.settle().await;
        }
    }

    /// Kills a node, lets the others take over, and starts it again: on an empty disk if the loss `is_total`.
    pub(crate) async fn crash(&mut self, name: &'static str, is_total: bool) {
        self.kill(name);
        if is_total {
            self.disks.remove(name);
        }
        self.etcd.expire(name);
        self.take_over().await;
        self.start(&[name]).await;
        self.settle().await;
    }

    /// Lets time pass in small steps until `holds`.
    async fn hurry_until(&self, problem: &str, holds: impl AsyncFn() -> bool) {
        let begun = Instant::now();
        while !holds().await {
            assert!(begun.elapsed() < PATIENCE, "{problem}: {:?}", self.unrest(true).await);
            advance(SMALL_STEP).await;
            sleep(Duration::from_millis(1)).await;
        }
    }

    /// Takes the bucket from a node, or without an `outage` the other nodes, until it has given its shards up.
    async fn make_unfit(&self, name: &'static str, outage: Option<Outage>) {
        let (node, session) = (&self.nodes[name], self.session(name));
        let is_ready = async || matches!(node.broker.readiness().await, Readiness::Ready { .. });
        node.to_bucket.set_outage(outage);
        node.to_nodes.set_cut(outage.is_none());
        if outage.is_some() {
            // An idle node notices nothing until it is handed a shard.
            let shard = self.owners().iter().position(|owner| *owner != name).unwrap() as u32;
            session.order(Order::Place { shard, node: name.to_owned() }).await.unwrap();
        }
        let is_out = async || !is_ready().await && !self.owners().contains(&name);
        self.hurry_until("the node does not give way", is_out).await;
        let others =
            || self.nodes.iter().filter(|(other, _)| **other != name).map(|(_, other)| &other.broker);
        let all_serve =
            async || others().all(|other| other.cluster().unwrap().epochs.iter().all(Option::is_some));
        self.hurry_until("the others do not serve all shards", all_serve).await;

        // A drain ends the placement.
        session.order(Order::Drain(name.to_owned())).await.unwrap();
        session.order(Order::CancelDrain(name.to_owned())).await.unwrap();
        node.to_bucket.set_outage(None);
        node.to_nodes.set_cut(false);
        self.hurry_until("the node does not come back", is_ready).await;
    }

    /// Waits until every shard is served.
    async fn take_over(&self) {
        let patience = Patience::new();
        while self.owners().iter().any(|owner| !self.nodes.contains_key(owner)) {
            hurry().await;
            patience.wait("a shard has no owner").await;
        }
        self.settle().await;
    }

    /// Copies the shards of a restored data directory to the bucket, as a single broker does.
    pub(crate) async fn upload(&self, disk: &SimDisk) {
        for shard in 0..self.options.shards {
            let dir = if shard == 0 { DATA.into() } else { Path::new(DATA).join(format!("shards/{shard}")) };
            let (local, prefix) =
                (Local { disk: Arc::new(disk.process()), dir }, prefix_of(&PREFIX.into(), shard));
            let opened =
                BucketDisk::open(local, Arc::new(self.bucket.clone()), &prefix, Options::default()).await;
            opened.unwrap().close().await.unwrap();
        }
    }
}

impl History {
    /// Makes a node unfit. Or moves partitions, changes the owners of shards, or does both at once.
    pub(crate) async fn disturb_cluster(&mut self) {
        if self.rng.random_bool(0.2) {
            return self.cut_a_node_off().await;
        }
        let (moves, changes_owners) = self.pick([(true, false), (true, true), (false, true), (false, true)]);
        // A partition that takes no messages blocks the moves out of its shard.
        if moves {
            self.mend_partition().await;
        }
        self.machine.confirm_copies().await;
        // A shard that is opened again counts losses to retention anew.
        for topic in self.model.topics.values_mut() {
            topic.groups.values_mut().for_each(|group| group.has_restarted = true);
        }
        for _ in 0..if moves { self.rng.random_range(1..=2) } else { 0 } {
            let topic = self.pick([ORDERS, ORDERS, AUDIT, DEAD]);
            self.order_move(topic).await;
        }
        if changes_owners {
            self.change_owners().await;
        }
        let (cluster, patience) = (self.machine.cluster.as_ref().unwrap(), Patience::new());
        for node in NODES {
            while let Some(one) = cluster.session(node).moves().await.unwrap().first() {
                patience.wait(&format!("a move does not end: {one:?}")).await;
            }
        }
        cluster.settle().await;
    }

    /// Cuts a node off from the bucket or from the others. It cannot close its shards in order, so this counts as a crash.
    async fn cut_a_node_off(&mut self) {
        let name = self.pick(NODES);
        let outage =
            self.pick([None, Some(Outage::Hangs), Some(Outage::Refuses), Some(Outage::RefusesWrites)]);
        self.produce().await;
        self.note(format!(
            "cut {name} off from {}",
            outage.map_or("the nodes".to_owned(), |how| format!("the bucket: {how:?}"))
        ));
        let cluster = self.machine.cluster.as_ref().unwrap();
        cluster.make_unfit(name, outage).await;
        self.machine.confirm_copies().await;
        advance(LONGEST_PAUSE).await;
        cluster.hurry_until("the node gets no shard", async || cluster.owners().contains(&name)).await;
        cluster.settle().await;
        self.recover_from_crash().await;
    }

    /// Sends a partition to another shard, unless it is on its way already.
    async fn order_move(&mut self, name: Name) {
        let session = self.machine.session();
        let topic = session.topic(name).await.unwrap();
        let partition = PartitionId(self.rng.random_range(0..topic.settings.partitions));
        let shards = self.machine.cluster.as_ref().unwrap().options.shards;
        let to = (topic.shard_of(partition) + self.rng.random_range(1..shards)) % shards;
        if topic.moves.iter().all(|one| one.partition != partition) {
            self.note(format!("move {name}/{partition} to shard {to}"));
            session.move_partition(name, partition, to).await.unwrap();
        }
    }

    /// Changes owners in a way that no client may notice, so the model stays as it is.
    async fn change_owners(&mut self) {
        let (name, choice) = (self.pick(NODES), self.rng.random_range(0..3));
        self.note(format!(
            "disturb the cluster: {}",
            ["restart", "drain", "wipe etcd"][choice].to_owned() + " " + name
        ));
        let session = self.machine.session();
        let cluster = self.machine.cluster.as_mut().unwrap();
        match choice {
            0 => {
                cluster.stop(name).await;
                cluster.settle().await;
                cluster.start(&[name]).await;
            }
            1 => {
                session.order(Order::Drain(name.to_owned())).await.unwrap();
                cluster.settle().await;
                session.order(Order::CancelDrain(name.to_owned())).await.unwrap();
            }
            _ => {
                cluster.etcd.wipe();
                // The next keep-alive finds out.
                advance(cluster.options.lease / 5).await;
                hurry().await;
            }
        }
        cluster.settle().await;
    }
}
