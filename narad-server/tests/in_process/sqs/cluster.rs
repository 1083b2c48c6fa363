//! SQS on three nodes with a simulated bucket, etcd and network, on simulated time.

use std::time::Duration;

use narad_bucket::testkit::{Faults, SimBucket};
use narad_core::internal::testkit::seed;
use narad_server::broker::{Action, PartitionId};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{
    sim_cluster::{SimCluster, clock, simulate},
    sqs::{
        security::{call, user_of},
        support::{Sqs, bodies, config, redrive, until},
    },
};

const Q: &str = "q.fifo";

/// Returns a cluster with the queue [`Q`], the node that serves the queue, and the front ends of the two others.
async fn start() -> (SimCluster, &'static str, Sqs, Sqs) {
    let bucket = SimBucket::new(seed(), Faults::default());
    let mut cluster = SimCluster::new(seed(), clock(), bucket, config());
    cluster.options.lease = Duration::from_secs(3);
    cluster.etcd.keep_leases();
    cluster.start(&["a"]).await;
    cluster.start(&["b", "c"]).await;
    cluster.settle().await;
    let sqs = Sqs::on(&cluster.nodes["a"].broker).await;
    sqs.create("dead.fifo", json!({})).await;
    sqs.create(Q, json!({ "VisibilityTimeout": "600", "RedrivePolicy": redrive("dead.fifo", 2) })).await;
    sqs.stop().await;
    let owner = cluster.owners()[cluster.session("a").topic(Q).await.unwrap().shards()[0] as usize];
    let others: Vec<_> = cluster
        .nodes
        .iter()
        .filter(|(name, _)| **name != owner)
        .map(|(_, node)| node.broker.clone())
        .collect();
    (cluster, owner, Sqs::on(&others[0]).await, Sqs::on(&others[1]).await)
}

#[test]
fn sq_31_any_node_takes_any_request_and_the_leases_of_a_run_survive_a_hand_over() {
    simulate(async {
        let (mut cluster, owner, one, other) = start().await;
        let first = one.send(Q, "a1").await;
        assert_eq!(other.send(Q, "a1").await, first);
        for body in ["a2", "a3"] {
            other.send(Q, body).await;
        }
        let attempt = json!({ "ReceiveRequestAttemptId": "x" });
        let run = one.receive_with(Q, attempt.clone()).await;
        assert_eq!(bodies(&other.receive_with(Q, attempt).await), ["a1", "a2", "a3"]);

        cluster.stop(owner).await;
        cluster.settle().await;

        assert_eq!(one.counts(Q).await, [0, 3, 0]);
        other.delete(Q, &run[1]).await.unwrap();
        other.delete(Q, &run[0]).await.unwrap();
        other.hide(Q, &run[2], 0).await.unwrap();
        assert_eq!(bodies(&one.receive_with(Q, json!({ "VisibilityTimeout": 0 })).await), ["a3"]);
        assert_eq!(bodies(&other.receive("dead.fifo").await), ["a3"]);
        other.at(Q, "PurgeQueue", json!({})).await.unwrap();
        assert_ne!(one.send(Q, "a1").await["MessageId"], first["MessageId"]);
    });
}

#[test]
fn sq_14_a_late_delete_at_any_node_takes_its_dead_letter() {
    simulate(async {
        let (_cluster, _, one, other) = start().await;
        one.create("dead", json!({})).await;
        one.create("q", json!({ "RedrivePolicy": redrive("dead", 1) })).await;
        one.send("q", "slow").await;
        let slow = one.receive_with("q", json!({ "VisibilityTimeout": 0 })).await;
        until(async || one.counts("dead").await == [1, 0, 0]).await;

        other.delete("q", &slow[0]).await.unwrap();

        assert_eq!(one.counts("dead").await, [0, 0, 0]);
    });
}

#[test]
fn sq_30_messages_duplicates_and_tags_survive_the_loss_of_a_machine() {
    simulate(async {
        let (mut cluster, owner, one, other) = start().await;
        let first = one.send(Q, "a1").await;
        one.at(Q, "TagQueue", json!({ "Tags": { "team": "x" } })).await.unwrap();

        cluster.kill(owner);
        cluster.etcd.expire(owner);
        until(async || {
            let again =
                other.at(Q, "SendMessage", json!({ "MessageBody": "a1", "MessageGroupId": "a" })).await;
            let again = again.inspect_err(|refused| {
                assert!(["ServiceUnavailable", "InternalFailure"].contains(&&*refused.code))
            });
            again.inspect(|again| assert_eq!(*again, first)).is_ok()
        })
        .await;

        assert_eq!(bodies(&other.receive(Q).await), ["a1"]);
        assert_eq!(other.at(Q, "ListQueueTags", json!({})).await, Ok(json!({ "Tags": { "team": "x" } })));
    });
}

#[test]
fn a_queue_that_moves_to_another_shard_keeps_its_order_and_its_handles() {
    simulate(async {
        let (cluster, _, one, other) = start().await;
        one.send(Q, "a1").await;
        let run = one.receive(Q).await;
        let session = cluster.session("a");
        let target = (session.topic(Q).await.unwrap().shards()[0] + 1) % 3;

        session.move_partition(Q, PartitionId(0), target).await.unwrap();
        one.send(Q, "a2").await;
        until(async || session.topic(Q).await.unwrap().shards() == [target]).await;
        other.send(Q, "a3").await;

        assert_eq!(other.counts(Q).await, [2, 1, 0]);
        other.delete(Q, &run[0]).await.unwrap();
        assert_eq!(bodies(&one.receive(Q).await), ["a2", "a3"]);
    });
}

#[test]
fn sq_30_an_access_key_works_at_every_node_outlives_the_leader_and_ends_everywhere() {
    simulate(async {
        let mut secured = config();
        (secured.dev, secured.security.enabled) = (false, true);
        secured.admin_password = Some("a-password".into());
        let bucket = SimBucket::new(seed(), Faults::default());
        let mut cluster = SimCluster::new(seed(), clock(), bucket, secured);
        cluster.options.lease = Duration::from_secs(3);
        cluster.etcd.keep_leases();
        cluster.start(&["a", "b", "c"]).await;
        cluster.settle().await;
        let leader = cluster.owners()[0];
        let others: Vec<_> = cluster.nodes.keys().copied().filter(|name| *name != leader).collect();
        let key = user_of(&cluster.session(others[0]), "ann", &[Action::Create]).await;
        let sqs = Sqs::on(&cluster.nodes[others[1]].broker).await;
        let list =
            async |key| call(sqs.addr, key, "ListQueues", json!({})).await.map_err(|refused| refused.code);

        until(async || list(Some(&key)).await.is_ok()).await;
        assert_eq!(list(None).await.unwrap_err(), "MissingAuthenticationToken");
        cluster.kill(leader);
        cluster.etcd.expire(leader);
        cluster.settle().await;
        call(sqs.addr, Some(&key), "CreateQueue", json!({ "QueueName": "q" })).await.unwrap();

        cluster.session(others[0]).delete_access_key("ann", &key.0).await.unwrap();

        until(async || list(Some(&key)).await.is_err_and(|code| code == "InvalidClientTokenId")).await;
    });
}

#[test]
fn a_client_that_has_closed_its_sending_side_gets_the_message_that_waits() {
    simulate(async {
        let (_cluster, _, sqs, _) = start().await;
        sqs.send(Q, "a1").await;

        let mut client =
            sqs.begin("ReceiveMessage", json!({ "QueueUrl": sqs.url(&format!("/000000000000/{Q}")) })).await;
        client.shutdown().await.unwrap();

        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        assert!(answer.contains(r#""Body":"a1""#), "{answer}");
    });
}
