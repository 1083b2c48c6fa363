//! Leases of many partitions at their owner, for front ends whose clients go there themselves.

use std::time::Duration;

use narad_server::broker::{BrokerError, Consumed, ErrorKind, PartitionId, Session, Settle};
use serde_json::json;

use crate::{
    cluster::support::{calm, create, message, move_to, partition_at, payload, request, start},
    sim_cluster::{PATIENCE, simulate},
};

async fn append(session: &Session, topic: &str, partition: PartitionId, text: &str) {
    session.producer(topic).unwrap().append(partition, vec![message(text, None); 2]).await.unwrap();
}

fn payloads(consumed: &Consumed) -> Vec<String> {
    consumed.deliveries.iter().map(payload).collect()
}

#[test]
fn cl_32_one_wait_serves_the_partitions_that_are_here_and_names_the_others() {
    simulate(async {
        let cluster = start(calm()).await;
        let (owner, other) = (cluster.session("b"), cluster.session("c"));
        let idle = partition_at(&cluster, &create(&owner, "idle", json!({})).await, "b");
        let topic = create(&owner, "t", json!({})).await;
        let here = partition_at(&cluster, &topic, "b");
        let elsewhere = partition_at(&cluster, &topic, "c");
        append(&owner, "t", elsewhere, "elsewhere").await;
        let from = [
            (owner.consumer("idle").unwrap(), vec![idle]),
            (owner.consumer("t").unwrap(), vec![here, elsewhere]),
        ];

        let (consumed, ()) =
            tokio::join!(owner.consume_any_here(&from, request(PATIENCE)), append(&other, "t", here, "here"));

        let consumed = consumed.unwrap();
        assert_eq!((consumed.index, payloads(&consumed)), (1, vec!["here".to_owned(); 2]));
        let receipts = Vec::from_iter(consumed.deliveries.iter().map(|one| one.receipt));
        // A call that has messages does not try the remaining partitions.
        let rest = owner.consume_any_here(&from, request(Duration::ZERO)).await.unwrap();
        let [failed] = &rest.failures[..] else { panic!("{rest:?}") };
        assert_eq!((failed.index, &failed.partitions[..]), (1, &[elsewhere][..]));
        assert!(matches!(&failed.error, BrokerError::NotOwner { owner: Some(node) } if **node == *"c"));
        let stranger = other.consumer("t").unwrap();
        let acked = stranger.settle_each_here(&receipts, Settle::Ack).await;
        assert!(matches!(acked, Err(BrokerError::NotOwner { .. })), "{acked:?}");
        let rejected = stranger.reject_each_here(&receipts, None).await;
        assert!(matches!(rejected, Err(BrokerError::NotOwner { .. })), "{rejected:?}");
        let acked = from[1].0.settle_each_here(&receipts, Settle::Ack).await.unwrap();
        assert!(matches!(acked[..], [Ok(()), Ok(())]), "{acked:?}");
    });
}

#[test]
fn cl_32_a_wait_for_some_partitions_of_a_shard_gets_no_others() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("b");
        let topic = create(&session, "t", json!({})).await;
        let wanted = partition_at(&cluster, &topic, "b");
        let arriving = partition_at(&cluster, &topic, "c");
        move_to(&cluster, "t", arriving, "b").await;
        append(&session, "t", arriving, "not wanted").await;
        append(&session, "t", wanted, "wanted").await;
        let from = [(session.consumer("t").unwrap(), vec![wanted, PartitionId(3)])];

        let consumed = session.consume_any_here(&from, request(PATIENCE)).await.unwrap();

        assert_eq!(payloads(&consumed), ["wanted"; 2]);
        assert_eq!(consumed.failures[0].partitions, [PartitionId(3)]);
        assert_eq!(consumed.failures[0].error.kind(), ErrorKind::Invalid);
    });
}
