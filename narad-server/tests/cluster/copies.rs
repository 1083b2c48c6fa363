//! A shard that leaves or pauses first finishes its copies to other topics, so none of them is made twice.

use std::time::Duration;

use narad_produce_log::partitioner;
use narad_server::broker::{Message, PartitionId, Session, Settle, cluster::Order};
use serde_json::json;
use tokio::time::sleep;

use crate::{
    sim_cluster::{Point, SimCluster},
    support::{calm, contents, create, message, move_to, partition_at, request, start, until},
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

/// Runs `change` while `a` has stored a dead letter from a partition at `b`, and `b` does not know it yet. Returns the
/// dead letters after a second message has died.
async fn dead_letters_after(change: impl AsyncFnOnce(&SimCluster, PartitionId)) -> Vec<String> {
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

    tokio::join!(change(&cluster, from), async {
        sleep(LATE).await;
        drop(answer);
    });

    cluster.settle().await;
    let_die(&session, keyed("second")).await;
    until("the second one is dead", async || contents(&session, "dead", to).await.len() > 1).await;
    contents(&session, "dead", to).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hand_over_repeats_no_dead_letter() {
    let letters = dead_letters_after(async |cluster, _| {
        cluster.session("a").order(Order::Drain("b".to_owned())).await.unwrap();
        until("b owns nothing", async || !cluster.owners().contains(&"b")).await;
    });

    assert_eq!(letters.await, ["first", "second"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_repeats_no_dead_letter() {
    let letters = dead_letters_after(async |cluster, partition| move_to(cluster, "t", partition, "c").await);

    assert_eq!(letters.await, ["first", "second"]);
}
