//! Groups that read by offset, as any node shows and moves them.

use narad_server::broker::{
    ErrorKind, GroupMember, Offset, PartitionId, Position,
    internal::{Seek, SeekTo, seek},
};
use serde_json::json;

use crate::{
    coordinators::{coordinator_after, name_at},
    sim_cluster::simulate,
    support::{calm, create, message, partition_at, series, start, until},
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
        assert_eq!(seek(&other, "t", rewind.clone()).await.unwrap_err().kind(), ErrorKind::Conflict);

        cluster.stop("b").await;
        coordinator_after(&cluster, &name, "b").await;

        assert!(coordinator.has_left());
        until("all shards are served", async || {
            consumer.offset_groups().await.unwrap().first().is_some_and(|group| group.lag() == Some(3))
        })
        .await;
        assert_eq!(seek(&other, "t", rewind).await.unwrap().iter().map(|one| one.repeated).sum::<u64>(), 3);
        assert_eq!(consumer.offset_groups().await.unwrap()[0].lag(), Some(6));
        consumer.delete_group(&group).await.unwrap();
        assert_eq!(consumer.offset_groups().await.unwrap(), []);
    });
}
