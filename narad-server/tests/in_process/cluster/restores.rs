//! One topic of a backup comes back into a running cluster.

use std::{path::Path, pin::pin, sync::Arc, time::Duration};

use narad_broker::internal::NewRestore;
use narad_bucket::{BucketSnapshot, shards};
use narad_core::{
    disk::{Disk, OpenMode},
    internal::{
        FileExt,
        testkit::{CallKind, Fault, Gate},
    },
};
use narad_server::broker::{
    BrokerError, Consume, ErrorKind, GroupStart, NewTopic, PartitionId, Session, Settle, Topic, TopicEdit,
    internal::backup::BackupState,
};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::{
    cluster::support::{
        calm, contents, create, kill, move_to, partition_at, payload, produce, receive, request, shard_at,
        start, stored, until, until_moved,
    },
    sim_cluster::{PREFIX, Point, SimCluster, simulate},
};

const BACKUP: &str = "sim://backup";

/// Creates `t` with a partition at each node. Its messages are the numbers from 0 to 8.
async fn fill(cluster: &SimCluster, settings: Value) -> Topic {
    let session = cluster.session("b");
    let topic = create(&session, "t", settings).await;
    for number in 0..9 {
        produce(&session, number, Some(PartitionId(number % 3))).await.unwrap();
    }
    topic
}

async fn assert_is_filled(session: &Session, topic: &str) {
    for partition in 0..3 {
        let expected = [0, 3, 6].map(|number| (number + partition).to_string());
        assert_eq!(contents(session, topic, PartitionId(partition)).await, expected);
    }
}

pub(crate) async fn back_up(cluster: &SimCluster) {
    let session = cluster.session("b");
    session.begin_backup(BACKUP).await.unwrap();
    let state = || session.backups().unwrap().remove(0).state;
    until("the backup ends", async || !matches!(state(), BackupState::Running)).await;
    assert!(matches!(state(), BackupState::Done { .. }), "{:?}", state());
}

/// Returns a cluster whose topic `t` was filled, backed up and deleted.
async fn after_a_delete(settings: Value) -> SimCluster {
    let cluster = start(calm()).await;
    let topic = fill(&cluster, settings).await;
    stored(&cluster).await;
    back_up(&cluster).await;
    cluster.session("b").delete_topic(&topic).await.unwrap();
    cluster
}

/// Begins to restore `t` at node `c`, which is not the leader. Returns the id.
async fn begin(cluster: &SimCluster, new_name: Option<&str>) -> Result<String, BrokerError> {
    let new =
        NewRestore { from: BACKUP.to_owned(), topic: "t".to_owned(), new_name: new_name.map(str::to_owned) };
    Ok(cluster.session("c").begin_restore(new).await?.id)
}

/// Waits until a restore has ended, and asks another node than `begin`.
async fn outcome(cluster: &SimCluster, id: &str) -> Result<(), String> {
    let look = async || cluster.session("b").restore_report(id.to_owned()).await.unwrap().outcome;
    until("the restore ends", async || look().await.is_some()).await;
    look().await.unwrap().map(|damaged| assert_eq!(damaged.unwrap_or_default(), [""; 0]))
}

pub(crate) async fn restore(cluster: &SimCluster, new_name: Option<&str>) -> Result<(), String> {
    outcome(cluster, &begin(cluster, new_name).await.unwrap()).await
}

/// Waits until the bucket has exactly these entries in the folder `topics` of a shard.
async fn until_topics_are(cluster: &SimCluster, shard: u32, expected: &[&str]) {
    let prefix = shards::prefix_of(&PREFIX.into(), shard);
    until(&format!("shard {shard} has only {expected:?}"), async || {
        let Ok(files) = BucketSnapshot::open(Arc::new(cluster.bucket.clone()), &prefix, "/").await else {
            return false;
        };
        let entries = files.list(Path::new("/topics")).unwrap();
        entries.iter().map(|entry| entry.name.to_str().unwrap()).eq(expected.iter().copied())
    })
    .await;
}

#[test]
fn a_topic_of_several_shards_comes_back_with_its_offsets_settings_schema_and_positions() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("c");
        let topic = fill(&cluster, json!({"visibility_timeout_ms": 7000})).await;
        let schema = Some(r#"{"type":"integer"}"#.to_owned());
        session.update_topic(&topic, TopicEdit { schema, ..TopicEdit::default() }).await.unwrap();
        move_to(&cluster, "t", partition_at(&cluster, &topic, "a"), "b").await;
        let group = session.consumer("t").unwrap().in_group("g", GroupStart::Earliest);
        session.consumer("t").unwrap().create_group("g", GroupStart::Earliest).await.unwrap();
        let one = Consume { max: 1, ..request(Duration::from_secs(30)) };
        let acked = group.consume(one).await.unwrap().remove(0);
        group.settle(acked.receipt, Settle::Ack).await.unwrap();
        receive(&session, 0..9).await;
        // A move writes the positions of both shards.
        move_to(&cluster, "t", partition_at(&cluster, &topic, "b"), "c").await;
        produce(&session, 9, Some(PartitionId(0))).await.unwrap();
        back_up(&cluster).await;
        session.delete_topic(&topic).await.unwrap();

        restore(&cluster, None).await.unwrap();

        assert_eq!(contents(&session, "t", PartitionId(0)).await, ["0", "3", "6", "9"]);
        assert_eq!(contents(&session, "t", PartitionId(1)).await, ["1", "4", "7"]);
        assert_eq!(contents(&session, "t", PartitionId(2)).await, ["2", "5", "8"]);
        assert_eq!(session.topic("t").await.unwrap().settings.visibility_timeout_ms, 7000);
        assert_eq!(produce(&session, "true", None).await.unwrap_err().kind(), ErrorKind::Invalid);
        assert_eq!(receive(&session, [9]).await, ["9"]);
        let mut rest = Vec::new();
        while rest.len() < 9 {
            let more = group.consume(request(Duration::from_secs(30))).await.unwrap();
            assert!(!more.is_empty(), "only {rest:?} came");
            rest.extend(more);
        }
        assert!(rest.len() == 9 && rest.iter().all(|one| payload(one) != payload(&acked)), "{rest:?}");
        until_topics_are(&cluster, 0, &["t"]).await;
    });
}

#[test]
fn a_restore_leaves_an_existing_topic_alone_and_can_put_a_copy_beside_it() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("c");
        fill(&cluster, json!({"durability": "local"})).await;
        back_up(&cluster).await;
        produce(&session, "later", None).await.unwrap();

        let refusal = begin(&cluster, None).await.unwrap_err();
        restore(&cluster, Some("copy")).await.unwrap();

        assert_eq!(refusal.kind(), ErrorKind::Conflict, "{refusal}");
        assert_eq!(stored(&cluster).await, 10);
        assert_is_filled(&session, "copy").await;
        assert!(!session.topic("copy").await.unwrap().settings.is_local());
    });
}

#[test]
fn a_restore_begins_only_after_the_pause_of_a_move_out_of_shard_0() {
    simulate(async {
        let cluster = after_a_delete(json!({})).await;
        let session = cluster.session("a");
        let partition = partition_at(&cluster, &create(&session, "u", json!({})).await, "a");
        let frozen = cluster.snares.set(Point::After("move_freeze"));
        session.move_partition("u", partition, shard_at(&cluster, "b")).await.unwrap();
        let frozen = frozen.await;
        let mut begun = pin!(begin(&cluster, None));

        timeout(Duration::from_secs(1), &mut begun).await.unwrap_err();
        drop(frozen);

        outcome(&cluster, &begun.await.unwrap()).await.unwrap();
        assert_is_filled(&session, "t").await;
    });
}

#[test]
fn a_topic_that_takes_the_name_during_a_restore_stays() {
    simulate(async {
        let (cluster, reading) = (after_a_delete(json!({})).await, Gate::new());
        cluster.backups.inject(Fault::hold(CallKind::Read, &reading).named("meta.redb"));
        let (session, id) = (cluster.session("c"), begin(&cluster, None).await.unwrap());
        assert!(begin(&cluster, Some("u")).await.unwrap_err().to_string().contains("one restore at a time"));
        session.create_topic(NewTopic { name: "t".to_owned(), ..NewTopic::default() }).await.unwrap();
        produce(&session, "new", None).await.unwrap();

        reading.open();

        assert_eq!(outcome(&cluster, &id).await.unwrap_err(), "topic t exists already");
        assert_eq!(stored(&cluster).await, 1);
    });
}

#[test]
fn a_damaged_backup_restores_nothing() {
    simulate(async {
        let cluster = after_a_delete(json!({})).await;
        let file = cluster
            .backups
            .open(Path::new("/backup/data/shards/1/topics/t/incarnation"), OpenMode::ReadWrite);
        file.unwrap().write_all_at(b"x", 0).unwrap();

        let error = restore(&cluster, None).await.unwrap_err();

        assert!(error.contains("shards/1/topics/t/incarnation") && error.contains("checksum"), "{error}");
        assert!(cluster.session("a").topic("t").await.is_err());
        until_topics_are(&cluster, 0, &[]).await;
    });
}

#[test]
fn a_topic_that_another_cluster_cannot_have_leaves_no_files_there() {
    simulate(async {
        let cluster = after_a_delete(json!({})).await;
        let mut other = calm();
        other.backups = cluster.backups.clone();
        other.config.topic.max_partitions = 2;
        other.config.topic.default_partitions = 2;
        let other = start(other).await;

        let error = restore(&other, None).await.unwrap_err();

        assert!(error.contains("1 to 2, not 3"), "{error}");
        until_topics_are(&other, 0, &[]).await;
    });
}

#[test]
fn a_restore_that_the_death_of_the_leader_interrupts_leaves_nothing_and_can_be_repeated() {
    simulate(async {
        let mut cluster = after_a_delete(json!({"codec": "zstd"})).await;
        // The directory is in its place, and the topic is not created yet.
        let checking = cluster.snares.set(Point::Before("check_plugins"));
        let id = begin(&cluster, None).await.unwrap();
        let _checking = checking.await;
        until_topics_are(&cluster, 0, &["t", "~restoring-~t"]).await;

        kill(&mut cluster, "a").await;

        let error = cluster.session("b").restore_report(id).await.unwrap_err();
        assert!(error.to_string().contains("nothing was restored"), "{error}");
        until_topics_are(&cluster, 0, &[]).await;
        restore(&cluster, None).await.unwrap();
        assert_is_filled(&cluster.session("c"), "t").await;
    });
}

#[test]
fn the_next_leader_knows_that_a_restore_has_finished() {
    simulate(async {
        let mut cluster = after_a_delete(json!({})).await;
        let id = begin(&cluster, None).await.unwrap();
        outcome(&cluster, &id).await.unwrap();

        kill(&mut cluster, "a").await;

        outcome(&cluster, &id).await.unwrap();
        let report = cluster.session("b").restore_report(id).await.unwrap();
        assert_eq!(report.outcome, Some(Ok(None)), "it cannot know of damage");
        assert_is_filled(&cluster.session("c"), "t").await;
    });
}

#[test]
fn in_05_a_shard_that_has_missed_the_delete_gives_the_restored_topic_none_of_its_files() {
    simulate(async {
        let cluster = start(calm()).await;
        let (session, topic) = (cluster.session("a"), fill(&cluster, json!({})).await);
        back_up(&cluster).await;
        for partition in 0..3 {
            produce(&session, "deleted", Some(PartitionId(partition))).await.unwrap();
        }
        let lost = cluster.snares.break_under("remove_files");
        session.delete_topic(&topic).await.unwrap();
        let shard = shard_at(&cluster, &lost.await.unwrap().0);
        until_topics_are(&cluster, shard, &["t"]).await;

        restore(&cluster, None).await.unwrap();

        for partition in (0..3).map(PartitionId) {
            session.move_partition("t", partition, shard).await.unwrap();
            until_moved(&cluster, "t", partition, shard).await;
        }
        assert_is_filled(&session, "t").await;
    });
}

#[cfg(all(unix, feature = "codec-aead"))]
#[test]
fn an_encrypted_topic_comes_back_but_not_as_a_copy() {
    simulate(async {
        let keys = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(keys.path(), format!("1:{}A=", "A".repeat(42))).unwrap();
        let cluster = after_a_delete(json!({"codec": {"name": "aead", "keys": {"file": keys.path()}}})).await;

        let error = restore(&cluster, Some("copy")).await.unwrap_err();
        restore(&cluster, None).await.unwrap();

        assert!(error.contains("encrypted messages"), "{error}");
        assert_is_filled(&cluster.session("c"), "t").await;
    });
}

#[test]
fn cp_46_a_restored_topic_and_its_copy_keep_their_policy() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("b");
        let topic = fill(&cluster, json!({})).await;
        crate::cluster::compaction::set_policy(&session, &topic, "tombstones").await.unwrap();
        stored(&cluster).await;
        back_up(&cluster).await;
        session.delete_topic(&topic).await.unwrap();

        for new_name in [None, Some("copy")] {
            outcome(&cluster, &begin(&cluster, new_name).await.unwrap()).await.unwrap();

            let restored = session.topic(new_name.unwrap_or("t")).await.unwrap();
            assert_eq!(restored.compaction(), Some("tombstones".into()));
            assert_eq!(session.compact(&restored).await.unwrap().removed_records, 0);
            assert_is_filled(&session, &restored.name).await;
        }
    });
}
