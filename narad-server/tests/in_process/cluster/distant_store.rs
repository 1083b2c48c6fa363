//! Hand-overs, moves and takeovers with the default lease and shards, on a bucket that is as far away as S3.

use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

use futures_util::future::join_all;
use narad_server::broker::{Consume, NewTopic, PartitionId, Session, Settle};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    cluster::support::{NODES, create, empty, message, payload, produce, request, until, until_moved},
    sim_cluster::{SimCluster, simulate},
};

const SHARDS: u32 = 6;
/// What the default `http.shutdown_grace` leaves a node for its hand-overs.
const TO_LEAVE: Duration = Duration::from_millis(7500);

/// Starts three nodes, with a topic `t` that has a partition in each shard.
async fn start(latency_ms: u64, write_interval_ms: u64) -> SimCluster {
    let mut cluster = empty();
    cluster.options.lease = Duration::from_secs(5);
    cluster.options.shards = SHARDS;
    cluster.set_distance(Duration::from_millis(latency_ms), Duration::from_millis(write_interval_ms));
    cluster.start(&NODES).await;
    cluster.settle().await;
    create_in_each_shard(&cluster).await;
    cluster
}

async fn create_in_each_shard(cluster: &SimCluster) {
    let shards = cluster.options.shards;
    let settings = json!({"partitions": shards, "visibility_timeout_ms": 600_000});
    let topic = NewTopic {
        name: "t".to_owned(),
        settings: serde_json::from_value(settings).unwrap(),
        ..NewTopic::default()
    };
    let topic = cluster.session("a").create_topic(topic).await.unwrap();
    assert_eq!(topic.shards().len(), shards as usize);
}

/// Produces to each partition, consumes and acks while `work` runs. No request may fail, and each message comes once.
async fn under_load(session: Session, work: impl Future<Output = ()>) {
    let is_over = Cell::new(false);
    let load = async |partition: PartitionId| {
        let (consumer, accepted) = (session.consumer("t").unwrap(), RefCell::new(Vec::new()));
        let has_stopped = Cell::new(false);
        let producer = async {
            for number in (0_u32..).take_while(|_| !is_over.get()) {
                produce(&session, number, Some(partition)).await.unwrap();
                accepted.borrow_mut().push(number.to_string());
                sleep(Duration::from_millis(300)).await;
            }
            has_stopped.set(true);
        };
        let mut delivered = Vec::new();
        let consumer = async {
            while !has_stopped.get() || delivered.len() < accepted.borrow().len() {
                let request = Consume { partition: Some(partition), ..request(Duration::from_secs(1)) };
                for delivery in consumer.consume(request).await.unwrap() {
                    consumer.settle(delivery.receipt, Settle::Ack).await.unwrap();
                    delivered.push(payload(&delivery));
                }
            }
        };
        tokio::join!(producer, consumer);
        assert_eq!(delivered, accepted.take(), "partition {partition}");
    };
    let work = async {
        sleep(Duration::from_secs(2)).await;
        work.await;
        is_over.set(true);
    };
    let all = async { tokio::join!(join_all((0..SHARDS).map(PartitionId).map(load)), work) };
    timeout(Duration::from_secs(300), all).await.expect("a message never came");
}

async fn restart_all_nodes_in_turn(latency_ms: u64, write_interval_ms: u64) {
    let mut cluster = start(latency_ms, write_interval_ms).await;
    for (node, client) in [("a", "b"), ("b", "c"), ("c", "a")] {
        let session = cluster.session(client);
        let restart = async {
            let begun = Instant::now();
            cluster.stop(node).await;
            assert!(begun.elapsed() < TO_LEAVE, "{node} took {:?} to stop", begun.elapsed());
            cluster.start(&[node]).await;
            cluster.settle().await;
        };
        under_load(session, restart).await;
    }
}

#[test]
fn cl_13_a_restart_of_all_nodes_refuses_nothing_at_100_ms() {
    simulate(restart_all_nodes_in_turn(100, 0));
}

#[test]
fn cl_13_a_restart_of_all_nodes_refuses_nothing_at_200_ms_with_a_write_interval() {
    simulate(restart_all_nodes_in_turn(200, 1000));
}

#[test]
fn cl_19_a_move_refuses_nothing_at_200_ms_with_a_write_interval() {
    simulate(async {
        let cluster = start(200, 1000).await;
        let session = cluster.session("a");
        let to = session.topic("t").await.unwrap().shard_of(PartitionId(1));

        let moving = async {
            session.move_partition("t", PartitionId(0), to).await.unwrap();
            until_moved(&cluster, "t", PartitionId(0), to).await;
        };

        under_load(session.clone(), moving).await;
    });
}

#[test]
fn cl_12_a_takeover_takes_8_s_in_the_median_at_100_ms() {
    simulate(async {
        let mut cluster = start(100, 0).await;
        let mut times = Vec::new();

        for (node, client) in [("a", "b"), ("b", "c"), ("c", "a")] {
            let session = cluster.session(client);
            let takes_a_message = async |partition| {
                let is_taken =
                    async || produce(&session, "message", Some(PartitionId(partition))).await.is_ok();
                until("the partition takes a message", is_taken).await;
            };
            // The next owners have to read these entries.
            for _ in 0..20 {
                join_all((0..SHARDS).map(takes_a_message)).await;
            }
            let begun = Instant::now();
            cluster.kill(node);
            join_all((0..SHARDS).map(takes_a_message)).await;
            times.push(begun.elapsed());
            cluster.start(&[node]).await;
            cluster.settle().await;
        }

        times.sort();
        assert!(times[1] <= Duration::from_secs(8), "{times:?}");
    });
}

#[test]
fn cl_20_the_first_messages_of_128_shards_arrive_within_3_s_at_100_ms() {
    simulate(async {
        // The shards come with the last node. Otherwise the first node takes most, and hands them over one by one.
        let mut cluster = empty();
        cluster.options.lease = Duration::from_secs(5);
        cluster.start(&["a", "b"]).await;
        cluster.options.shards = 128;
        cluster.start(&["c"]).await;
        cluster.settle().await;
        create_in_each_shard(&cluster).await;
        cluster.set_distance(Duration::from_millis(100), Duration::ZERO);
        let session = cluster.session("c");
        let consumer = session.consumer("t").unwrap();
        let send_and_receive = async |number: u32| {
            let partition = Some(PartitionId(number));
            produce(&session, number, partition).await.unwrap();
            let request = Consume { partition, ..request(Duration::from_secs(10)) };
            let deliveries = consumer.consume(request).await.unwrap();
            assert_eq!(Vec::from_iter(deliveries.iter().map(payload)), [number.to_string()]);
        };
        let begun = Instant::now();

        join_all((0..128).map(send_and_receive)).await;

        eprintln!("all have arrived after {:?}", begun.elapsed());
        assert!(begun.elapsed() <= Duration::from_secs(3), "{:?}", begun.elapsed());
    });
}

#[test]
fn a_reject_does_not_wait_for_the_write_interval() {
    simulate(async {
        let mut cluster = empty();
        cluster.set_distance(Duration::from_millis(10), Duration::from_secs(5));
        cluster.start(&["a"]).await;
        cluster.settle().await;
        let session = cluster.session("a");
        // With one partition, all dead letters go to the same shard. The first write of a shard never waits.
        let settings = serde_json::from_value(json!({"partitions": 1})).unwrap();
        let dead = NewTopic { name: "dead".to_owned(), settings, ..NewTopic::default() };
        session.create_topic(dead).await.unwrap();
        create(&session, "t", json!({"dead_letter": "dead", "visibility_timeout_ms": 600_000})).await;
        let batch = (0..3).map(|number| message(number, Some(PartitionId(0)))).collect();
        session.producer("t").unwrap().append(PartitionId(0), batch).await.unwrap();
        let consumer = session.consumer("t").unwrap();
        let deliveries = consumer.consume(request(Duration::from_secs(30))).await.unwrap();
        assert_eq!(deliveries.len(), 3);
        let begun = Instant::now();

        for delivery in deliveries {
            consumer.reject(delivery.receipt, None).await.unwrap();
        }

        assert!(begun.elapsed() < Duration::from_secs(5), "{:?}", begun.elapsed());
    });
}
