//! No message and no consumer waits for the leader. What the leader has not heard yet, the shard keeps itself.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use narad_core::{disk::Disk, testkit::Survival};
use narad_meta::{MetaStore, RedbMetaStore};
use narad_server::broker::{
    Consume, DeliverTime, ErrorKind, GroupStart, Message, PartitionId, Session, Settle,
    internal::backup::BackupState,
};
use serde_json::json;

use crate::{
    cluster::{
        local_topics::local_at,
        support::{
            calm, contents, create, kill, message, move_to, partition_at, payload, produce, receive, request,
            shard_at, start, stored, until, until_moved,
        },
    },
    sim_cluster::{PATIENCE, Point, SimCluster, simulate, sleep_really},
};

/// Returns true if the metadata of a node say that a partition of `t` has messages.
async fn is_known(session: &Session, partition: PartitionId) -> bool {
    // A list reads the metadata. A lookup would keep its record until the topic's version changes.
    let topics = session.topics(None, 10).await.unwrap().topics;
    let history = topics.into_iter().find(|topic| *topic.name == *"t").unwrap().history.unwrap();
    history.get(partition.0 as usize).is_some_and(|one| one.limit.is_some())
}

/// Returns how many facts the shards of a node have not reported.
fn unreported(cluster: &SimCluster, node: &str) -> usize {
    let paths = cluster.disks[node].paths();
    paths.iter().filter(|path| path.parent().is_some_and(|dir| dir.ends_with("unreported"))).count()
}

/// Sends a message with a header, which older programs cannot read.
async fn produce_delayed(session: &Session, text: &str, partition: PartitionId, delay: Duration) {
    let delayed = Message { deliver: Some(DeliverTime::After(delay)), ..message(text, Some(partition)) };
    session.producer("t").unwrap().produce(delayed).await.unwrap();
}

#[test]
fn cl_20_first_messages_arrive_without_the_leader_which_hears_of_them_later() {
    simulate(async {
        let cluster = start(calm()).await;
        let (leader, session) = (cluster.session("a"), cluster.session("b"));
        let topic = create(&leader, "t", json!({})).await;
        let partitions = ["b", "c"].map(|node| partition_at(&cluster, &topic, node));
        cluster.nodes["a"].to_nodes.set_cut(true);

        produce(&session, "plain", Some(partitions[0])).await.unwrap();
        produce_delayed(&session, "with a header", partitions[1], Duration::from_millis(1)).await;
        receive(&session, ["plain", "with a header"]).await;

        assert_eq!(leader.topics(None, 10).await.unwrap().topics, [topic]);
        assert_eq!([unreported(&cluster, "b"), unreported(&cluster, "c")], [1, 2]);
        cluster.nodes["a"].to_nodes.set_cut(false);
        until("all is reported", async || unreported(&cluster, "b") + unreported(&cluster, "c") == 0).await;
        for partition in partitions {
            until("the leader knows the partition", async || is_known(&leader, partition).await).await;
        }
        until("it knows of the header", async || leader.topic("t").await.unwrap().record_version > 0).await;
        until("the default group is noted", async || leader.topic("t").await.unwrap().has_default_group)
            .await;
    });
}

#[test]
fn cl_20_the_next_owner_reports_what_a_dead_node_could_not() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let (leader, owner) = (cluster.session("a"), cluster.session("b"));
        let partition = partition_at(&cluster, &create(&leader, "t", json!({})).await, "b");
        cluster.nodes["b"].to_nodes.set_cut(true);
        produce_delayed(&owner, "first", partition, Duration::from_millis(1)).await;

        kill(&mut cluster, "b").await;

        until("the leader hears of the header", async || leader.topic("t").await.unwrap().record_version > 0)
            .await;
        until("the leader hears of the message", async || is_known(&leader, partition).await).await;
    });
}

#[test]
fn sh_03_a_partition_is_missing_though_the_leader_never_heard_of_its_messages() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let (leader, owner) = (cluster.session("a"), cluster.session("c"));
        let topic = create(&leader, "t", json!({"durability": "local"})).await;
        let partition = local_at(&leader, "c").await[0];
        cluster.nodes["c"].to_nodes.set_cut(true);
        // The journal has no copy of a large message.
        let lost = message("lost".repeat(20_000), None);
        owner.producer("t").unwrap().append(partition, vec![lost]).await.unwrap();
        kill(&mut cluster, "c").await;
        assert!(!is_known(&leader, partition).await);
        let disk = cluster.disks["c"].clone();
        disk.power_loss_keeping(Survival::Nothing);
        let dir = format!("/data/shards/local-{}/topics/t/p{:05}", topic.shard_of(partition), partition.0);
        disk.rename(dir.as_ref(), "/elsewhere".as_ref()).unwrap();

        cluster.start(&["c"]).await;

        let is_missing = async || {
            let consumer = leader.consumer("t").unwrap();
            let consumed =
                consumer.consume(Consume { partition: Some(partition), ..request(Duration::ZERO) }).await;
            let refusal = consumed.unwrap_err();
            assert_eq!(refusal.kind(), ErrorKind::Unavailable);
            refusal.to_string().contains("missing")
        };
        until("the partition counts as missing", is_missing).await;
        leader.accept_loss(&topic).await.unwrap();
        let offsets = leader.producer("t").unwrap().append(partition, vec![message("new", None)]).await;
        assert_eq!(offsets.unwrap().start.get(), 1 << 32);
    });
}

#[test]
fn sh_03_the_leader_hears_of_a_first_message_only_when_the_bucket_has_its_partition() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let session = cluster.session("a");
        cluster.stop("c").await;
        cluster.options.bucket.write_interval = Duration::from_secs(3);
        cluster.options.bucket.delays_only_commits = true;
        cluster.start(&["c"]).await;
        cluster.settle().await;
        let partition = partition_at(&cluster, &create(&session, "t", json!({})).await, "c");
        // Opens the partition. The next write then has to wait for the interval.
        contents(&session, "t", partition).await;
        create(&session, "other", json!({})).await;
        session
            .producer("other")
            .unwrap()
            .produce_batch((0..3).map(|one| message(one, Some(PartitionId(one)))).collect())
            .await
            .unwrap();

        let known = until("the leader hears of it", async || is_known(&session, partition).await);
        let sent =
            async { (produce(&session, "first", Some(partition)).await, std::future::pending::<()>().await) };
        tokio::select! { () = known => {}, _ = sent => {} }
        kill(&mut cluster, "c").await;

        produce(&session, "second", Some(partition)).await.unwrap();
        receive(&session, ["second"]).await;
    });
}

#[test]
fn cl_19_the_leader_hears_of_a_first_message_before_its_partition_moves() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("a");
        let partition = partition_at(&cluster, &create(&session, "t", json!({})).await, "b");
        let to = shard_at(&cluster, "c");
        let freeze = cluster.snares.set(Point::Before("move_freeze"));
        let finish = cluster.snares.set(Point::Before("Finish"));
        session.move_partition("t", partition, to).await.unwrap();
        let freeze = freeze.await;

        produce(&session, "first", Some(partition)).await.unwrap();
        drop(freeze);

        let finish = finish.await;
        until("the leader has heard of it", async || is_known(&session, partition).await).await;
        drop(finish);
        until_moved(&cluster, "t", partition, to).await;
        receive(&session, ["first"]).await;
    });
}

#[test]
fn cl_19_the_pause_of_a_move_does_not_wait_for_the_facts_of_other_topics() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("a");
        let other = partition_at(&cluster, &create(&session, "t", json!({})).await, "b");
        let moved = partition_at(&cluster, &create(&session, "moved", json!({})).await, "b");
        let _reports = Vec::from_iter((0..100).map(|_| cluster.snares.set(Point::Before("UpdateTopic"))));
        produce_delayed(&session, "with a header", other, Duration::from_millis(1)).await;

        move_to(&cluster, "moved", moved, "c").await;

        assert_eq!(unreported(&cluster, "b"), 2);
    });
}

#[test]
fn cl_27_a_backup_has_a_fact_that_is_reported_between_its_snapshots() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("a");
        let partition = partition_at(&cluster, &create(&session, "t", json!({})).await, "b");
        let after_shard_0 = [(); 2].map(|()| cluster.snares.set(Point::Before("begin_backup")));
        session.producer("t").unwrap().append(partition, vec![message("first", None)]).await.unwrap();

        session.begin_backup("sim://backup").await.unwrap();
        let held = join_all(after_shard_0).await;
        until("the shard has reported all", async || unreported(&cluster, "b") == 0).await;
        drop(held);

        let is_done = async || matches!(session.backups().unwrap()[0].state, BackupState::Done { .. });
        until("the backup is done", is_done).await;
        let meta = RedbMetaStore::open(Arc::new(cluster.backups.clone()), "/backup/data/meta".as_ref());
        let history = meta.unwrap().topic("t").await.unwrap().unwrap().history.unwrap();
        assert!(history.get(partition.0 as usize).is_some_and(|one| one.limit.is_some()), "{history:?}");
    });
}

#[test]
fn cl_21_the_facts_of_a_deleted_topic_do_not_reach_the_next_one_of_its_name() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("a");
        let topic = create(&session, "t", json!({})).await;
        let partition = partition_at(&cluster, &topic, "b");
        let report = cluster.snares.set(Point::Before("UpdateTopic"));
        produce_delayed(&session, "first", partition, Duration::from_millis(1)).await;
        let report = report.await;

        session.delete_topic(&topic).await.unwrap();
        let again = create(&session, "t", json!({})).await;
        drop(report);

        until("the facts are gone", async || unreported(&cluster, "b") == 0).await;
        assert_eq!(session.topics(None, 10).await.unwrap().topics, [again]);
    });
}

#[test]
fn cl_07_retention_knows_of_a_delayed_message_and_of_the_default_group_before_the_leader() {
    simulate(async {
        let mut cluster = calm();
        cluster.adjust = |store| store.sweep_interval = Duration::from_millis(50);
        let cluster = start(cluster).await;
        let session = cluster.session("b");
        let topic = create(&session, "t", json!({"retention": "consumed"})).await;
        let used = create(&session, "used", json!({"retention": "consumed"})).await;
        let (delayed, unread) = (partition_at(&cluster, &topic, "c"), partition_at(&cluster, &used, "c"));
        let reports = ["UpdateTopic", "NoteDefaultGroup"].map(|call| cluster.snares.set(Point::Before(call)));

        produce_delayed(&session, "not due", delayed, Duration::from_secs(3600)).await;
        let elsewhere = Some(partition_at(&cluster, &used, "b"));
        let default = session.consumer("used").unwrap();
        default.consume(Consume { partition: elsewhere, ..request(Duration::ZERO) }).await.unwrap();
        session.producer("used").unwrap().produce(message("unread", Some(unread))).await.unwrap();
        let early = session.consumer("used").unwrap().in_group("early", GroupStart::Earliest);
        early.settle(early.consume(request(PATIENCE)).await.unwrap()[0].receipt, Settle::Ack).await.unwrap();
        let _reports = join_all(reports).await;
        assert_eq!(stored(&cluster).await, 1);
        session.consumer("t").unwrap().create_group("behind", GroupStart::Latest).await.unwrap();
        sleep_really(Duration::from_secs(3)).await;

        assert_eq!(contents(&session, "t", delayed).await, ["not due"]);
        assert_eq!(payload(&default.consume(request(Duration::ZERO)).await.unwrap()[0]), "unread");
    });
}
