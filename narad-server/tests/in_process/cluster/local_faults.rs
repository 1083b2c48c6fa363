//! Local partitions whose node dies, loses its disk, changes its name, or is forgotten.

use futures_util::future::join_all;
use narad_core::{
    internal::testkit::{CallKind, Failure, Fault},
    testkit::Survival,
};
use narad_server::broker::{
    ErrorKind, GroupStart, NewTopic, Offset, PartitionId, internal::cluster::MoveState,
};
use serde_json::json;

use crate::{
    cluster::{
        local_topics::{edit, has_files, local_at, until_no_moves, with_local_topic},
        support::{
            calm, contents, create, is_degraded, kill, message, payload, produce, receive, request, start,
            until,
        },
    },
    sim_cluster::{
        PATIENCE,
        Point::{After, Before, Deleting},
        simulate,
    },
};

#[test]
fn cl_14_cl_19_a_move_between_nodes_loses_nothing_when_one_of_them_loses_power() {
    simulate(async {
        let cases = [After("move_read"), After("move_freeze"), Before("Finish"), After("Finish")];
        let case = async |(point, victim)| {
            let (mut cluster, _) = with_local_topic().await;
            let session = cluster.session("a");
            let partition = local_at(&session, "b").await[0];
            let caught = cluster.snares.set(point);
            session.move_local_partition("t", partition, "c").await.unwrap();
            let caught = caught.await;

            cluster.kill(victim);
            cluster.etcd.expire(victim);
            cluster.disks[victim].power_loss();
            drop(caught);
            let rests = async || session.moves().await.unwrap().iter().all(|one| !one.state.is_running());
            until("the attempt has ended", rests).await;
            cluster.start(&[victim]).await;

            until_no_moves(&cluster).await;
            assert!(local_at(&session, "c").await.contains(&partition), "{point:?} {victim}");
            produce(&session, 3, Some(partition)).await.unwrap();
            receive(&session, 0..4).await;
            let all = contents(&session, "t", partition).await;
            assert_eq!(all, [partition.to_string(), "3".to_owned()], "{point:?} {victim}");
        };
        for victim in ["b", "c"] {
            join_all(cases.map(|point| Box::pin(case((point, victim))))).await;
        }
    });
}

#[test]
fn cl_19_a_move_that_is_repeated_after_a_failed_fsync_makes_the_files_of_plugins_durable() {
    simulate(async {
        let case = async |failing| {
            let (mut cluster, _) = with_local_topic().await;
            let (session, target) = (cluster.session("a"), cluster.disks["c"].clone());
            let [sent, received] = ["b", "c"].map(|node| {
                let mut markers =
                    cluster.disks[node].paths().into_iter().filter(|path| path.ends_with("t/incarnation"));
                markers
                    .find(|path| path.to_string_lossy().contains("local-"))
                    .unwrap()
                    .with_file_name("plugins/codec/words")
            });
            cluster.disks["b"].plant(sent, "needed");
            let fault = target.inject(Fault::fail(CallKind::SyncDir, Failure::Io).named(failing));

            session.move_local_partition("t", local_at(&session, "b").await[0], "c").await.unwrap();
            until_no_moves(&cluster).await;
            cluster.kill("c");
            target.power_loss_keeping(Survival::Nothing);

            assert_eq!(
                (target.fired(fault), target.contents(received)),
                (1, Some("needed".into())),
                "{failing}"
            );
        };
        join_all(["t/plugins", "t/plugins/codec"].map(|failing| Box::pin(case(failing)))).await;
    });
}

#[test]
fn cl_14_local_partitions_follow_their_disk_to_another_name_and_a_copy_of_it_cannot_join() {
    simulate(async {
        let (mut cluster, _) = with_local_topic().await;
        let session = cluster.session("a");
        let partition = local_at(&session, "c").await[0];
        cluster.stop("c").await;
        cluster.disks.insert("copy", cluster.disks["c"].fork());
        cluster.disks.insert("d", cluster.disks["c"].clone());

        cluster.start(&["d"]).await;
        cluster.settle().await;
        let refusal = cluster.join("copy", "copy").await.err().unwrap().to_string();

        assert!(refusal.contains("node d has shards/local-"), "{refusal}");
        assert_eq!(local_at(&session, "d").await, [partition]);
        assert_eq!(receive(&session, 0..3).await.len(), 3);
        cluster.stop("d").await;
        assert_eq!(session.forget_node("c", true).await.unwrap(), []);
        let refusal = produce(&session, "refused", Some(partition)).await.unwrap_err().to_string();
        assert!(refusal.contains("node d"), "{refusal}");
    });
}

#[test]
fn cl_14_a_node_without_etcd_stops_serving_a_directory_whose_copy_has_joined() {
    simulate(async {
        let (mut cluster, _) = with_local_topic().await;
        let session = cluster.session("c");
        let partition = Some(local_at(&session, "c").await[0]);
        cluster.nodes["c"].to_etcd.set_cut(true);
        cluster.etcd.expire("c");
        cluster.disks.insert("copy", cluster.disks["c"].fork());

        let _copy = cluster.join("copy", "copy").await.unwrap();

        let is_taken = async || produce(&cluster.session("a"), "at the copy", partition).await.is_ok();
        until("the copy serves", is_taken).await;
        until("the original refuses", async || produce(&session, "twin", partition).await.is_err()).await;
    });
}

#[test]
fn cl_14_a_node_with_an_empty_disk_serves_no_old_partition_until_its_loss_is_accepted() {
    simulate(async {
        let (mut cluster, topic) = with_local_topic().await;
        let session = cluster.session("a");
        session.attach(&topic, &create(&session, "child", json!({})).await, 0).await.unwrap();
        session.consumer("t").unwrap().create_group("g", GroupStart::Earliest).await.unwrap();
        let partition = local_at(&session, "c").await[0];
        kill(&mut cluster, "c").await;
        cluster.disks.remove("c");
        cluster.start(&["c"]).await;
        cluster.settle().await;
        let refusal = produce(&session, "refused", Some(partition)).await.unwrap_err().to_string();
        assert!(refusal.contains("node c, which runs without its directory"), "{refusal}");
        let sharing = edit(&session, json!({"durability": "shared"})).await;
        assert_eq!(sharing.unwrap_err().kind(), ErrorKind::Unavailable);
        let refusal = session.forget_node("c", false).await.unwrap_err().to_string();
        assert!(refusal.contains(&format!("1 local partition (t/{partition})")), "{refusal}");
        assert_eq!(session.forget_node("b", true).await.unwrap_err().kind(), ErrorKind::Conflict);
        assert_eq!(session.moves().await.unwrap(), []);

        let lost = session.forget_node("c", true).await.unwrap();

        assert_eq!(Vec::from_iter(lost.iter().map(|one| one.partition)), [partition]);
        until_no_moves(&cluster).await;
        let offsets =
            session.producer("t").unwrap().append(partition, vec![message("new", None)]).await.unwrap();
        assert!(offsets.start > Offset::ZERO, "no offset has two contents");
        let others =
            (0..3).filter(|&number| PartitionId(number) != partition).map(|number| number.to_string());
        assert_eq!(receive(&session, others.chain(["new".to_owned()])).await.len(), 3);
        let consumers = [
            session.consumer("child").unwrap(),
            session.consumer("t").unwrap().in_group("g", GroupStart::Earliest),
        ];
        for consumer in consumers {
            let has_new = async || {
                consumer.consume(request(PATIENCE)).await.unwrap().iter().any(|one| payload(one) == "new")
            };
            until("the new message comes", has_new).await;
        }
    });
}

#[test]
fn cl_14_a_node_that_was_forgotten_while_cut_off_accepts_nothing_and_keeps_its_files() {
    simulate(async {
        let (mut cluster, _) = with_local_topic().await;
        let (session, old) = (cluster.session("a"), cluster.session("c"));
        let partition = local_at(&session, "c").await[0];
        cluster.nodes["c"].to_etcd.set_cut(true);
        cluster.nodes["c"].to_nodes.set_cut(true);
        // etcd ends no lease while its node counts on it.
        let is_refused = async || produce(&old, "before", Some(partition)).await.is_err();
        until("the node doubts", is_refused).await;
        cluster.etcd.expire("c");

        until("the node is forgotten", async || session.forget_node("c", true).await.is_ok()).await;

        cluster.nodes["c"].to_etcd.set_cut(false);
        until("it is a member again", async || {
            cluster.nodes["a"].broker.cluster().unwrap().member("c").is_some()
        })
        .await;
        assert_eq!(produce(&old, "stale", Some(partition)).await.unwrap_err().kind(), ErrorKind::Unavailable);
        cluster.nodes["c"].to_nodes.set_cut(false);
        until("it says so", async || is_degraded(&cluster, "c", "local partitions: the messages in").await)
            .await;
        cluster.stop("c").await;
        cluster.start(&["c"]).await;
        until_no_moves(&cluster).await;
        let moves_back = async || session.move_local_partition("t", partition, "c").await.is_ok();
        assert!(has_files(&cluster, "c", partition));
        until("it takes partitions again", moves_back).await;
        until_no_moves(&cluster).await;
        produce(&cluster.session("c"), "after", Some(partition)).await.unwrap();
        let all = receive(&session, ["after"]).await;
        assert!(!all.iter().any(|one| one == "before" || one == "stale"), "{all:?}");
    });
}

#[test]
fn cl_14_a_node_that_returns_while_it_is_being_forgotten_accepts_nothing() {
    simulate(async {
        let (mut cluster, _) = with_local_topic().await;
        let session = cluster.session("b");
        let partition = local_at(&session, "c").await[0];
        kill(&mut cluster, "c").await;
        // The leader ends the drain after its checks, and before it gives the partitions up.
        let caught = cluster.snares.set(Deleting("drain/c"));
        let forgetting = tokio::spawn(async move { session.forget_node("c", true).await });
        let caught = caught.await;

        cluster.start(&["c"]).await;
        let refusal = produce(&cluster.session("c"), "doomed", Some(partition)).await.unwrap_err();
        drop(caught);

        assert_eq!(refusal.kind(), ErrorKind::Unavailable);
        assert_eq!(forgetting.await.unwrap().unwrap()[0].partition, partition);
    });
}

#[test]
fn cl_14_cl_04_a_produce_that_waits_for_a_dead_node_finds_the_partition_that_begins_anew() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let session = cluster.session("a");
        let settings = serde_json::from_value(json!({"durability": "local", "partitions": 1})).unwrap();
        session
            .create_topic(NewTopic { name: "t".to_owned(), settings, ..NewTopic::default() })
            .await
            .unwrap();
        session.move_local_partition("t", PartitionId(0), "c").await.unwrap();
        until_no_moves(&cluster).await;
        kill(&mut cluster, "c").await;

        let (produced, lost) = tokio::join!(produce(&session, "waits", None), session.forget_node("c", true));

        assert_eq!(lost.unwrap().len(), 1);
        produced.unwrap();
        assert_eq!(receive(&session, ["waits"]).await, ["waits"]);
    });
}

#[test]
fn cl_14_cl_22_local_partitions_need_either_etcd_or_the_leader() {
    simulate(async {
        let (cluster, _) = with_local_topic().await;
        let session = cluster.session("c");
        let partition = Some(local_at(&session, "c").await[0]);

        cluster.nodes["c"].to_nodes.set_cut(true);
        produce(&session, "without the leader", partition).await.unwrap();
        cluster.nodes["c"].to_nodes.set_cut(false);
        cluster.etcd.set_frozen(true);
        let forgets = async || session.forget_node("x", false).await.is_ok();
        until("nothing is forgotten without etcd", async || !forgets().await).await;

        until("a message is accepted", async || produce(&session, "without etcd", partition).await.is_ok())
            .await;
        receive(&session, ["without the leader", "without etcd"]).await;
    });
}

#[test]
fn cl_14_cl_21_a_node_that_missed_a_delete_removes_the_files_and_finishes_its_move() {
    simulate(async {
        let (mut cluster, topic) = with_local_topic().await;
        let session = cluster.session("a");
        create(&session, "other", json!({"durability": "local"})).await;
        let all = session.cluster().await.unwrap().local;
        let moving = all.iter().find(|one| *one.topic == *"other" && *one.node == *"c").unwrap().partition;
        session.producer("other").unwrap().produce(message("kept", Some(moving))).await.unwrap();
        let deleted = local_at(&session, "c").await[0];
        kill(&mut cluster, "c").await;
        session.delete_topic(&topic).await.unwrap();
        session.move_local_partition("other", moving, "b").await.unwrap();
        until("the move is blocked", async || session.moves().await.unwrap()[0].state == MoveState::Blocked)
            .await;

        cluster.start(&["c"]).await;

        until_no_moves(&cluster).await;
        assert_eq!(contents(&session, "other", moving).await, ["kept"]);
        until("the files are gone", async || !has_files(&cluster, "c", deleted)).await;
    });
}
