//! JN-41: a produce returns the place of each message, whichever nodes store them.

use futures_util::future::join_all;
use narad_server::broker::{BrokerError, IdempotencyKey, Message, PartitionId, Place, Session, TopicEdit};
use serde_json::json;

use crate::{
    cluster::support::{calm, contents, create, kill, message, move_to, partition_at, start},
    sim_cluster::simulate,
};

/// Returns messages for all partitions, in no order. Their payloads are no JSON.
fn mixed() -> Vec<Message> {
    let one = |(index, partition)| message(format!("number {index}"), Some(PartitionId(partition)));
    [2, 0, 2, 1, 1, 0].into_iter().enumerate().map(one).collect()
}

async fn send_once(session: &Session, key: &str) -> Result<Vec<Place>, BrokerError> {
    let key = IdempotencyKey::new(key, [b"mixed".as_slice()]).unwrap();
    session.producer("t").unwrap().idempotent(key).send(mixed()).await
}

async fn assert_stored_at(session: &Session, messages: &[Message], places: &[Place]) {
    assert_eq!(places.len(), messages.len());
    for (message, place) in messages.iter().zip(places) {
        let payloads = contents(session, "t", place.partition).await;
        assert_eq!(payloads[place.offset.get() as usize].as_bytes(), &*message.payload, "{place:?}");
    }
}

#[test]
fn jn_41_a_batch_for_several_shards_gets_its_places_in_the_order_of_its_messages() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("a");
        create(&session, "t", json!({})).await;

        let places = session.producer("t").unwrap().send(mixed()).await.unwrap();

        assert_stored_at(&session, &mixed(), &places).await;
    });
}

#[test]
fn jn_41_requests_that_share_a_call_get_their_own_places() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("a");
        let at_b = Some(partition_at(&cluster, &create(&session, "t", json!({})).await, "b"));
        let request =
            |size| Vec::from_iter((0..size).map(|index| message(format!("{index} of {size}"), at_b)));
        let requests = [1, 3, 2].map(request);
        let producer = session.producer("t").unwrap();

        let answers = join_all(requests.iter().map(|request| producer.send(request.clone()))).await;

        for (request, places) in requests.iter().zip(answers) {
            assert_stored_at(&session, request, &places.unwrap()).await;
        }
    });
}

#[test]
fn jn_41_a_repeat_gets_the_same_places_after_moves_a_takeover_and_a_new_schema() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let session = cluster.session("a");
        create(&session, "t", json!({})).await;
        send_once(&session, "earlier").await.unwrap();
        let first = send_once(&session, "key").await.unwrap();
        assert_stored_at(&session, &mixed(), &first).await;

        for (partition, node) in [(0, "b"), (1, "b"), (2, "b"), (0, "c")] {
            move_to(&cluster, "t", PartitionId(partition), node).await;
            assert_eq!(send_once(&session, "key").await.unwrap(), first, "{partition} is at {node}");
        }
        kill(&mut cluster, "c").await;
        assert_eq!(send_once(&session, "key").await.unwrap(), first);

        let edit = TopicEdit { schema: Some(json!({"type": "object"}).to_string()), ..TopicEdit::default() };
        session.update_topic(&session.topic("t").await.unwrap(), edit).await.unwrap();
        send_once(&session, "new").await.unwrap_err();
        assert_eq!(send_once(&session, "key").await.unwrap(), first);
    });
}
