//! A share group at the nodes of a cluster.

use kafka_protocol::ResponseError;
use narad_broker::{Message, NewTopic, PartitionId, TableChange, internal::cluster::Order, security::Caller};

use super::reader::{Reader, join, records};
use crate::{
    cluster::Surroundings,
    rig::{Client, until},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ka_65_a_session_ends_when_its_partitions_leave_and_its_leases_go_back_at_the_new_owner() {
    let cluster = Surroundings::new();
    let nodes = [cluster.join("a").await, cluster.join("b").await];
    let session = nodes[0].broker.session(Caller::anybody());
    let settings = serde_json::from_value(serde_json::json!({ "partitions": 1 })).unwrap();
    let new = NewTopic { name: "t".to_owned(), settings, ..NewTopic::default() };
    until(async || session.create_topic(new.clone()).await.is_ok()).await;
    let shard = session.topic("t").await.unwrap().shard_of(PartitionId(0));
    let place = async |node: &str| {
        until(async || session.order(Order::Place { shard, node: node.to_owned() }).await.is_ok()).await;
        let is_there = async || {
            session.owners("t").await.unwrap()[0].as_ref().is_some_and(|owner| *owner.member.id == *node)
        };
        until(is_there).await;
    };
    place("a").await;
    // The lock outlasts the test.
    let mut lock = TableChange::default();
    lock.set("share.record.lock.duration.ms", Some("3600000".to_owned()));
    until(async || session.update_own_table("kafka.g", lock.clone()).await.is_ok()).await;
    let mut assigned = Vec::new();
    until(async || {
        for node in &nodes {
            let joined = Client::connect(node.kafka.addr).await.call(1, join("g", "m", &["t"])).await;
            assigned.extend(joined.assignment.into_iter().flat_map(|assignment| assignment.topic_partitions));
        }
        !assigned.is_empty()
    })
    .await;
    let mut at_a = Reader::new(Client::connect(nodes[0].kafka.addr).await, "g", assigned.clone());
    let mut at_b = Reader::new(Client::connect(nodes[1].kafka.addr).await, "g", assigned);
    let message = Message { payload: "v".into(), ..Message::default() };
    session.producer("t").unwrap().append(PartitionId(0), vec![message]).await.unwrap();
    let refused = at_b.fetch_with(|request| request).await;
    assert_eq!(refused.responses[0].partitions[0].error_code, ResponseError::NotLeaderOrFollower.code());
    assert_eq!(first_records(&mut at_a).await, (vec!["v#1".to_owned()], 3_600_000));

    place("b").await;

    at_b.epoch = 0;
    assert_eq!(first_records(&mut at_b).await, (vec!["v#2".to_owned()], 3_600_000));
    assert_eq!(
        at_a.fetch_with(|request| request).await.error_code,
        ResponseError::ShareSessionNotFound.code()
    );
}

/// Fetches until records come, and opens a new session if need be. Returns them with the length of their lock.
async fn first_records(reader: &mut Reader) -> (Vec<String>, i32) {
    let mut found = (Vec::new(), 0);
    until(async || {
        let answer = reader.fetch_with(|request| request.with_max_wait_ms(100)).await;
        if answer.error_code == ResponseError::ShareSessionNotFound.code() {
            reader.epoch = 0;
            return false;
        }
        found = (records(&answer), answer.acquisition_lock_timeout_ms);
        !found.0.is_empty()
    })
    .await;
    found
}
