//! One wait covers the partitions of all nodes.

use narad_server::broker::{Offset, PartitionId};
use serde_json::json;

use crate::{
    cluster::support::{calm, create, partition_at, produce, start},
    sim_cluster::{PATIENCE, simulate},
};

#[test]
fn a_wait_for_more_ends_with_a_message_at_another_node() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("c");
        let topic = create(&session, "t", json!({})).await;
        let remote = partition_at(&cluster, &topic, "b");
        let consumer = session.consumer("t").unwrap();
        let one = Offset::from(1);
        let later = async {
            // This wait lets the other one begin first.
            assert_eq!(consumer.wait_for_more(Vec::new(), PATIENCE / 10).await.unwrap().1, []);
            produce(&session, "first", Some(remote)).await.unwrap();
        };

        let (woken, ()) = tokio::join!(consumer.wait_for_more(Vec::new(), PATIENCE), later);
        for partition in (0..3).map(PartitionId).filter(|&partition| partition != remote) {
            produce(&session, "other", Some(partition)).await.unwrap();
        }
        let all = consumer.wait_for_more(Vec::new(), PATIENCE).await.unwrap().1;

        assert_eq!(woken.unwrap().1, [(remote, one)]);
        assert_eq!(all, [0, 1, 2].map(|partition| (PartitionId(partition), one)));
        assert!(!session.is_acked("t", None, remote, Offset::ZERO).await.unwrap());
        assert_eq!(session.count_messages("t", vec![remote]).await.unwrap()[0].unwrap().messages, 1);
    });
}

#[test]
fn a_wait_for_one_partition_needs_no_other_node() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let session = cluster.session("a");
        let topic = create(&session, "t", json!({})).await;
        let own = partition_at(&cluster, &topic, "a");
        produce(&session, "first", Some(own)).await.unwrap();
        let known = (0..3).map(|partition| (PartitionId(partition) == own).then_some(Offset::ZERO)).collect();
        cluster.kill("b");
        let begun = tokio::time::Instant::now();

        let (_, ends) = session.consumer("t").unwrap().wait_for_more(known, PATIENCE).await.unwrap();

        assert_eq!(ends, [(own, Offset::from(1))]);
        assert!(begun.elapsed().as_secs() < 1, "it has waited for a takeover");
    });
}
