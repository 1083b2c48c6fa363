//! A node that misses the bucket or the leader gives way, but only to nodes that do not.

use std::time::Duration;

use narad_server::broker::{PartitionId, Readiness, internal::cluster::Order};
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::{
    cluster::{
        local_topics::{local_at, with_local_topic},
        support::{
            LEASE, NODES, calm, create, epochs, is_degraded, partition_at, produce, receive, shard_at, start,
            until,
        },
    },
    sim_cluster::{Outage, SimCluster, simulate},
};

/// Far longer than a node takes to notice that it is unfit, and to give its shards up.
const LONG: Duration = LEASE.saturating_mul(14);

/// Starts three nodes. Each partition of the topic `t` has its own number as a message.
async fn with_messages() -> SimCluster {
    let cluster = start(calm()).await;
    create(&cluster.session("a"), "t", json!({})).await;
    for number in 0..3 {
        produce(&cluster.session("a"), number, Some(PartitionId(number))).await.unwrap();
    }
    cluster
}

/// Makes a node write to the bucket. An idle one does not notice that it cannot.
async fn keep_busy(cluster: &SimCluster, node: &str) {
    let session = cluster.session(node);
    let partition = partition_at(cluster, &session.topic("t").await.unwrap(), node);
    _ = timeout(LEASE, produce(&session, "in doubt", Some(partition))).await;
}

async fn why_not_ready(cluster: &SimCluster, node: &str) -> Option<String> {
    match cluster.nodes[node].broker.readiness().await {
        Readiness::Starting { reason } => Some(reason),
        Readiness::Ready { .. } => None,
    }
}

/// Waits until `node` has no shard and is not ready, and returns the reason. All other nodes must be ready then.
async fn until_out(cluster: &SimCluster, node: &str) -> String {
    until("the node has no shard", async || !cluster.owners().contains(&node)).await;
    until("it is not ready", async || why_not_ready(cluster, node).await.is_some()).await;
    for other in cluster.nodes.keys().filter(|other| **other != node) {
        assert_eq!(why_not_ready(cluster, other).await, None);
    }
    why_not_ready(cluster, node).await.unwrap()
}

/// Checks that `node` gives out the first messages, and that each partition takes another.
async fn assert_serves_all(cluster: &SimCluster, node: &str) {
    let session = cluster.session(node);
    receive(&session, 0..3).await;
    for partition in (0..3).map(PartitionId) {
        until("it takes a message", async || produce(&session, "after", Some(partition)).await.is_ok()).await;
    }
}

#[test]
fn a_node_without_the_bucket_gives_its_shards_up_and_gets_its_share_when_that_is_over() {
    simulate(async {
        let cluster = with_messages().await;

        cluster.nodes["c"].to_bucket.set_outage(Some(Outage::Hangs));
        keep_busy(&cluster, "c").await;

        assert!(until_out(&cluster, "c").await.contains("other nodes reach the bucket"));
        assert_serves_all(&cluster, "a").await;
        cluster.nodes["c"].to_bucket.set_outage(None);
        until("it pauses", async || is_degraded(&cluster, "c", "this node takes no more shards").await).await;
        cluster.settle().await;
        assert!(cluster.owners().contains(&"c"));
    });
}

#[test]
fn a_leader_that_the_bucket_refuses_gives_shard_0_up_and_the_idle_cluster_writes_nothing() {
    simulate(async {
        let cluster = with_messages().await;

        cluster.nodes["a"].to_bucket.set_outage(Some(Outage::RefusesWrites));
        keep_busy(&cluster, "a").await;

        assert!(until_out(&cluster, "a").await.contains("AccessDenied"));
        assert_serves_all(&cluster, "b").await;
        let before = epochs(&cluster).await;
        until("nothing is written", async || {
            let written = cluster.bucket.written_bytes();
            sleep(LEASE * 4).await;
            cluster.bucket.written_bytes() == written
        })
        .await;
        assert_eq!(epochs(&cluster).await, before);
        assert!(why_not_ready(&cluster, "a").await.is_some());
    });
}

#[test]
fn an_idle_node_without_the_bucket_passes_on_a_shard_that_it_is_handed() {
    simulate(async {
        let cluster = start(calm()).await;
        for outage in [Outage::Refuses, Outage::Hangs] {
            // The node has no shard, so it writes nothing.
            let session = cluster.session("a");
            session.order(Order::Drain("c".to_owned())).await.unwrap();
            cluster.settle().await;
            cluster.nodes["c"].to_bucket.set_outage(Some(outage));

            session.order(Order::CancelDrain("c".to_owned())).await.unwrap();

            until("it gets a shard", async || cluster.owners().contains(&"c")).await;
            assert!(until_out(&cluster, "c").await.contains("other nodes reach the bucket"));
            until("all shards are served", async || epochs(&cluster).await.len() == 3).await;
            cluster.nodes["c"].to_bucket.set_outage(None);
            cluster.settle().await;
        }
    });
}

#[test]
fn cl_22_nothing_moves_and_all_stay_ready_while_no_node_can_write_to_the_bucket() {
    simulate(async {
        let cluster = with_messages().await;
        let before = epochs(&cluster).await;

        for outage in [Outage::RefusesWrites, Outage::Hangs] {
            cluster.nodes.values().for_each(|node| node.to_bucket.set_outage(Some(outage)));
            keep_busy(&cluster, "c").await;
            sleep(LONG).await;

            for node in NODES {
                assert_eq!(why_not_ready(&cluster, node).await, None);
                cluster.nodes[node].to_bucket.set_outage(None);
            }
            sleep(LEASE * 4).await;
            assert_eq!(epochs(&cluster).await, before);
        }
    });
}

#[test]
fn cl_22_nothing_moves_and_all_stay_ready_while_the_leader_and_then_etcd_are_away() {
    simulate(async {
        let mut cluster = with_messages().await;
        let before = cluster.owners();
        // Its lease does not end.
        cluster.kill("a");

        for is_frozen in [false, true] {
            cluster.etcd.set_frozen(is_frozen);
            sleep(LONG).await;

            assert_eq!(cluster.owners(), before);
            assert_eq!(
                [why_not_ready(&cluster, "b").await, why_not_ready(&cluster, "c").await],
                [None, None]
            );
        }
    });
}

#[test]
fn each_node_tries_the_bucket_with_one_object_and_deletes_it_at_its_stop() {
    simulate(async {
        let mut cluster = with_messages().await;
        let probes = |cluster: &SimCluster| {
            let names = cluster.bucket.sizes().into_iter().map(|(name, _)| name.to_string());
            let mut probes = Vec::from_iter(names.filter(|name| name.contains("/check/")));
            probes.sort();
            probes
        };
        cluster.nodes["c"].to_bucket.set_outage(Some(Outage::RefusesWrites));
        keep_busy(&cluster, "c").await;
        until_out(&cluster, "c").await;
        assert_eq!(probes(&cluster), ["narad/check/nodes/a", "narad/check/nodes/b"]);

        cluster.stop("b").await;

        assert_eq!(probes(&cluster), ["narad/check/nodes/a"]);
    });
}

#[test]
fn a_leader_that_is_cut_off_from_the_other_nodes_gives_way_to_them() {
    simulate(async {
        let cluster = with_messages().await;

        cluster.nodes["a"].to_nodes.set_cut(true);

        assert!(until_out(&cluster, "a").await.contains("it is cut off from node"));
        assert_serves_all(&cluster, "b").await;
        create(&cluster.session("c"), "later", json!({})).await;
        cluster.nodes["a"].to_nodes.set_cut(false);
        cluster.settle().await;
    });
}

#[test]
fn of_two_nodes_that_are_cut_off_from_each_other_the_leader_goes_on() {
    simulate(async {
        let mut cluster = with_messages().await;
        cluster.stop("c").await;
        cluster.settle().await;

        cluster.nodes["a"].to_nodes.set_cut(true);

        assert!(until_out(&cluster, "b").await.contains("it is cut off from node a"));
        assert_serves_all(&cluster, "a").await;
    });
}

#[test]
fn a_node_that_has_lost_everything_is_not_ready_until_it_is_back() {
    simulate(async {
        let cluster = with_messages().await;
        let cut = |is_cut: bool| {
            cluster.nodes["c"].to_etcd.set_cut(is_cut);
            cluster.nodes["c"].to_nodes.set_cut(is_cut);
            cluster.nodes["c"].to_bucket.set_outage(is_cut.then_some(Outage::Hangs));
        };

        cut(true);
        cluster.etcd.expire("c");

        assert!(until_out(&cluster, "c").await.contains("serves no shard"));
        cut(false);
        cluster.settle().await;
    });
}

#[test]
fn cl_14_an_unfit_node_goes_on_serving_its_local_partitions() {
    simulate(async {
        let (cluster, _) = with_local_topic().await;
        let session = cluster.session("a");
        let partitions = local_at(&session, "c").await;

        cluster.nodes["c"].to_bucket.set_outage(Some(Outage::Refuses));
        session.order(Order::Place { shard: shard_at(&cluster, "b"), node: "c".to_owned() }).await.unwrap();

        until_out(&cluster, "c").await;
        assert_eq!(local_at(&session, "c").await, partitions);
        produce(&session, "after", Some(partitions[0])).await.unwrap();
        receive(&session, ["0", "1", "2", "after"]).await;
    });
}
