//! A trim works through any node, and lasts wherever the partition goes.

use narad_server::broker::PartitionId;
use serde_json::json;

use crate::{
    cluster::{
        local_topics::{local_at, until_no_moves},
        restores::{back_up, restore},
        support::{NODES, calm, contents, create, kill, move_to, partition_at, produce, receive, start},
    },
    sim_cluster::{SimCluster, simulate},
};

/// Sends the numbers from 0 to 4.
async fn fill(cluster: &SimCluster, partition: PartitionId) {
    for number in 0..5 {
        produce(&cluster.session("a"), number, Some(partition)).await.unwrap();
    }
}

#[test]
fn cp_50_a_trim_lasts_over_a_takeover_a_move_and_a_restore() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let session = cluster.session("a");
        let topic = create(&session, "t", json!({})).await;
        let partition = partition_at(&cluster, &topic, "b");
        fill(&cluster, partition).await;

        for (before, node) in (1..).zip(NODES) {
            assert_eq!(
                cluster.session(node).trim(&topic, partition, before.into()).await.unwrap(),
                before.into()
            );
        }

        kill(&mut cluster, "b").await;
        assert_eq!(contents(&session, "t", partition).await, ["3", "4"]);
        cluster.start(&["b"]).await;
        cluster.settle().await;
        move_to(&cluster, "t", partition, "a").await;
        assert_eq!(contents(&session, "t", partition).await, ["3", "4"]);
        back_up(&cluster).await;
        restore(&cluster, Some("copy")).await.unwrap();
        assert_eq!(contents(&session, "copy", partition).await, ["3", "4"]);
        assert_eq!(cluster.session("c").trim(&topic, partition, 4.into()).await.unwrap().get(), 4);
        assert_eq!(receive(&session, [4]).await, ["4"]);
    });
}

#[test]
fn cp_50_the_trim_of_a_local_partition_moves_with_it() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("c");
        let topic = create(&session, "t", json!({"durability": "local"})).await;
        let partition = local_at(&session, "b").await[0];
        fill(&cluster, partition).await;

        session.trim(&topic, partition, 3.into()).await.unwrap();
        session.move_local_partition("t", partition, "a").await.unwrap();
        until_no_moves(&cluster).await;

        assert!(local_at(&session, "a").await.contains(&partition));
        assert_eq!(contents(&session, "t", partition).await, ["3", "4"]);
    });
}
