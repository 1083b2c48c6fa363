//! Idempotency keys and the names of single messages move with their partitions.

use std::time::Duration;

use narad_server::broker::{
    BrokerError, Envelope, IdempotencyKey, Message, Once, PartitionId, Session, TopicEdit,
};
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::{
    cluster::support::{
        calm, create, kill, message, move_to, partition_at, shard_at, start, stored, until_moved,
    },
    sim_cluster::{Outage, Point, simulate},
};

async fn send(session: &Session, key: &str, batch: Vec<Message>) -> Result<(), BrokerError> {
    let key = IdempotencyKey::new(key, batch.iter().map(|message| &*message.payload)).unwrap();
    session.producer("t").unwrap().idempotent(key).produce_batch(batch).await.map(drop)
}

#[test]
fn cl_06_a_batch_is_stored_once_however_its_partitions_are_moved() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("a");
        create(&session, "t", json!({})).await;
        let batch = || Vec::from_iter((0..3).map(|number| message(number, Some(PartitionId(number)))));
        send(&session, "first", batch()).await.unwrap();

        for (partition, node) in [(0, "b"), (1, "b"), (2, "b"), (0, "c"), (1, "a"), (0, "b")] {
            move_to(&cluster, "t", PartitionId(partition), node).await;
            send(&session, "first", batch()).await.unwrap();
            // This one is first stored when some partitions share a shard.
            send(&session, "second", batch()).await.unwrap();

            assert_eq!(stored(&cluster).await, 6, "after partition {partition} went to {node}");
        }
    });
}

#[test]
fn cl_06_keys_of_several_pages_and_of_the_last_moment_move_and_survive_a_takeover() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let session = cluster.session("a");
        let partition = partition_at(&cluster, &create(&session, "t", json!({})).await, "b");
        let one = |text| vec![message(text, Some(partition))];
        let publish = async |names: std::ops::Range<u32>| {
            let envelope = |number: u32| {
                let mut envelope = Envelope::from(message(number, Some(partition)));
                envelope.once = Some(Once::new([&number.to_be_bytes()[..]], number.into()));
                envelope
            };
            session.producer("t").unwrap().publish(names.map(envelope).collect()).await.unwrap()
        };
        publish(0..600).await;
        publish(600..1200).await;

        let (freeze, to) = (cluster.snares.set(Point::Before("move_freeze")), shard_at(&cluster, "c"));
        session.move_partition("t", partition, to).await.unwrap();
        let freeze = freeze.await;
        send(&session, "late", one("late")).await.unwrap();
        drop(freeze);
        until_moved(&cluster, "t", partition, to).await;
        kill(&mut cluster, "c").await;

        assert_eq!(publish(300..1200).await, Vec::from_iter((300..1200).map(Some)));
        send(&session, "late", one("late")).await.unwrap();
        assert!(matches!(send(&session, "late", one("other")).await, Err(BrokerError::KeyReused(_))));
        assert_eq!(stored(&cluster).await, 1201);
    });
}

#[test]
fn cl_06_a_key_does_not_move_before_the_bucket_has_its_message() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let session = cluster.session("a");
        let partition = partition_at(&cluster, &create(&session, "t", json!({})).await, "b");
        let one = || vec![message("one", Some(partition))];
        let (keys, to) = (cluster.snares.set(Point::Before("move_keys")), shard_at(&cluster, "c"));
        session.move_partition("t", partition, to).await.unwrap();
        let keys = keys.await;
        cluster.nodes["b"].to_bucket.set_outage(Some(Outage::Hangs));
        timeout(Duration::from_millis(200), send(&session, "key", one())).await.unwrap_err();

        drop(keys);
        sleep(Duration::from_millis(200)).await;
        cluster.kill("b");
        cluster.etcd.expire("b");
        until_moved(&cluster, "t", partition, to).await;
        send(&session, "key", one()).await.unwrap();

        assert_eq!(stored(&cluster).await, 1);
    });
}

#[test]
fn cl_06_a_repeat_after_a_move_gets_its_first_answer_from_a_topic_that_would_refuse_it() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("a");
        let partition = partition_at(&cluster, &create(&session, "t", json!({})).await, "b");
        let batch = || vec![message("no JSON", Some(partition))];
        send(&session, "key", batch()).await.unwrap();
        move_to(&cluster, "t", partition, "c").await;
        let edit = TopicEdit { schema: Some(json!({"type": "object"}).to_string()), ..TopicEdit::default() };
        session.update_topic(&session.topic("t").await.unwrap(), edit).await.unwrap();

        send(&session, "key", batch()).await.unwrap();
        send(&session, "new", batch()).await.unwrap_err();
    });
}
