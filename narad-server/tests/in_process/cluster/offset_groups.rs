//! Groups that read by offset, as any node shows and moves them.

use std::time::Duration;

use narad_broker::internal::NewRestore;
use narad_core::internal::testkit::{CallKind, Fault, Gate};
use narad_server::broker::{
    Coordinator, ErrorKind, GroupMember, GroupStart, Offset, PartitionId, Position, Seek, SeekTo, Session,
    internal::backup::BackupState,
};
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::{
    cluster::{
        coordinators::{coordinator_after, name_at},
        restores::back_up,
        support::{calm, create, message, partition_at, series, start, until},
    },
    sim_cluster::simulate,
};

#[test]
fn cl_32_any_node_shows_moves_and_deletes_an_offset_group_also_after_a_hand_over() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let other = cluster.session("c");
        let topic = create(&cluster.session("a"), "t", json!({})).await;
        let (name, coordinator) = name_at(&cluster, "b").await;
        let group = name.replace('.', ":");
        for partition in (0..3).map(PartitionId) {
            let messages = vec![message("a", None), message("b", None)];
            other.producer("t").unwrap().append(partition, messages).await.unwrap();
            let position = Position::new(Offset::new(1).unwrap(), "");
            coordinator.store_positions("t", vec![(partition, Some(position))]).await.unwrap();
        }
        let mut member = GroupMember::default();
        member.topics.insert("t".to_owned(), vec![PartitionId(0)]);
        let _attendance = coordinator.attend(move || vec![member.clone()]).await.unwrap();
        let consumer = other.consumer("t").unwrap();
        let rewind =
            Seek { group: Some(group.clone()), partition: None, to: SeekTo::Earliest, is_dry_run: false };

        let shown = consumer.offset_groups().await.unwrap().remove(0);
        assert_eq!((&shown.name, shown.lag(), shown.members.len()), (&group, Some(3), 1));
        let lag = format!("narad_group_lag_messages{{topic=\"t\",group=\"{group}\"}} 3\n");
        until("the coordinator reports the lag", async || series(&cluster, "b").await.contains(&lag)).await;
        assert!(!series(&cluster, "c").await.contains(&group));
        let at_c = partition_at(&cluster, &topic, "c");
        let lag = format!("narad_consumer_lag_messages{{topic=\"t\",partition=\"{at_c}\"}} 1\n");
        until("the group stands in for the default one", async || series(&cluster, "c").await.contains(&lag))
            .await;
        assert_eq!(other.seek("t", rewind.clone()).await.unwrap_err().kind(), ErrorKind::Conflict);

        cluster.stop("b").await;
        coordinator_after(&cluster, &name, "b").await;

        assert!(coordinator.has_left());
        until("all shards are served", async || {
            consumer.offset_groups().await.unwrap().first().is_some_and(|group| group.lag() == Some(3))
        })
        .await;
        assert_eq!(other.seek("t", rewind).await.unwrap().iter().map(|one| one.repeated).sum::<u64>(), 3);
        assert_eq!(consumer.offset_groups().await.unwrap()[0].lag(), Some(6));
        consumer.delete_group(&group).await.unwrap();
        assert_eq!(consumer.offset_groups().await.unwrap(), []);
    });
}

#[test]
fn cn_03_each_node_knows_the_slowest_group_of_a_topic_that_is_spread() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("a");
        create(&session, "t", json!({})).await;
        let (name, coordinator) = name_at(&cluster, "b").await;
        for partition in (0..3).map(PartitionId) {
            append(&session, partition).await;
        }
        // Each of these groups lags by 2, in a partition of its own.
        for partition in (0..3).map(PartitionId) {
            let group = format!("g{partition}");
            session.consumer("t").unwrap().create_group(&group, GroupStart::Latest).await.unwrap();
            let to = SeekTo::Earliest;
            let rewind = Seek { group: Some(group), partition: Some(partition), to, is_dry_run: false };
            session.seek("t", rewind).await.unwrap();
        }
        let slowest = async |node: &str| cluster.session(node).activity(0).await.topics.first()?.lag;
        until("each node knows the topic and its groups", async || slowest("c").await.is_some()).await;
        assert_eq!([slowest("a").await, slowest("c").await], [Some(2); 2]);

        commit(&coordinator, PartitionId(0), 0).await;
        commit(&coordinator, PartitionId(2), 0).await;

        assert_eq!([slowest("a").await, slowest("c").await], [Some(4); 2]);
        let described = session.describe("t", None, Some(&name.replace('.', ":"))).await.unwrap();
        let lags = described.partitions.iter().map(|one| one.unread.map(|lag| lag.messages));
        assert_eq!(Vec::from_iter(lags), [Some(2), None, Some(2)]);
    });
}

async fn commit(coordinator: &Coordinator, partition: PartitionId, offset: u64) {
    let position = Position::new(Offset::new(offset).unwrap(), "note");
    coordinator.store_positions("t", vec![(partition, Some(position))]).await.unwrap();
}

async fn append(session: &Session, partition: PartitionId) {
    let messages = vec![message("a", None), message("b", None)];
    session.producer("t").unwrap().append(partition, messages).await.unwrap();
}

#[test]
fn cl_32_retention_waits_for_an_offset_group_of_another_node() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("a");
        let partition =
            partition_at(&cluster, &create(&session, "t", json!({ "retention": "consumed" })).await, "c");
        let (_, coordinator) = name_at(&cluster, "b").await;
        let oldest =
            async || session.describe("t", Some(partition), None).await.unwrap().partitions[0].oldest();
        commit(&coordinator, partition, 0).await;
        append(&session, partition).await;
        let to_the_end =
            Seek { group: Some("g".to_owned()), partition: None, to: SeekTo::Latest, is_dry_run: false };
        session.consumer("t").unwrap().create_group("g", Default::default()).await.unwrap();
        session.seek("t", to_the_end).await.unwrap();

        // The cluster skips this time. Retention looks once a minute.
        sleep(Duration::from_secs(70)).await;
        assert_eq!(oldest().await, Offset::ZERO);
        commit(&coordinator, partition, 2).await;
        sleep(Duration::from_secs(60)).await;

        until("the messages are deleted", async || oldest().await.get() == 2).await;
    });
}

#[test]
fn cl_32_an_offset_group_of_another_node_goes_back_to_the_end_when_a_shard_opens() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let session = cluster.session("a");
        let partition = partition_at(&cluster, &create(&session, "t", json!({})).await, "c");
        let (name, coordinator) = name_at(&cluster, "b").await;
        append(&session, partition).await;
        commit(&coordinator, partition, 3).await;

        cluster.stop("c").await;
        cluster.settle().await;
        append(&session, partition).await;

        let coordinator = coordinator_after(&cluster, &name, "c").await.coordinate(&name).await.unwrap();
        let offset = async || coordinator.positions("t").await.unwrap()[&partition].offset.get();
        until("the group is moved back", async || offset().await == 2).await;
    });
}

#[test]
fn cl_32_a_restored_topic_has_its_offset_groups_and_a_copy_has_them_expired() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("a");
        let topic = create(&session, "t", json!({})).await;
        let partition = partition_at(&cluster, &topic, "c");
        let (_, behind) = name_at(&cluster, "b").await;
        let (_, ahead) = name_at(&cluster, "a").await;
        append(&session, partition).await;
        commit(&behind, partition, 1).await;
        commit(&ahead, partition, 9).await;
        back_up(&cluster).await;
        commit(&behind, partition, 2).await;
        behind.update_roster(vec![("member".to_owned(), Some(String::new()))]).await.unwrap();
        session.delete_topic(&topic).await.unwrap();

        for (new_name, listed) in [(None, 2), (Some("copy"), 0)] {
            let from = "sim://backup".to_owned();
            let new = NewRestore { from, topic: "t".to_owned(), new_name: new_name.map(str::to_owned) };
            let id = session.begin_restore(new).await.unwrap().id;
            let outcome = async || session.restore_report(id.clone()).await.unwrap().outcome;
            until("the restore ends", async || outcome().await.is_some()).await;

            outcome().await.unwrap().unwrap();
            let name = new_name.unwrap_or("t");
            let at = |offset| Position::new(Offset::new(offset).unwrap(), "note");
            assert_eq!(behind.positions(name).await.unwrap()[&partition], at(1));
            assert_eq!(ahead.positions(name).await.unwrap()[&partition], at(2));
            assert_eq!(session.consumer(name).unwrap().offset_groups().await.unwrap().len(), listed);
            assert_eq!(behind.is_rewound().await.unwrap(), new_name.is_none());
            behind.end_rewind().await.unwrap();
        }
    });
}

#[test]
fn cl_27_commits_of_offsets_wait_until_a_backup_has_all_its_snapshots() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("a");
        let partition = partition_at(&cluster, &create(&session, "t", json!({})).await, "c");
        let (_, coordinator) = name_at(&cluster, "b").await;
        append(&session, partition).await;
        commit(&coordinator, partition, 1).await;
        let gate = Gate::new();
        cluster.disks["c"].inject(Fault::hold(CallKind::List, &gate).named("p0000*"));

        session.begin_backup("sim://backup").await.unwrap();
        until("the snapshot of the partition is taken", async || gate.arrived() > 0).await;
        let mut committing = std::pin::pin!(commit(&coordinator, partition, 2));

        assert!(timeout(Duration::from_millis(300), &mut committing).await.is_err());
        gate.open();
        committing.await;
        let state = || session.backups().unwrap().remove(0).state;
        until("the backup is done", async || matches!(state(), BackupState::Done { .. })).await;
    });
}
