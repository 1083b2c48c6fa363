//! A consume asks each node once, however many shards of the topic it has.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::join_all;
use narad_server::broker::{Consume, NewTopic, PartitionId, Topic};
use serde_json::{from_value, json};

use crate::{
    cluster::support::{calm, partition_at, payload, produce, request, series, start, stored, until},
    sim_cluster::{PATIENCE, Point, SimCluster, simulate},
};

const SHARDS: u32 = 9;

/// Starts three nodes with three shards each. The topic `t` has a partition in each shard, and was consumed from.
async fn with_many_shards(mut cluster: SimCluster) -> (SimCluster, Topic) {
    cluster.options.shards = SHARDS;
    let cluster = start(cluster).await;
    let session = cluster.session("a");
    let settings = from_value(json!({"partitions": SHARDS, "visibility_timeout_ms": 600_000})).unwrap();
    let topic =
        session.create_topic(NewTopic { name: "t".to_owned(), settings, ..NewTopic::default() }).await;
    session.consumer("t").unwrap().consume(request(Duration::ZERO)).await.unwrap();
    (cluster, topic.unwrap())
}

/// Returns how many calls with one of these names `a` has made.
async fn calls(cluster: &SimCluster, names: &[&str]) -> u64 {
    let text = series(cluster, "a").await;
    let is_named = |line: &&str| {
        names.iter().any(|name| line.starts_with(&format!("narad_cluster_rpc_requests_total{{op=\"{name}\"")))
    };
    text.lines().filter(is_named).map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

async fn asks(cluster: &SimCluster) -> u64 {
    calls(cluster, &["consume", "consume_any", "look"]).await
}

async fn fill(cluster: &SimCluster) {
    for number in 0..SHARDS {
        produce(&cluster.session("a"), number, Some(PartitionId(number))).await.unwrap();
    }
    stored(cluster).await;
}

#[test]
fn cl_02_an_empty_consume_calls_each_node_once_and_all_at_once() {
    simulate(async {
        let (cluster, _) = with_many_shards(calm()).await;
        let session = cluster.session("a");
        let consumer = session.consumer("t").unwrap();

        // It begins with a random shard.
        for _ in 0..10 {
            let before = asks(&cluster).await;
            let both = join_all([(); 2].map(|()| cluster.snares.set(Point::Before("queue"))));
            let (consumed, ()) =
                tokio::join!(consumer.consume(request(Duration::ZERO)), async { drop(both.await) });

            assert!(consumed.unwrap().is_empty());
            assert_eq!(asks(&cluster).await - before, 2);
        }
    });
}

#[test]
fn cl_02_a_consume_that_waits_keeps_one_call_open_at_each_node() {
    simulate(async {
        let (cluster, _) = with_many_shards(calm()).await;
        let before = asks(&cluster).await;

        let consumed =
            cluster.session("a").consumer("t").unwrap().consume(request(Duration::from_secs(2))).await;

        assert!(consumed.unwrap().is_empty());
        until("both calls have ended", async || asks(&cluster).await - before >= 4).await;
        assert_eq!(asks(&cluster).await - before, 4);
    });
}

#[test]
fn cl_02_a_waiting_consumer_gets_the_message_of_any_shard_also_after_a_hand_over() {
    simulate(async {
        let (mut cluster, topic) = with_many_shards(calm()).await;
        let session = cluster.session("a");
        let consumer = session.consumer("t").unwrap();
        let send_soon = async |partition: PartitionId| {
            tokio::time::sleep(Duration::from_millis(200)).await;
            produce(&session, partition, Some(partition)).await.unwrap();
        };

        for partition in (0..SHARDS).map(PartitionId) {
            let (consumed, ()) = tokio::join!(consumer.consume(request(PATIENCE)), send_soon(partition));
            assert_eq!(payload(&consumed.unwrap()[0]), partition.to_string());
        }
        let partition = partition_at(&cluster, &topic, "b");
        let hand_over = async {
            tokio::time::sleep(Duration::from_millis(200)).await;
            cluster.stop("b").await;
            cluster.settle().await;
            send_soon(partition).await;
        };
        let (consumed, ()) = tokio::join!(consumer.consume(request(PATIENCE)), hand_over);

        assert_eq!(payload(&consumed.unwrap()[0]), partition.to_string());
    });
}

#[test]
fn cl_02_a_consume_finds_the_messages_of_all_shards_and_leases_no_more_than_it_takes() {
    simulate(async {
        let (cluster, _) = with_many_shards(calm()).await;
        let session = cluster.session("a");
        let consumer = session.consumer("t").unwrap();
        fill(&cluster).await;

        let mut taken = BTreeSet::new();
        for _ in 0..SHARDS {
            let consumed = consumer.consume(Consume { max: 1, ..request(Duration::ZERO) }).await.unwrap();
            taken.insert(payload(&consumed[0]));
        }
        fill(&cluster).await;
        let batch = consumer.consume(request(Duration::ZERO)).await.unwrap();

        assert_eq!([taken.len(), batch.len()], [SHARDS as usize; 2]);
        assert_eq!(calls(&cluster, &["settle"]).await, 0, "no lease went back");
    });
}
