//! A cluster and a single broker: they answer alike, and each can go on with the data of the other.

use std::{path::Path, pin::Pin, sync::Arc, time::Duration};

use narad_broker::internal::Opening;
use narad_bucket::{BucketDisk, Local, last_owner, shards};
use narad_core::{
    disk::Disk,
    internal::{
        DiskExt,
        testkit::{CallKind, Fault, Gate, seed},
    },
    runtime::{Runtime, RuntimeOptions},
    testkit::SimDisk,
};
use narad_server::{
    broker::{
        Broker, BrokerError, Consume, GroupStart, NewTopic, PartitionId, Session, Settle, default_plugins,
        internal::{
            backup::{BackupState, Manifest, restore},
            cluster::is_local_shard,
        },
    },
    security::Caller,
};
use serde_json::{from_value, json};
use tokio::time::timeout;

use crate::{
    cluster::support::{
        NODES, calm, contents, create, message, move_to, partition_at, payload, produce, receive, request,
        shard_at, start, stored, until, until_moved,
    },
    sim_cluster::{PATIENCE, PREFIX, Point, SimCluster, backup_dir, simulate},
};

pub(crate) fn runtime_on(disk: Arc<dyn Disk>) -> Runtime {
    let mut options = RuntimeOptions::default();
    options.disk = disk;
    Runtime::new(options)
}

/// Starts a single broker on the cluster's bucket, as with `--take-over`. Also returns the disk of shard 0.
pub(crate) async fn take_over(cluster: &SimCluster) -> (Broker, Arc<BucketDisk>) {
    let (disk, store) = (Arc::new(SimDisk::new(seed())), Arc::new(cluster.bucket.clone()));
    let open = |shard, dir| {
        let (local, store) = (Local { disk: disk.clone(), dir }, store.clone());
        let (prefix, options) = (shards::prefix_of(&PREFIX.into(), shard), cluster.options.bucket.clone());
        async move { Arc::new(BucketDisk::open(local, store, &prefix, options).await.unwrap()) }
    };
    let first = open(0, "/data".into()).await;
    let others = |shard, dir| -> Pin<Box<dyn Future<Output = _> + Send>> {
        if is_local_shard(shard) {
            return Box::pin(std::future::ready(Ok(disk.clone() as Arc<dyn Disk>)));
        }
        let opened = open(shard, dir);
        Box::pin(async move { Ok(opened.await as Arc<dyn Disk>) })
    };
    let (runtime, plugins) = (runtime_on(first.clone()), default_plugins().unwrap());
    (Opening::default().with_shards(&others).open(runtime, plugins, &cluster.config).await.unwrap(), first)
}

async fn all_contents(session: &Session, topic: &str) -> Vec<String> {
    let mut all = Vec::new();
    for partition in 0..session.topic(topic).await.unwrap().settings.partitions {
        all.extend(contents(session, topic, PartitionId(partition)).await);
    }
    all.sort();
    all
}

#[test]
fn cl_25_a_single_broker_becomes_shard_0_and_spread_moves_its_partitions_two_at_a_time() {
    simulate(async {
        let mut cluster = calm();
        cluster.options.shards = 4;
        let (single, disk) = take_over(&cluster).await;
        let session = single.session(Caller::anybody());
        let new = |name: &str| {
            let settings = from_value(json!({"partitions": 8})).unwrap();
            NewTopic { name: name.to_owned(), settings, ..NewTopic::default() }
        };
        session.create_topic(new("t")).await.unwrap();
        for number in 0..16 {
            produce(&session, number, Some(PartitionId(number % 8))).await.unwrap();
            if number == 7 {
                receive(&session, 0..8).await;
            }
        }
        single.close(PATIENCE).await.unwrap();
        disk.close().await.unwrap();
        let cluster = start(cluster).await;
        let session = cluster.session("b");
        assert_eq!(session.topic("t").await.unwrap().shards(), [0]);
        let whole = session.create_topic(NewTopic { spread: Some(false), ..new("whole") }).await.unwrap();

        session.spread(None).await.unwrap();

        until("all moves are finished", async || {
            let moves = session.moves().await.unwrap();
            assert!(moves.iter().filter(|one| one.state.is_running()).count() <= 2, "{moves:?}");
            moves.is_empty()
        })
        .await;
        cluster.settle().await;
        let topic = session.topic("t").await.unwrap();
        assert_eq!([0, 1, 2, 3].map(|shard| topic.partitions_in(shard).count()), [2; 4]);
        assert_eq!(session.topic("whole").await.unwrap().shards(), whole.shards());
        assert_eq!(receive(&session, 8..16).await.len(), 8, "no acked message comes again");
        session.spread(None).await.unwrap();
        assert_eq!(session.moves().await.unwrap(), []);
    });
}

#[test]
fn cl_25_a_node_names_the_local_topics_of_a_single_broker_that_goes_on() {
    simulate(async {
        let cluster = calm();
        let (single, _disk) = take_over(&cluster).await;
        let session = single.session(Caller::anybody());
        for name in ["deleted", "unused", "t"] {
            let settings = from_value(json!({"durability": "local"})).unwrap();
            session
                .create_topic(NewTopic { name: name.to_owned(), settings, ..NewTopic::default() })
                .await
                .unwrap();
        }
        for name in ["deleted", "t"] {
            session.producer(name).unwrap().append(PartitionId(0), vec![message("old", None)]).await.unwrap();
        }
        for name in ["deleted", "unused"] {
            session.delete_topic(&session.topic(name).await.unwrap()).await.unwrap();
        }
        // The bucket gets the removal of the files with the next change.
        create(&session, "shared", json!({})).await;

        let refusal = timeout(PATIENCE, cluster.join("a", "a")).await.unwrap().err().unwrap().to_string();

        assert!(refusal.ends_with("make them shared first: t"), "{refusal}");
        session.producer("shared").unwrap().produce(message("not fenced", None)).await.unwrap();
    });
}

#[test]
fn cl_26_one_broker_serves_all_shards_of_a_cluster_that_ended_in_a_move() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let session = cluster.session("a");
        let topic = create(&session, "t", json!({})).await;
        for number in 0..6 {
            produce(&session, number, Some(PartitionId(number % 3))).await.unwrap();
        }
        let (moved, moving) = (partition_at(&cluster, &topic, "a"), partition_at(&cluster, &topic, "b"));
        move_to(&cluster, "t", moved, "b").await;
        let installed = cluster.snares.set(Point::Before("Finish"));
        session.move_partition("t", moving, shard_at(&cluster, "c")).await.unwrap();
        let _installed = installed.await;
        NODES.into_iter().for_each(|node| cluster.kill(node));
        // A broker without `--take-over` refuses the bucket because of this name.
        let owner = last_owner(&cluster.bucket, &PREFIX.into()).await.unwrap().unwrap();
        assert!(owner.starts_with(shards::NODE), "{owner}");

        let (single, _disk) = take_over(&cluster).await;

        let session = single.session(Caller::anybody());
        for number in 6..9 {
            produce(&session, number, Some(PartitionId(number % 3))).await.unwrap();
        }
        assert_eq!(receive(&session, 0..9).await.len(), 9);
        assert_eq!(contents(&session, "t", moving).await.len(), 3);
        single.close(Duration::ZERO).await.unwrap();
    });
}

#[test]
fn cl_27_cl_19_a_backup_waits_for_a_switch_and_gives_one_broker_all_shards() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("b");
        let (topic, child) =
            (create(&session, "t", json!({})).await, create(&session, "child", json!({})).await);
        session.attach(&topic, &child, 0).await.unwrap();
        session.consumer("t").unwrap().create_group("g", GroupStart::Earliest).await.unwrap();
        for number in 0..9 {
            produce(&session, number, Some(PartitionId(number % 3))).await.unwrap();
        }
        stored(&cluster).await;
        let (partition, to) = (partition_at(&cluster, &topic, "b"), shard_at(&cluster, "c"));
        let switching = cluster.snares.set(Point::Before("move_freeze"));
        session.move_partition("t", partition, to).await.unwrap();
        let switching = switching.await;

        let asks = cluster.snares.set(Point::Before("NoChanges"));
        session.begin_backup("sim://backup").await.unwrap();
        drop((asks.await, switching));
        let state = || session.backups().unwrap().remove(0).state;
        until("the backup ends", async || !matches!(state(), BackupState::Running)).await;

        assert!(matches!(state(), BackupState::Done { .. }), "{:?}", state());
        until_moved(&cluster, "t", partition, to).await;
        let (backup, disk) = (backup_dir(&cluster.backups, "sim://backup"), SimDisk::new(seed()));
        let manifest = Manifest::read(&*backup.disk, &backup.dir).unwrap();
        disk.create_dir_all_durable(Path::new("/data")).unwrap();
        restore(&backup, &manifest, |_| true, &disk, Path::new("/data")).unwrap();
        let single = Broker::open(runtime_on(Arc::new(disk)), default_plugins().unwrap(), &cluster.config);
        let single = single.await.unwrap();
        let restored = single.session(Caller::anybody());
        let all = Vec::from_iter((0..9).map(|number| number.to_string()));
        assert_eq!(restored.topic("t").await.unwrap().shard_of(partition), to);
        assert_eq!(all_contents(&restored, "t").await, all);
        let has_all = async || {
            let copies = all_contents(&restored, "child").await;
            all.iter().all(|one| copies.contains(one))
        };
        until("the child has all", has_all).await;
        single.close(Duration::ZERO).await.unwrap();
    });
}

#[test]
fn cl_27_cl_19_a_move_waits_until_a_backup_is_written() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("a");
        let partition = partition_at(&cluster, &create(&session, "t", json!({})).await, "b");
        // A large message is in its segment at once.
        produce(&session, "first".repeat(20_000), Some(partition)).await.unwrap();
        stored(&cluster).await;
        let (writing, segments) = (Gate::new(), format!("p{:05}/*.log", partition.0));
        cluster.backups.inject(Fault::hold(CallKind::Write, &writing).named(segments));
        session.begin_backup("sim://backup").await.unwrap();
        until("the backup writes the partition", async || writing.arrived() > 0).await;

        let to = shard_at(&cluster, "c");
        session.move_partition("t", partition, to).await.unwrap();

        let reason = async || session.moves().await.unwrap().remove(0).error;
        until("the move is blocked", async || reason().await.is_some_and(|why| why.contains("backup"))).await;
        writing.open();
        until_moved(&cluster, "t", partition, to).await;
        let state = || session.backups().unwrap().remove(0).state;
        until("the backup is done", async || matches!(state(), BackupState::Done { .. })).await;
    });
}

/// Makes the same requests each time, each one at the next of `sessions`. Returns the answers.
async fn answers(sessions: &[Session]) -> Vec<String> {
    let (mut turns, mut answers) = (sessions.iter().cycle(), Vec::new());
    let mut next = || turns.next().unwrap();
    let mut note = |answer: Result<String, BrokerError>| {
        answers.push(answer.unwrap_or_else(|error| format!("{:?}: {error}", error.kind())));
    };
    let done = |()| "done".to_owned();
    let topic = create(next(), "t", json!({})).await;
    let again = NewTopic { name: "T".to_owned(), ..NewTopic::default() };
    note(next().create_topic(again).await.map(|topic| topic.name.to_string()));
    for partition in (0..4).map(PartitionId) {
        let batch = vec![message("first", None), message("second", None)];
        let appended = next().producer("t").unwrap().append(partition, batch).await;
        note(appended.map(|offsets| format!("{offsets:?}")));
    }
    for partition in (0..3).map(PartitionId).map(Some) {
        let consumer = next().consumer("t").unwrap();
        let deliveries = consumer.consume(Consume { partition, ..request(PATIENCE) }).await.unwrap();
        note(Ok(deliveries.iter().map(payload).collect()));
        // The second ack finds no lease.
        for _ in 0..2 {
            note(next().consumer("t").unwrap().settle(deliveries[0].receipt, Settle::Ack).await.map(done));
        }
        note(Ok(contents(next(), "t", partition.unwrap()).await.concat()));
    }
    let reports = next().describe("t", None, None).await.unwrap().partitions;
    note(Ok(format!("{:?}", Vec::from_iter(reports.iter().map(|report| report.end())))));
    note(next().delete_topic(&topic).await.map(done));
    note(produce(next(), "late", None).await.map(done));
    answers
}

#[test]
fn cl_01_any_node_answers_as_a_single_broker_does() {
    simulate(async {
        let (single, _disk) = take_over(&calm()).await;
        let expected = answers(&[single.session(Caller::anybody())]).await;
        let cluster = start(calm()).await;

        let mut sessions = NODES.map(|node| cluster.session(node));
        for _ in NODES {
            assert_eq!(answers(&sessions).await, expected);
            sessions.rotate_left(1);
        }
    });
}
