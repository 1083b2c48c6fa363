//! A partition moves after a request has looked its topic up.

use std::time::Duration;

use narad_server::broker::{BrokerError, NewTopic, PartitionId, Session, Topic};
use serde_json::{from_value, json};
use tokio::time::sleep;

use crate::{
    cluster::support::{calm, contents, move_to, produce, request, start, stored, until},
    sim_cluster::{Point, SimCluster, simulate},
};

/// Returns a cluster whose topic `t` has one message in its only partition, at `c`, and a session at `b`.
async fn one_message_at_c() -> (SimCluster, Session, Topic) {
    let cluster = start(calm()).await;
    let (session, settings) = (cluster.session("b"), from_value(json!({"partitions": 1})).unwrap());
    let topic = session
        .create_topic(NewTopic { name: "t".to_owned(), settings, spread: Some(true), ..NewTopic::default() })
        .await
        .unwrap();
    move_to(&cluster, "t", PartitionId(0), "c").await;
    produce(&session, "x", None).await.unwrap();
    assert_eq!(stored(&cluster).await, 1);
    (cluster, session, topic)
}

/// Holds the `call` of `request` back until the partition is at the leader.
async fn beside_a_move<F: Future>(cluster: &SimCluster, call: &'static str, request: F) -> F::Output {
    let caught = cluster.snares.set(Point::Before(call));
    let moved = async {
        let _held = caught.await;
        move_to(cluster, "t", PartitionId(0), "a").await;
    };
    tokio::join!(request, moved).0
}

#[test]
fn a_count_and_a_purge_follow_the_partition() {
    simulate(async {
        let (cluster, session, _) = one_message_at_c().await;
        let consumer = session.consumer("t").unwrap();

        let count = beside_a_move(&cluster, "backlog", session.backlog("t", None)).await.unwrap();
        move_to(&cluster, "t", PartitionId(0), "c").await;
        beside_a_move(&cluster, "purge", consumer.purge()).await.unwrap();

        assert_eq!(count.visible, 1);
        assert_eq!(consumer.consume(request(Duration::ZERO)).await.unwrap().len(), 0);
    });
}

#[test]
fn sk_04_a_purge_of_a_topic_follows_a_move_during_its_count() {
    simulate(async {
        let (cluster, session, topic) = one_message_at_c().await;

        let deleted = beside_a_move(&cluster, "purge_topic", session.purge_topic(&topic, false)).await;

        assert_eq!(deleted.unwrap().messages, 1);
    });
}

#[test]
fn sk_04_a_purge_of_a_topic_is_not_repeated_after_a_move() {
    simulate(async {
        let (cluster, session, topic) = one_message_at_c().await;
        let counted = cluster.snares.set(Point::After("purge_topic"));
        let moved = async {
            let counted = counted.await;
            let purged = cluster.snares.set(Point::After("purge_topic"));
            drop(counted);
            let _held = purged.await;
            produce(&session, "later", None).await.unwrap();
            move_to(&cluster, "t", PartitionId(0), "a").await;
        };

        let outcome = tokio::join!(session.purge_topic(&topic, false), moved).0;

        assert!(
            matches!(&outcome, Err(BrokerError::InDoubt(why)) if why.contains("has moved")),
            "{outcome:?}"
        );
        assert_eq!(contents(&session, "t", PartitionId(0)).await, ["later"]);
    });
}

#[test]
fn a_delete_removes_the_files_from_the_new_shard() {
    simulate(async {
        let (cluster, session, topic) = one_message_at_c().await;
        let switching = cluster.snares.set(Point::Before("move_freeze"));
        session.move_partition("t", PartitionId(0), 0).await.unwrap();
        let switching = switching.await;
        // The delete looks the topic up, and then waits for the switch.
        let switch = async {
            sleep(Duration::from_millis(500)).await;
            drop(switching);
        };

        tokio::join!(session.delete_topic(&topic), switch).0.unwrap();

        let has_files =
            || cluster.disks["a"].paths().iter().any(|path| path.to_string_lossy().contains("topics/t/"));
        until("the files are gone", async || !has_files()).await;
    });
}
