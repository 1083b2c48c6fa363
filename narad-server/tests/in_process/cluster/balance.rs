//! Balancing by what the nodes measure. The tests of `plan` in narad-cluster show the decisions themselves.

use std::time::Duration;

use narad_cluster::Coordinator;
use narad_server::broker::NewTopic;
use serde_json::{Value, from_value, json};
use tokio::time::sleep;

use crate::{
    cluster::support::{calm, create, epochs, partition_at, produce, shard_at, start, until},
    sim_cluster::{SimCluster, simulate},
};

const REST: Duration = Duration::from_secs(2);

/// Returns what the owner of a shard has told etcd about it.
async fn report(cluster: &SimCluster, shard: u32) -> Value {
    let entries = cluster.etcd.list().await.unwrap().entries;
    let found = entries.iter().find(|entry| entry.key == format!("report/{shard}"));
    found.map_or(Value::Null, |entry| serde_json::from_str(&entry.value).unwrap())
}

#[test]
fn cl_15_a_shard_with_many_partitions_gets_a_node_for_itself_and_then_all_rest() {
    simulate(async {
        let mut cluster = calm();
        (cluster.options.shards, cluster.options.rest) = (4, REST);
        cluster.start(&["a"]).await;
        cluster.start(&["b"]).await;
        cluster.settle().await;

        let settings = from_value(json!({"partitions": 64})).unwrap();
        let new = NewTopic { name: "t".to_owned(), settings, spread: Some(false), ..NewTopic::default() };
        let large = cluster.session("a").create_topic(new).await.unwrap().shards()[0] as usize;

        until("the large shard is alone", async || {
            let owners = cluster.owners();
            owners.iter().filter(|&&owner| owner == owners[large]).count() == 1
                && cluster.unrest(false).await.is_none()
        })
        .await;
        let before = epochs(&cluster).await;
        sleep(REST * 2).await;
        assert_eq!(epochs(&cluster).await, before);
    });
}

#[test]
fn cl_15_a_node_reports_the_load_of_its_shard_and_its_end() {
    simulate(async {
        let mut cluster = calm();
        cluster.options.rest = REST;
        let cluster = start(cluster).await;
        let (session, shard) = (cluster.session("b"), shard_at(&cluster, "b"));
        let partition = Some(partition_at(&cluster, &create(&session, "t", json!({})).await, "b"));
        let load = async || report(&cluster, shard).await["load"].as_u64().unwrap_or(0);

        until("the shard counts as busy", async || {
            produce(&session, "x".repeat(200 << 10), partition).await.unwrap();
            load().await > 250
        })
        .await;

        until("the shard counts as idle", async || load().await <= 250).await;
    });
}
