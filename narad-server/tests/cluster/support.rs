//! Starts a cluster, and makes the requests that many tests need.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use narad_bucket::testkit::{Faults, SimBucket};
use narad_core::{
    clock::SystemClock,
    metrics::{series::Families, text},
    testkit::seed,
};
use narad_server::{
    broker::{
        BrokerError, Consume, Delivery, Message, NewTopic, PartitionId, Readiness, Session, Settle, Topic,
    },
    config::{Overrides, load},
};
use serde_json::Value;
use tokio::time::sleep;

use crate::sim_cluster::{PATIENCE, SimCluster};

pub(crate) const NODES: [&str; 3] = ["a", "b", "c"];
pub(crate) const LEASE: Duration = Duration::from_millis(1500);

/// Returns a cluster without nodes.
pub(crate) fn empty() -> SimCluster {
    let overrides = Overrides { dev: true, data_dir: Some("/data".into()), ..Overrides::default() };
    let mut config = load(&overrides, []).unwrap().0;
    config.storage.prepare_segments = false;
    let bucket = SimBucket::new(seed(), Faults::default());
    let mut cluster = SimCluster::new(seed(), Arc::new(SystemClock::new()), bucket, config);
    cluster.options.lease = LEASE;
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

/// Creates a topic with a partition in each shard.
pub(crate) async fn create(session: &Session, name: &str, mut settings: Value) -> Topic {
    settings["partitions"] = 3.into();
    let settings = serde_json::from_value(settings).unwrap();
    session.create_topic(NewTopic { name: name.to_owned(), settings, ..NewTopic::default() }).await.unwrap()
}

/// Returns the partition of `topic` that `node` has.
pub(crate) fn partition_at(cluster: &SimCluster, topic: &Topic, node: &str) -> PartitionId {
    let shard = cluster.owners().iter().position(|owner| *owner == node).unwrap();
    topic.partitions_in(shard as u32).next().unwrap()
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
        until("the produce logs are empty", async || node.broker.gauges().await.backlog == 0).await;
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

/// Returns the series of the epochs of all shards.
pub(crate) async fn epochs(cluster: &SimCluster) -> Vec<String> {
    let mut epochs = Vec::new();
    for node in cluster.nodes.values() {
        let mut families = Families::default();
        node.broker.add_all_series(&mut families).await;
        let text = text::text(&families);
        epochs.extend(
            text.lines().filter(|line| line.starts_with("narad_cluster_shard_epoch")).map(str::to_owned),
        );
    }
    epochs
}
