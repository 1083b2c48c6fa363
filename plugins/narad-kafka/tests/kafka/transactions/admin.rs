//! What operators see of transactions, and how they end one.

use std::time::Duration;

use kafka_protocol::{
    ResponseError::*,
    messages::{
        DescribeProducersRequest, ListTransactionsRequest, ProducerId,
        describe_producers_request::TopicRequest,
    },
};
use narad_broker::Action;

use super::producer::{Producer, Step::*, Version, start, with_topics, write};
use crate::{
    groups::requests::error,
    rig::{Bed, Client, name, text},
};

async fn listed(client: &mut Client, request: ListTransactionsRequest) -> Vec<String> {
    let all = client.call(2, request).await.transaction_states;
    all.iter().map(|one| format!("{} {}", one.transactional_id.0, one.transaction_state)).collect()
}

#[tokio::test]
async fn transactions_and_the_producers_of_a_partition_are_listed_and_described() {
    let bed = start().await;
    let client = &mut bed.client().await;
    let idle = Producer::start(client, "idle", Version::One).await;
    Producer::start(client, "done", Version::Two).await.run(client, &[write(1, "a"), Commit]).await;
    let mut open = Producer::start(client, "open", Version::Two).await;
    let began_ms = bed.broker.unix_ms();
    open.run(client, &[write(2, "a"), write(0, "b"), write(0, "c")]).await;
    bed.clock.advance(Duration::from_secs(2));
    let all = ListTransactionsRequest::default;

    assert_eq!(listed(client, all()).await, ["done CompleteCommit", "idle Empty", "open Ongoing"]);
    assert_eq!(
        listed(client, all().with_producer_id_filters(vec![ProducerId(idle.id)])).await,
        ["idle Empty"]
    );
    assert_eq!(listed(client, all().with_duration_filter(1000)).await, ["open Ongoing"]);
    assert!(listed(client, all().with_duration_filter(3000)).await.is_empty());
    let like = |pattern| all().with_transactional_id_pattern(Some(text(pattern)));
    assert_eq!(listed(client, like("do|i.*|open")).await, ["idle Empty", "open Ongoing"]);
    assert_eq!(error(client.call(2, like("(")).await.error_code), Some(InvalidRegularExpression));
    let by_state = client.call(0, all().with_state_filters(vec![text("Empty"), text("Odd")])).await;
    assert_eq!((by_state.transaction_states.len(), by_state.unknown_state_filters), (1, vec![text("Odd")]));
    let one = client.describe_transaction("open").await;
    assert_eq!(
        (one.producer_id.0, one.transaction_timeout_ms, one.transaction_start_time_ms),
        (open.id, 10_000, began_ms)
    );
    assert_eq!((&**one.topics[0].topic, &*one.topics[0].partitions), ("t", &[0, 2][..]));
    assert_eq!(error(client.describe_transaction("none").await.error_code), Some(TransactionalIdNotFound));
    let topic = TopicRequest::default().with_name(name("t")).with_partition_indexes(vec![0, 9]);
    let answer = client.call(0, DescribeProducersRequest::default().with_topics(vec![topic])).await;
    let [first, missing] = &*answer.topics[0].partitions else { panic!("{answer:?}") };
    let producer = &first.active_producers[0];
    assert_eq!(
        (producer.producer_id.0, producer.last_sequence, producer.current_txn_start_offset),
        (open.id, 1, 0)
    );
    assert_eq!(error(missing.error_code), Some(UnknownTopicOrPartition));
}

#[tokio::test]
async fn tx_25_only_its_user_and_admins_see_an_id_and_an_admin_can_end_its_transaction() {
    let bed = with_topics(Bed::start_secure().await).await;
    let ann = &mut bed.user("ann", &[(Action::Produce, "t")]).await;
    let bob = &mut bed.user("bob", &[(Action::Produce, "t")]).await;
    let admin = &mut bed.user("operator", &[(Action::Admin, "*")]).await;
    Producer::start(ann, "p", Version::Two).await.run(ann, &[write(0, "a")]).await;

    Producer::start(admin, "p", Version::Two).await;

    assert!(admin.is_stable(0).await);
    assert_eq!(listed(ann, ListTransactionsRequest::default()).await, ["p Empty"]);
    assert!(listed(bob, ListTransactionsRequest::default()).await.is_empty());
    Producer::start(ann, "p", Version::Two).await;
}
