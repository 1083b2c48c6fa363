//! One node is cut off from the other nodes, from etcd, or from the bucket.

use std::time::Duration;

use narad_server::broker::{Consume, GroupStart};
use serde_json::json;
use tokio::time::sleep;

use crate::{
    sim_cluster::PATIENCE,
    support::{calm, create, partition_at, request, start, until},
};

#[tokio::test(flavor = "multi_thread")]
async fn cl_07_a_group_does_not_expire_while_a_shard_of_its_topic_is_cut_off() {
    let mut cluster = calm();
    cluster.config.topic.group_expiry_ms = 2000;
    let cluster = start(cluster).await;
    let (leader, cut_off) = (cluster.session("a"), cluster.session("c"));
    let partition = Some(partition_at(&cluster, &create(&leader, "t", json!({})).await, "c"));
    let groups = async || leader.consumer("t").unwrap().groups().await.unwrap().len();
    let used = cut_off.consumer("t").unwrap().in_group("g", GroupStart::Earliest);
    used.consume(Consume { partition, ..request(Duration::ZERO) }).await.unwrap();

    cluster.nodes["c"].to_nodes.set_cut(true);
    tokio::select! {
        ended = used.consume(Consume { partition, ..request(PATIENCE) }) => panic!("it has ended: {ended:?}"),
        () = sleep(Duration::from_secs(6)) => assert_eq!(groups().await, 1),
    }

    cluster.nodes["c"].to_nodes.set_cut(false);
    until("the group expires", async || groups().await == 0).await;
}
