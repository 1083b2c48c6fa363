//! Starts a cluster, and makes the requests that many tests need.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use narad_bucket::testkit::{Faults, SimBucket};
use narad_core::internal::{metrics::series::Families, testkit::seed};
use narad_server::{
    broker::{
        BrokerError, Consume, Delivery, Message, NewTopic, Offset, PartitionId, ReadRun, Readiness, Session,
        Settle, Topic,
    },
    config::{Overrides, load},
};
use serde_json::Value;
use tokio::time::sleep;

use crate::sim_cluster::{PATIENCE, SimCluster, clock};

pub(crate) const NODES: [&str; 3] = ["a", "b", "c"];
pub(crate) const LEASE: Duration = Duration::from_millis(1500);

/// Returns a cluster without nodes.
pub(crate) fn empty() -> SimCluster {
    let overrides = Overrides { dev: true, data_dir: Some("/data".into()), ..Overrides::default() };
    let mut config = load(&overrides, []).unwrap().0;
    config.storage.prepare_segments = false;
    let bucket = SimBucket::new(seed(), Faults::default());
    let mut cluster = SimCluster::new(seed(), clock(), bucket, config);
    cluster.options.lease = LEASE;
    cluster
}

/// Like [`empty`], but a node loses its shards only when the test says so, however slow the machine is.
pub(crate) fn calm() -> SimCluster {
    let mut cluster = empty();
    cluster.etcd.keep_leases();
    cluster.options.lease = LEASE * 2;
    cluster
}

/// Starts three nodes with a shard each. `a` is the leader.
pub(crate) async fn start(mut cluster: SimCluster) -> SimCluster {
    cluster.start(&NODES[..1]).await;
    cluster.start(&NODES[1..]).await;
    cluster.settle().await;
    assert_eq!(cluster.owners()[0], "a");
    cluster
}

/// Like [`start`], but `b` and `c` trust a keep-alive for most of a minute. So if they are cut off from etcd and taken
/// over, they do not notice it, like a process that is paused after its last check. Only `a` takes shards over.
pub(crate) async fn start_with_long_proofs() -> SimCluster {
    start_patient(calm()).await
}

/// Like [`start`], but `b` and `c` have a lease of a minute. If they are cut off, they keep their shards for as long.
pub(crate) async fn start_patient(mut cluster: SimCluster) -> SimCluster {
    cluster.start(&NODES[..1]).await;
    cluster.options.lease = Duration::from_secs(60);
    cluster.start(&NODES[1..]).await;
    cluster.settle().await;
    cluster
}

/// Kills `node`, ends its lease, and waits until the other nodes serve its shards.
pub(crate) async fn kill(cluster: &mut SimCluster, node: &str) {
    cluster.kill(node);
    cluster.etcd.expire(node);
    cluster.settle().await;
}

/// Creates a topic with a partition in each shard.
pub(crate) async fn create(session: &Session, name: &str, mut settings: Value) -> Topic {
    settings["partitions"] = 3.into();
    let settings = serde_json::from_value(settings).unwrap();
    session
        .create_topic(NewTopic { name: name.to_owned(), settings, spread: Some(true), ..NewTopic::default() })
        .await
        .unwrap()
}

/// Returns the partition of `topic` that `node` has.
pub(crate) fn partition_at(cluster: &SimCluster, topic: &Topic, node: &str) -> PartitionId {
    topic.partitions_in(shard_at(cluster, node)).next().unwrap()
}

/// Returns the first shard of `node`.
pub(crate) fn shard_at(cluster: &SimCluster, node: &str) -> u32 {
    cluster.owners().iter().position(|owner| *owner == node).unwrap() as u32
}

/// Moves a partition to the shard of `node`.
pub(crate) async fn move_to(cluster: &SimCluster, topic: &str, partition: PartitionId, node: &str) {
    let shard = shard_at(cluster, node);
    cluster.session(node).move_partition(topic, partition, shard).await.unwrap();
    until_moved(cluster, topic, partition, shard).await;
}

/// Waits until all nodes have a partition in `shard`, and serve their shards.
pub(crate) async fn until_moved(cluster: &SimCluster, topic: &str, partition: PartitionId, shard: u32) {
    for node in cluster.nodes.keys() {
        let (session, begun) = (cluster.session(node), Instant::now());
        while session.topic(topic).await.unwrap().shard_of(partition) != shard {
            assert!(begun.elapsed() < PATIENCE, "{node} still has {:?}", session.moves().await);
            sleep(Duration::from_millis(10)).await;
        }
    }
    cluster.settle().await;
}

/// Returns the payloads in a partition, by offset.
pub(crate) async fn contents(session: &Session, topic: &str, partition: PartitionId) -> Vec<String> {
    let (consumer, mut all, mut from) = (session.consumer(topic).unwrap(), Vec::new(), Offset::ZERO);
    loop {
        let request = ReadRun { partition, from, max: 1000, max_bytes: 1 << 20, wait: Duration::ZERO };
        let run = consumer.read_run(request).await.unwrap();
        if run.records.is_empty() {
            return all;
        }
        all.extend(run.records.iter().map(|record| String::from_utf8(record.payload.to_vec()).unwrap()));
        from = run.next;
    }
}

pub(crate) fn message(payload: impl ToString, partition: Option<PartitionId>) -> Message {
    Message { payload: payload.to_string().into(), partition, ..Message::default() }
}

pub(crate) async fn produce(
    session: &Session,
    payload: impl ToString,
    partition: Option<PartitionId>,
) -> Result<(), BrokerError> {
    session.producer("t").unwrap().produce(message(payload, partition)).await
}

pub(crate) fn request(wait: Duration) -> Consume {
    Consume { wait, max: 100, max_bytes: 1 << 20, ..Consume::default() }
}

pub(crate) fn payload(delivery: &Delivery) -> String {
    String::from_utf8(delivery.record.payload.to_vec()).unwrap()
}

/// Consumes and acks until all of `owed` have come. Returns all that came.
pub(crate) async fn receive(session: &Session, owed: impl IntoIterator<Item = impl ToString>) -> Vec<String> {
    let mut owed: BTreeSet<String> = owed.into_iter().map(|one| one.to_string()).collect();
    let (consumer, begun, mut all) = (session.consumer("t").unwrap(), Instant::now(), Vec::new());
    while !owed.is_empty() {
        assert!(begun.elapsed() < PATIENCE, "these never came: {owed:?}");
        for delivery in consumer.consume(request(Duration::from_secs(1))).await.unwrap_or_default() {
            _ = consumer.settle(delivery.receipt, Settle::Ack).await;
            owed.remove(&payload(&delivery));
            all.push(payload(&delivery));
        }
    }
    all
}

/// Returns how many messages the topic `t` has, once all that were accepted are in their partitions.
pub(crate) async fn stored(cluster: &SimCluster) -> u64 {
    for node in cluster.nodes.values() {
        until("no partition is stuck", async || node.broker.gauges().await.backlog == 0).await;
    }
    let session = cluster.session(cluster.nodes.keys().next().unwrap());
    session.describe("t", None, None).await.unwrap().partitions.iter().map(|report| report.end().get()).sum()
}

pub(crate) async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let begun = Instant::now();
    while !holds().await {
        assert!(begun.elapsed() < PATIENCE, "it never happened that {what}");
        sleep(Duration::from_millis(10)).await;
    }
}

pub(crate) async fn is_degraded(cluster: &SimCluster, node: &str, by: &str) -> bool {
    let readiness = cluster.nodes[node].broker.readiness().await;
    matches!(readiness, Readiness::Ready { degraded } if degraded.iter().any(|trouble| trouble.starts_with(by)))
}

/// Returns the metrics of a node.
pub(crate) async fn series(cluster: &SimCluster, node: &str) -> String {
    let mut families = Families::default();
    cluster.nodes[node].broker.add_all_series(&mut families).await;
    narad_http::metrics_text(&families)
}

/// Returns the series of the epochs of all shards.
pub(crate) async fn epochs(cluster: &SimCluster) -> Vec<String> {
    let mut epochs = Vec::new();
    for node in cluster.nodes.keys() {
        let text = series(cluster, node).await;
        epochs.extend(
            text.lines().filter(|line| line.starts_with("narad_cluster_shard_epoch")).map(str::to_owned),
        );
    }
    epochs
}
