//! A shard that leaves or pauses first waits for its dead letters, so none of them is copied twice.

use std::time::Duration;

use narad_queue::partitioner;
use narad_server::broker::{Message, PartitionId, Session, Settle, internal::cluster::Order};
use serde_json::json;
use tokio::time::sleep;

use crate::{
    cluster::support::{calm, contents, create, message, partition_at, request, shard_at, start, until},
    sim_cluster::{Point, SimCluster, simulate},
};

/// Longer than a shard takes to close, and shorter than it waits for a copy.
const LATE: Duration = Duration::from_millis(500);

/// Produces a message to `t`, and uses up its only delivery.
async fn let_die(session: &Session, message: Message) {
    session.producer("t").unwrap().produce(message).await.unwrap();
    let consumer = session.consumer("t").unwrap();
    let receipt = consumer.consume(request(Duration::from_secs(10))).await.unwrap()[0].receipt;
    consumer.settle(receipt, Settle::Release { after: Duration::ZERO }).await.unwrap();
}

/// Makes a partition leave `b` while `a` has stored a dead letter of it, and `b` does not know that yet. Returns the
/// dead letters after a second message has died.
async fn dead_letters_after(begin_to_leave: impl AsyncFnOnce(&SimCluster, PartitionId)) -> Vec<String> {
    let cluster = start(calm()).await;
    let session = cluster.session("a");
    let dead = create(&session, "dead", json!({})).await;
    let topic = create(&session, "t", json!({"dead_letter": "dead", "max_deliveries": 1})).await;
    let (from, to) = (partition_at(&cluster, &topic, "b"), partition_at(&cluster, &dead, "a"));
    let key =
        (0..100).map(|n| n.to_string()).find(|key| partitioner::of_key(key.as_bytes(), 3) == to).unwrap();
    let keyed = |payload| Message { key: key.clone().into(), ..message(payload, Some(from)) };
    let answer = cluster.snares.set(Point::After("narad-dead-reason"));
    let_die(&session, keyed("first")).await;
    let answer = answer.await;

    begin_to_leave(&cluster, from).await;
    sleep(LATE).await;
    drop(answer);

    until("the partition has left b", async || {
        let shard = session.topic("t").await.unwrap().shard_of(from);
        cluster.owners()[shard as usize] != "b"
    })
    .await;
    cluster.settle().await;
    let_die(&session, keyed("second")).await;
    until("the second one is dead", async || contents(&session, "dead", to).await.len() > 1).await;
    contents(&session, "dead", to).await
}

#[test]
fn a_hand_over_repeats_no_dead_letter() {
    simulate(async {
        let letters = dead_letters_after(async |cluster, _| {
            cluster.session("a").order(Order::Drain("b".to_owned())).await.unwrap();
        });

        assert_eq!(letters.await, ["first", "second"]);
    });
}

#[test]
fn a_move_repeats_no_dead_letter() {
    simulate(async {
        let letters = dead_letters_after(async |cluster, partition| {
            let pause = cluster.snares.set(Point::Before("move_freeze"));
            cluster.session("a").move_partition("t", partition, shard_at(cluster, "c")).await.unwrap();
            drop(pause.await);
        });

        assert_eq!(letters.await, ["first", "second"]);
    });
}
