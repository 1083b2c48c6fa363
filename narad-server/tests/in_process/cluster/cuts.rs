//! One node is cut off from the other nodes, from etcd, or from the bucket.

use std::time::Duration;

use futures_util::future::join_all;
use narad_server::broker::{Consume, GroupStart, NewTopic, Settle};
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::{
    cluster::support::{calm, create, partition_at, produce, receive, request, start, start_patient, until},
    sim_cluster::{Outage, PATIENCE, simulate},
};

#[test]
fn cl_07_a_group_does_not_expire_while_a_shard_of_its_topic_is_cut_off() {
    simulate(async {
        let mut cluster = calm();
        cluster.config.topic.group_expiry_ms = 2000;
        let cluster = start_patient(cluster).await;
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
    });
}

#[test]
fn a_silent_node_delays_consumes_only_once_and_lets_no_lease_run_out() {
    simulate(async {
        let cluster = start_patient(calm()).await;
        let session = cluster.session("a");
        let topic = create(&session, "t", json!({"visibility_timeout_ms": 2900})).await;
        let [near, far] = ["a", "c"].map(|node| Some(partition_at(&cluster, &topic, node)));
        let consumer = session.consumer("t").unwrap();
        consumer.consume(request(Duration::ZERO)).await.unwrap();
        produce(&session, "near", near).await.unwrap();
        assert_eq!(crate::cluster::support::stored(&cluster).await, 1);
        let consume = async || {
            for delivery in consumer.consume(request(Duration::ZERO)).await.unwrap() {
                consumer.settle(delivery.receipt, Settle::Ack).await.unwrap();
            }
        };

        cluster.nodes["c"].to_nodes.set_cut(true);
        // Each begins at a random shard.
        join_all((0..10).map(|_| consume())).await;
        sleep(Duration::from_millis(2500)).await;

        timeout(Duration::from_millis(2500), consume()).await.unwrap();
        cluster.nodes["c"].to_nodes.set_cut(false);
        until("the node is called again", async || produce(&session, "far", far).await.is_ok()).await;
    });
}

#[test]
fn cl_10_a_leader_that_is_cut_off_from_etcd_alone_passes_requests_to_the_next_owner() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("a");
        let partition = Some(partition_at(&cluster, &create(&session, "t", json!({})).await, "a"));
        produce(&session, "before", partition).await.unwrap();

        cluster.nodes["a"].to_etcd.set_cut(true);
        cluster.etcd.expire("a");

        until("a knows the next owner", async || ["b", "c"].contains(&cluster.owners()[0])).await;
        until("a passes a message on", async || produce(&session, "after", partition).await.is_ok()).await;
        receive(&session, ["before", "after"]).await;
    });
}

#[test]
fn cl_04_messages_without_key_and_partition_avoid_a_node_that_has_lost_the_bucket() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let session = cluster.session("a");
        let partition = Some(partition_at(&cluster, &create(&session, "t", json!({})).await, "c"));
        produce(&session, "before", partition).await.unwrap();

        cluster.nodes["c"].to_bucket.set_outage(Some(Outage::Hangs));
        timeout(Duration::from_secs(3), produce(&session, "stuck", partition)).await.unwrap_err();

        for number in 0..12 {
            produce(&session, number, None).await.unwrap();
        }
        cluster.kill("c");
    });
}

#[test]
fn a_node_that_has_lost_its_membership_makes_changes_through_the_leader() {
    simulate(async {
        let cluster = start(calm()).await;
        cluster.nodes["c"].to_etcd.set_cut(true);
        cluster.etcd.expire("c");
        until("the leader knows it", async || {
            cluster.owners().iter().all(|owner| ["a", "b"].contains(owner))
        })
        .await;

        let topic = create(&cluster.session("c"), "t", json!({})).await;

        assert_eq!(cluster.session("a").topic("t").await.unwrap().id, topic.id);
    });
}

#[test]
fn a_name_is_not_used_again_while_a_node_may_serve_its_deleted_topic() {
    simulate(async {
        let cluster = start(calm()).await;
        let leader = cluster.session("a");
        let topic = create(&leader, "t", json!({})).await;
        let again = || leader.create_topic(NewTopic { name: "t".to_owned(), ..NewTopic::default() });

        cluster.nodes["c"].to_nodes.set_cut(true);
        leader.delete_topic(&topic).await.unwrap();

        let refusal = again().await.unwrap_err().to_string();
        assert!(refusal.contains("node c may still serve the deleted topic t"), "{refusal}");
        create(&leader, "another-name", json!({})).await;
        cluster.nodes["c"].to_nodes.set_cut(false);
        until("the name is free", async || again().await.is_ok()).await;
    });
}
