//! The copies of the metadata, also when they are out of date.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use narad_core::disk::Disk;
use narad_server::broker::{ErrorKind, NewToken, NewTopic, NewUser, TopicEdit, internal::cluster::Order};
use serde_json::json;

use crate::{
    cluster::{
        local_topics::{has_files, local_at, with_local_topic},
        support::{
            NODES, calm, create, is_degraded, kill, partition_at, produce, receive, shard_at, start,
            start_patient, stored, until,
        },
    },
    sim_cluster::{Point, simulate},
};

#[test]
fn cl_20_every_node_has_a_change_when_it_is_answered_and_goes_on_without_the_leader() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let (grants, limits) = Default::default();
        cluster
            .session("b")
            .create_user(NewUser { name: "ann".to_owned(), password: "secret".into(), grants, limits })
            .await
            .unwrap();
        let topic = create(&cluster.session("b"), "t", json!({})).await;
        for node in NODES {
            assert_eq!(cluster.session(node).topic("t").await.unwrap().id, topic.id);
        }
        let partition = Some(partition_at(&cluster, &topic, "b"));
        produce(&cluster.session("c"), "first", partition).await.unwrap();
        assert_eq!(stored(&cluster).await, 1);

        cluster.kill("a");

        until("c says that its copy may be old", async || is_degraded(&cluster, "c", "metadata: ").await)
            .await;
        assert!(cluster.nodes["c"].broker.authenticate("ann", &"secret".into()).await.unwrap().is_some());
        produce(&cluster.session("c"), "second", partition).await.unwrap();
        receive(&cluster.session("c"), ["first", "second"]).await;
        let refusal = cluster
            .session("c")
            .create_topic(NewTopic { name: "new".to_owned(), ..NewTopic::default() })
            .await;
        assert_eq!(refusal.unwrap_err().kind(), ErrorKind::Unavailable);
    });
}

#[test]
fn cl_20_of_two_nodes_that_close_a_circle_of_dead_letters_one_is_refused() {
    simulate(async {
        let cluster = start(calm()).await;
        for round in 0..5 {
            let (one, other) = (format!("one{round}"), format!("other{round}"));
            let topics = (
                create(&cluster.session("a"), &one, json!({})).await,
                create(&cluster.session("a"), &other, json!({})).await,
            );
            let route = async |node, topic, to: &str| {
                let settings = serde_json::from_value(json!({"dead_letter": to})).unwrap();
                cluster.session(node).update_topic(topic, TopicEdit { settings, ..Default::default() }).await
            };
            let (there, back) = tokio::join!(route("b", &topics.0, &other), route("c", &topics.1, &one));
            assert!(there.is_ok() != back.is_ok(), "{there:?} {back:?}");
        }
    });
}

#[test]
fn cl_21_a_node_with_an_old_copy_drops_no_message_of_a_topic_that_it_lacks() {
    simulate(async {
        let mut cluster = start_patient(calm()).await;
        let (leader, owner) = (cluster.session("a"), cluster.session("b"));
        cluster.nodes["c"].to_nodes.set_cut(true);
        let topic = create(&owner, "t", json!({})).await;
        let partition = partition_at(&cluster, &topic, "b");
        produce(&owner, "accepted", Some(partition)).await.unwrap();
        cluster.kill("b");
        cluster.etcd.expire("b");
        let shard = topic.shard_of(partition);
        leader.order(Order::Place { shard, node: "c".to_owned() }).await.unwrap();

        let is_waiting = format!("shard {shard}: shard 0 is away");
        until("c has fenced the shard and waits for the leader", async || {
            is_degraded(&cluster, "c", &is_waiting).await
        })
        .await;
        assert!(cluster.session("c").topic("t").await.is_err());
        cluster.nodes["c"].to_nodes.set_cut(false);

        receive(&leader, ["accepted"]).await;
    });
}

#[test]
fn cl_21_a_topic_that_is_deleted_and_created_while_a_shard_is_away_has_none_of_the_old_messages() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let session = cluster.session("a");
        let (old, gone) = (create(&session, "t", json!({})).await, create(&session, "gone", json!({})).await);
        let partition = partition_at(&cluster, &old, "c");
        produce(&session, "old", Some(partition)).await.unwrap();
        let message = crate::cluster::support::message("old", Some(partition_at(&cluster, &gone, "c")));
        session.producer("gone").unwrap().produce(message).await.unwrap();
        assert_eq!(stored(&cluster).await, 1);
        let dir = format!("/data/shards/{}/topics/gone", old.shard_of(partition));
        assert!(cluster.disks["c"].metadata(Path::new(&dir)).is_ok());
        cluster.kill("c");

        session.delete_topic(&old).await.unwrap();
        session.delete_topic(&gone).await.unwrap();
        // The name is free once the node has the metadata. Its shard opens only later.
        let opening = cluster.snares.set(Point::Before("confirm_metadata"));
        let created = async {
            let _held = opening.await;
            create(&session, "t", json!({})).await
        };
        let (new, ()) = tokio::join!(created, cluster.start(&["c"]));
        cluster.settle().await;

        produce(&session, "new", Some(partition_at(&cluster, &new, "c"))).await.unwrap();
        assert_eq!((receive(&session, ["new"]).await, stored(&cluster).await), (vec!["new".to_owned()], 1));
        until("the files of the deleted topic are gone", async || {
            cluster.disks["c"].metadata(Path::new(&dir)).is_err()
        })
        .await;
    });
}

#[test]
fn cl_21_a_node_that_comes_back_removes_only_the_local_files_that_the_leader_has_deleted() {
    simulate(async {
        let (mut cluster, topic) = with_local_topic().await;
        let partition = local_at(&cluster.session("a"), "c").await[0];
        let disk = cluster.disks["c"].clone();
        let is_marker = |path: &PathBuf| {
            path.ends_with("topics/t/incarnation") && path.to_string_lossy().contains("local-")
        };
        let topics = disk.paths().into_iter().find(is_marker).unwrap().ancestors().nth(2).unwrap().to_owned();
        kill(&mut cluster, "c").await;
        // No metadata know this topic. Its name comes before `t`, so the shard judges it first.
        let unknown = topics.join("a-stranger/incarnation");
        disk.plant(&unknown, "00000000000000aa\n");
        cluster.session("a").delete_topic(&topic).await.unwrap();
        cluster.stop("a").await;
        assert!(has_files(&cluster, "c", partition));

        cluster.start(&["c"]).await;

        until("the files of the deleted topic are gone", async || !has_files(&cluster, "c", partition)).await;
        assert!(disk.metadata(&unknown).is_ok());
    });
}

#[test]
fn cl_09_each_node_that_answers_says_what_it_misses() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let statuses = cluster.session("b").node_statuses().await.unwrap();
        assert!(statuses.keys().map(|node| &**node).eq(NODES));

        cluster.kill("a");

        until("c misses the leader", async || is_degraded(&cluster, "c", "metadata: ").await).await;
        let statuses = cluster.session("b").node_statuses().await.unwrap();
        assert!(!statuses.contains_key("a"));
        assert!(
            statuses["c"].degraded.iter().any(|trouble| trouble.starts_with("metadata: ")),
            "{statuses:?}"
        );
    });
}

#[test]
fn cl_20_a_schema_that_follows_a_removed_one_holds_at_every_node() {
    simulate(async {
        let cluster = start(calm()).await;
        let admin = cluster.session("a");
        let topic = create(&admin, "t", json!({})).await;
        for (kind, right, wrong) in [("integer", "1", "true"), ("boolean", "true", "1")] {
            admin.remove_schema(&topic).await.unwrap();
            let edit = TopicEdit { schema: Some(json!({"type": kind}).to_string()), ..TopicEdit::default() };
            assert_eq!(admin.update_topic(&topic, edit).await.unwrap().schema_version, 1);

            for node in NODES {
                produce(&cluster.session(node), right, None).await.unwrap();
                let refusal = produce(&cluster.session(node), wrong, None).await.unwrap_err();
                assert!(refusal.to_string().contains(kind), "at {node}: {refusal}");
            }
        }
    });
}

#[test]
fn cl_20_nodes_that_create_tokens_together_keep_to_the_limit() {
    simulate(async {
        let cluster = start(calm()).await;
        let (grants, limits) = Default::default();
        let ann = NewUser { name: "ann".to_owned(), password: "secret".into(), grants, limits };
        cluster.session("a").create_user(ann).await.unwrap();
        let add = async |node| cluster.session(node).create_token("ann", NewToken::default()).await;
        for _ in 0..99 {
            add("a").await.unwrap();
        }

        let outcomes = futures_util::future::join_all(NODES.map(add)).await;

        assert_eq!(outcomes.iter().flatten().count(), 1);
    });
}

#[test]
fn every_node_frees_the_memory_of_a_deleted_topic() {
    simulate(async {
        let cluster = start(calm()).await;
        let topic = create(&cluster.session("a"), "t", json!({})).await;
        let elsewhere = Arc::downgrade(&cluster.session("b").shared_topic("t").await.unwrap());

        cluster.session("a").delete_topic(&topic).await.unwrap();

        until("b has dropped the topic", async || elsewhere.strong_count() == 0).await;
    });
}

#[test]
fn a_new_partition_is_away_until_its_owner_knows_it() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("a");
        let topic = create(&session, "t", json!({})).await;
        let settings = serde_json::from_value(json!({"partitions": 6})).unwrap();

        let _no_news = Vec::from_iter((0..100).map(|_| cluster.snares.set(Point::After("fetch_metadata"))));
        let grown =
            session.update_topic(&topic, TopicEdit { settings, ..TopicEdit::default() }).await.unwrap();

        let new = grown.partitions_in(shard_at(&cluster, "c")).last();
        assert_eq!(produce(&session, "x", new).await.unwrap_err().kind(), ErrorKind::Unavailable);
    });
}
