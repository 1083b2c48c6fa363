//! What retention keeps for readers that a shard has not met.

use std::time::Duration;

use narad_server::broker::{
    BrokerError, Consume, GroupStart, NewTopic, PartitionId, Session, Settle, TopicEdit,
};
use serde_json::{from_value, json};

use crate::{
    cluster::support::{
        LEASE, create, empty, is_degraded, partition_at, produce, receive, request, start_patient, until,
    },
    sim_cluster::{PATIENCE, SimCluster, simulate, sleep_really},
};

/// Far more time than a sweep needs to delete what it may.
const SWEEPS: Duration = Duration::from_secs(3);

async fn start_sweeping() -> SimCluster {
    let mut cluster = empty();
    cluster.etcd.keep_leases();
    cluster.options.lease = LEASE * 2;
    cluster.adjust = |store| store.sweep_interval = Duration::from_millis(50);
    start_patient(cluster).await
}

/// Acks the next message of a partition for the group `early`.
async fn ack_early(session: &Session, partition: Option<PartitionId>) {
    let consumer = session.consumer("t").unwrap().in_group("early", GroupStart::Earliest);
    let deliveries = consumer.consume(Consume { partition, ..request(PATIENCE) }).await.unwrap();
    consumer.settle(deliveries[0].receipt, Settle::Ack).await.unwrap();
}

#[test]
fn cl_07_a_new_partition_keeps_its_messages_for_the_default_group() {
    simulate(async {
        let cluster = start_sweeping().await;
        let session = cluster.session("b");
        let settings = from_value(json!({"partitions": 1, "retention": "consumed"})).unwrap();
        let topic = session
            .create_topic(NewTopic {
                name: "t".to_owned(),
                settings,
                spread: Some(true),
                ..NewTopic::default()
            })
            .await
            .unwrap();
        produce(&session, "first", None).await.unwrap();
        receive(&session, ["first"]).await;
        let settings = from_value(json!({"partitions": 3})).unwrap();
        session.update_topic(&topic, TopicEdit { settings, ..TopicEdit::default() }).await.unwrap();

        for number in 1..3 {
            produce(&session, number, Some(PartitionId(number))).await.unwrap();
            ack_early(&session, Some(PartitionId(number))).await;
        }
        sleep_really(SWEEPS).await;

        receive(&session, 1..3).await;
    });
}

#[test]
fn cl_21_a_node_without_its_leader_keeps_the_messages_of_a_group_that_it_does_not_know() {
    simulate(async {
        let cluster = start_sweeping().await;
        let (session, cut_off) = (cluster.session("a"), cluster.session("c"));
        let topic = create(&session, "t", json!({"retention": "consumed"})).await;
        let partition = Some(partition_at(&cluster, &topic, "c"));
        produce(&cut_off, "first", partition).await.unwrap();
        ack_early(&cut_off, partition).await;
        let oldest = async |session: &Session| {
            session.describe("t", partition, None).await.unwrap().partitions[0].oldest().get()
        };
        until("retention deletes it", async || oldest(&cut_off).await == 1).await;

        cluster.nodes["c"].to_nodes.set_cut(true);
        session.consumer("t").unwrap().create_group("late", GroupStart::Earliest).await.unwrap();
        until("c misses the leader", async || is_degraded(&cluster, "c", "metadata").await).await;
        produce(&cut_off, "second", partition).await.unwrap();
        ack_early(&cut_off, partition).await;
        sleep_really(SWEEPS).await;

        assert_eq!(oldest(&cut_off).await, 1);
    });
}

#[test]
fn cl_08_size_makes_room_in_a_full_topic_after_its_shard_has_changed_its_owner() {
    simulate(async {
        let mut cluster = start_sweeping().await;
        let session = cluster.session("a");
        let topic = create(&session, "t", json!({"retention": "forever", "max_bytes": 1000})).await;
        let partition = Some(partition_at(&cluster, &topic, "b"));
        let send = async || produce(&session, "x".repeat(300), partition).await;
        until("the topic is full", async || matches!(send().await, Err(BrokerError::Quota(_)))).await;

        cluster.stop("b").await;
        cluster.settle().await;
        let settings = from_value(json!({"retention": {"name": "size", "max": 1}})).unwrap();
        session.update_topic(&topic, TopicEdit { settings, ..TopicEdit::default() }).await.unwrap();

        until("the topic has room", async || send().await.is_ok()).await;
    });
}
