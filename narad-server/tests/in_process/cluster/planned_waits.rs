//! Requests wait longer for a hand-over or a move than for a takeover.

use std::time::Duration;

use narad_cluster::{Coordinator, Write};
use narad_server::broker::{Consume, ErrorKind, PartitionId, internal::cluster::Order};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::{
    cluster::support::{NODES, calm, create, partition_at, produce, request, shard_at, start, until},
    sim_cluster::{Point, SimCluster, simulate},
};

/// Twice as long as a request waits for a dead node.
const LONG: Duration = Duration::from_secs(6);

/// Returns a cluster with a topic, and the partition of it that `b` has.
async fn with_a_topic() -> (SimCluster, PartitionId) {
    let cluster = start(calm()).await;
    let partition = partition_at(&cluster, &create(&cluster.session("a"), "t", json!({})).await, "b");
    (cluster, partition)
}

/// Hands the shard of `b` over to `c`, which does not open it until the result is dropped.
async fn hold_a_hand_over(cluster: &SimCluster) -> impl Sized + use<> {
    let opening = cluster.snares.set(Point::Before("confirm_metadata"));
    let order = Order::Place { shard: shard_at(cluster, "b"), node: "c".to_owned() };
    cluster.session("a").order(order).await.unwrap();
    opening.await
}

async fn release_after(time: Duration, held: impl Sized) {
    sleep(time).await;
    drop(held);
}

/// Produces and consumes at each node, while `held` keeps the partition away for a long time.
async fn assert_nothing_is_refused(cluster: &SimCluster, partition: PartitionId, held: impl Sized) {
    let requests = async |node| {
        let (session, partition) = (cluster.session(node), Some(partition));
        let consumer = session.consumer("t").unwrap();
        let consume = consumer.consume(Consume { partition, ..request(Duration::ZERO) });
        let (produced, consumed) = tokio::join!(produce(&session, node, partition), consume);
        produced.and(consumed).unwrap();
    };
    tokio::join!(futures_util::future::join_all(NODES.map(requests)), release_after(LONG, held));
}

#[test]
fn cl_13_requests_wait_for_a_slow_hand_over() {
    simulate(async {
        let (cluster, partition) = with_a_topic().await;

        let held = hold_a_hand_over(&cluster).await;

        assert_nothing_is_refused(&cluster, partition, held).await;
    });
}

#[test]
fn cl_19_requests_wait_for_a_slow_switch() {
    simulate(async {
        let (cluster, partition) = with_a_topic().await;
        let frozen = cluster.snares.set(Point::After("move_freeze"));

        cluster.session("a").move_partition("t", partition, shard_at(&cluster, "c")).await.unwrap();

        assert_nothing_is_refused(&cluster, partition, frozen.await).await;
    });
}

#[test]
fn a_request_does_not_wait_for_ever_for_a_hand_over() {
    simulate(async {
        let (cluster, partition) = with_a_topic().await;
        let _held = hold_a_hand_over(&cluster).await;

        let refusal = produce(&cluster.session("a"), "message", Some(partition)).await.unwrap_err();

        assert_eq!(refusal.kind(), ErrorKind::Unavailable);
    });
}

#[test]
fn cl_04_a_request_does_not_wait_for_a_slow_takeover() {
    simulate(async {
        let (mut cluster, partition) = with_a_topic().await;
        // The test claims the shard for `c`, which must then call the leader.
        let shard = shard_at(&cluster, "b");
        let member = cluster.etcd.list().await.unwrap().entries.into_iter().find(|one| one.key == "member/c");
        let opening = cluster.snares.set(Point::Before("confirm_metadata"));
        cluster.kill("b");
        let claim = Write::Put(format!("owner/{shard}"), "c".to_owned(), member.unwrap().lease);
        cluster.etcd.write(Vec::new(), vec![claim]).await.unwrap();
        let _held = opening.await;
        until("a knows the next owner", async || cluster.owners()[shard as usize] == "c").await;
        let begun = Instant::now();

        let refusal = produce(&cluster.session("a"), "message", Some(partition)).await.unwrap_err();

        assert_eq!(refusal.kind(), ErrorKind::Unavailable);
        assert!(begun.elapsed() < LONG, "{:?}", begun.elapsed());
    });
}
