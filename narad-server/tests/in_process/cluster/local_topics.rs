//! Local topics: where their partitions lie, how they move, and what they do beside other features.

use std::{path::Path, sync::Arc, time::Duration};

use narad_core::{
    internal::{
        DiskExt,
        testkit::{CallKind, Failure, Fault, seed},
    },
    testkit::SimDisk,
};
use narad_server::{
    broker::{
        Broker, BrokerError, Consume, ErrorKind, IdempotencyKey, PartitionId, Session, Settle, Topic,
        TopicEdit, default_plugins,
        internal::{
            backup::{BackupState, Manifest, restore},
            cluster::Order,
        },
    },
    security::Caller,
};
use serde_json::{Value, from_value, json};

use crate::{
    cluster::{
        one_broker::{runtime_on, take_over},
        support::{
            NODES, calm, contents, create, kill, message, payload, produce, receive, request, start, stored,
            until,
        },
    },
    sim_cluster::{PATIENCE, SimCluster, backup_dir, simulate},
};

/// Starts three nodes, and creates the local topic `t`. Each partition has its own number as a message.
pub(crate) async fn with_local_topic() -> (SimCluster, Topic) {
    let cluster = start(calm()).await;
    let session = cluster.session("a");
    let topic = create(&session, "t", json!({"durability": "local", "visibility_timeout_ms": 600_000})).await;
    for number in 0..3 {
        produce(&session, number, Some(PartitionId(number))).await.unwrap();
    }
    stored(&cluster).await;
    (cluster, topic)
}

/// Returns the partitions of `t` that a node serves from its disk.
pub(crate) async fn local_at(session: &Session, node: &str) -> Vec<PartitionId> {
    let all = session.cluster().await.unwrap().local.into_iter();
    all.filter(|one| *one.topic == *"t" && *one.node == *node && !one.is_away)
        .map(|one| one.partition)
        .collect()
}

/// Waits until no node knows of a move, and all serve their shards.
pub(crate) async fn until_no_moves(cluster: &SimCluster) {
    for node in cluster.nodes.keys() {
        until("all moves are finished", async || cluster.session(node).moves().await.unwrap().is_empty())
            .await;
    }
    cluster.settle().await;
}

/// Returns true if the disk of `node` has a segment of a local partition of `t`.
pub(crate) fn has_files(cluster: &SimCluster, node: &str, partition: PartitionId) -> bool {
    let parts = ["shards/local-", &format!("/topics/t/p{:05}/", partition.0), ".log"];
    cluster.disks[node]
        .paths()
        .iter()
        .any(|path| parts.iter().all(|part| path.to_string_lossy().contains(part)))
}

pub(crate) async fn edit(session: &Session, settings: Value) -> Result<Topic, BrokerError> {
    let edit = TopicEdit { settings: from_value(settings).unwrap(), ..TopicEdit::default() };
    session.update_topic(&session.topic("t").await?, edit).await
}

async fn back_up(session: &Session, to: &str) -> BackupState {
    session.begin_backup(to).await.unwrap();
    let state = || session.backups().unwrap().remove(0).state;
    until("the backup ends", async || !matches!(state(), BackupState::Running)).await;
    state()
}

#[test]
fn cl_14_cl_03_a_local_partition_stays_on_its_node_and_names_it_while_that_is_away() {
    simulate(async {
        let (mut cluster, _) = with_local_topic().await;
        let session = cluster.session("b");
        let reports = session.describe("t", None, None).await.unwrap().partitions;
        let mut owners = Vec::from_iter(reports.iter().map(|report| &*report.owner.as_ref().unwrap().id));
        owners.sort_unstable();
        assert_eq!(owners, NODES);
        assert!(reports.iter().all(|report| report.shard.is_none()));
        let partition = local_at(&session, "a").await[0];

        cluster.stop("a").await;
        cluster.settle().await;

        let consumer = session.consumer("t").unwrap();
        let (produced, consumed) = tokio::join!(
            produce(&session, "refused", Some(partition)),
            consumer.consume(Consume { partition: Some(partition), ..request(Duration::ZERO) })
        );
        for refusal in [produced.unwrap_err(), consumed.unwrap_err()] {
            assert_eq!(refusal.kind(), ErrorKind::Unavailable);
            assert_eq!(refusal.to_string(), "a local partition lies on node a, which is away");
        }
        let report = session.describe("t", Some(partition), None).await.unwrap().partitions.remove(0);
        assert_eq!(&*report.owner.unwrap().id, "a");
        for number in 3..9 {
            produce(&session, number, None).await.unwrap();
        }
        assert_eq!(session.moves().await.unwrap(), []);
        cluster.start(&["a"]).await;
        assert_eq!(receive(&session, 0..9).await.len(), 9);
        assert_eq!(local_at(&session, "a").await, [partition]);
    });
}

#[test]
fn cl_14_a_move_takes_a_local_partition_to_another_node_with_its_leases() {
    simulate(async {
        let (cluster, _) = with_local_topic().await;
        let session = cluster.session("a");
        let (partition, consumer) = (local_at(&session, "b").await[0], session.consumer("t").unwrap());
        let held =
            consumer.consume(Consume { partition: Some(partition), ..request(PATIENCE) }).await.unwrap();
        let refusal = session.move_partition("t", partition, 0).await.unwrap_err();
        assert!(refusal.to_string().contains("topic t is local"), "{refusal}");
        assert_eq!(session.spread(Some("t")).await.unwrap_err().kind(), ErrorKind::Conflict);
        assert_eq!(
            session.move_local_partition("t", partition, "x").await.unwrap_err().kind(),
            ErrorKind::NotFound
        );
        session.spread(None).await.unwrap();
        session.move_local_partition("t", partition, "b").await.unwrap();
        assert_eq!(session.moves().await.unwrap(), []);

        session.move_local_partition("t", partition, "c").await.unwrap();

        let mut all = vec![payload(&held[0])];
        while !session.moves().await.unwrap().is_empty() {
            all.push(format!("more {}", all.len()));
            produce(&session, all.last().unwrap(), Some(partition)).await.unwrap();
        }
        until_no_moves(&cluster).await;
        stored(&cluster).await;
        assert!(local_at(&session, "c").await.contains(&partition));
        assert_eq!(contents(&session, "t", partition).await, all);
        consumer.settle(held[0].receipt, Settle::Ack).await.unwrap();
        until("the old copy is gone", async || !has_files(&cluster, "b", partition)).await;
    });
}

#[test]
fn cl_14_a_change_to_shared_moves_all_partitions_to_shards_that_survive_every_disk() {
    simulate(async {
        let (mut cluster, _) = with_local_topic().await;
        let session = cluster.session("b");

        let is_shared = async || match edit(&session, json!({"durability": "shared"})).await {
            Ok(topic) => !topic.settings.is_local(),
            Err(BrokerError::Waiting(_)) => false,
            Err(error) => panic!("{error}"),
        };
        until("the topic is shared", is_shared).await;

        assert_eq!(edit(&session, json!({"partitions": 6})).await.unwrap().shards(), [0, 1, 2]);
        let back = edit(&session, json!({"durability": "local"})).await;
        assert_eq!(back.unwrap_err().kind(), ErrorKind::Conflict);
        for number in 3..9 {
            produce(&session, number, Some(PartitionId(number - 3))).await.unwrap();
        }
        NODES.into_iter().for_each(|node| cluster.kill(node));
        let (single, _disk) = take_over(&cluster).await;
        assert_eq!(receive(&single.session(Caller::anybody()), 0..9).await.len(), 9);
        single.close(Duration::ZERO).await.unwrap();
    });
}

#[test]
fn cl_14_a_drain_moves_local_partitions_and_no_later_one_lands_on_the_node() {
    simulate(async {
        let (mut cluster, _) = with_local_topic().await;
        let session = cluster.session("b");
        edit(&session, json!({"partitions": 6})).await.unwrap();
        let partition = local_at(&session, "b").await[0];

        session.order(Order::Drain("a".to_owned())).await.unwrap();

        let refusal = session.move_local_partition("t", partition, "a").await.unwrap_err();
        assert_eq!(refusal.to_string(), "node a takes no partitions now");
        until("the node has no partitions", async || local_at(&session, "a").await.is_empty()).await;
        until_no_moves(&cluster).await;
        assert_eq!(local_at(&session, "b").await.len(), 3);
        cluster.stop("a").await;
        cluster.settle().await;
        edit(&session, json!({"partitions": 9})).await.unwrap();
        for number in 3..9 {
            produce(&session, number, Some(PartitionId(number))).await.unwrap();
        }
        assert_eq!(receive(&session, 0..9).await.len(), 9);
        assert_eq!(session.forget_node("a", false).await.unwrap(), []);
        cluster.start(&["a"]).await;
        assert!(!cluster.nodes["a"].broker.cluster().unwrap().member("a").unwrap().is_draining);
    });
}

#[test]
fn cl_14_cl_06_cl_07_keys_children_and_dead_letters_work_between_local_and_shared_topics() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let session = cluster.session("a");
        create(&session, "dead", json!({"durability": "local"})).await;
        let topic = create(&session, "t", json!({"durability": "local", "dead_letter": "dead"})).await;
        session.attach(&topic, &create(&session, "child", json!({})).await, 0).await.unwrap();
        let partition = local_at(&session, "c").await[0];
        let send = async |text| {
            let producer = session.producer("t").unwrap().idempotent(IdempotencyKey::new("key", []).unwrap());
            producer.produce(message(text, Some(partition))).await.is_ok()
        };
        assert!(send("once").await);

        kill(&mut cluster, "c").await;
        cluster.disks["c"].power_loss();
        cluster.start(&["c"]).await;

        until("the repeat is answered", async || send("repeat").await).await;
        stored(&cluster).await;
        assert_eq!(contents(&session, "t", partition).await, ["once"]);
        let consumer = session.consumer("t").unwrap();
        consumer.reject(consumer.consume(request(PATIENCE)).await.unwrap()[0].receipt, None).await.unwrap();
        for other in ["dead", "child"] {
            let copies = session.consumer(other).unwrap().consume(request(PATIENCE)).await.unwrap();
            assert_eq!(payload(&copies[0]), "once");
        }
    });
}

#[test]
fn cl_14_cl_27_a_backup_has_the_local_partitions_and_fails_while_one_is_away() {
    simulate(async {
        let (mut cluster, _) = with_local_topic().await;
        let session = cluster.session("a");

        let whole = back_up(&session, "sim://whole").await;
        kill(&mut cluster, "c").await;
        let partial = back_up(&session, "sim://partial").await;

        assert!(matches!(whole, BackupState::Done { .. }), "{whole:?}");
        assert!(matches!(&partial, BackupState::Failed { error } if error.contains("node c")), "{partial:?}");
        let (backup, disk) = (backup_dir(&cluster.backups, "sim://whole"), SimDisk::new(seed()));
        let manifest = Manifest::read(&*backup.disk, &backup.dir).unwrap();
        disk.create_dir_all_durable(Path::new("/data")).unwrap();
        restore(&backup, &manifest, |_| true, &disk, Path::new("/data")).unwrap();
        let open = || {
            Broker::open(runtime_on(Arc::new(disk.process())), default_plugins().unwrap(), &cluster.config)
        };
        // A failed look does not mean that the directory is missing.
        disk.inject(Fault::fail(CallKind::Metadata, Failure::Io).named("shards/local-*"));
        let refusal = open().await.unwrap_err().to_string();
        assert!(refusal.contains("shards/local-"), "{refusal}");
        disk.crash_process();
        let single = open().await.unwrap();
        let restored = single.session(Caller::anybody());
        produce(&restored, 3, None).await.unwrap();
        assert_eq!(receive(&restored, 0..4).await.len(), 4);
        single.close(Duration::ZERO).await.unwrap();
    });
}

#[test]
fn cl_14_cl_26_one_broker_without_the_files_names_the_node_and_changes_nothing() {
    simulate(async {
        let (mut cluster, _) = with_local_topic().await;
        let partition = local_at(&cluster.session("a"), "c").await[0];
        for node in NODES {
            cluster.stop(node).await;
        }

        let (single, disk) = take_over(&cluster).await;

        let session = single.session(Caller::anybody());
        let refusal = produce(&session, "refused", Some(partition)).await.unwrap_err().to_string();
        assert!(refusal.contains("on node c, and this broker lacks its directory"), "{refusal}");
        let refusal = edit(&session, json!({"durability": "shared"})).await.unwrap_err().to_string();
        assert_eq!(refusal, "only a cluster can move the local partitions of topic t");
        single.close(PATIENCE).await.unwrap();
        disk.close().await.unwrap();
        cluster.start(&NODES).await;
        assert_eq!(receive(&cluster.session("b"), 0..3).await.len(), 3);
    });
}
