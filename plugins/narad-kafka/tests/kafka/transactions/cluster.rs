//! Transactions whose coordinator, group and partitions are at three nodes.

use std::collections::BTreeSet;

use kafka_protocol::{
    ResponseError::{NotCoordinator, TransactionalIdAuthorizationFailed},
    messages::InitProducerIdRequest,
};
use narad_broker::{
    GivenUserLimits, NewTopic, NewUser, Session,
    security::{Access, Caller},
};

use super::producer::{Producer, Step, Step::*, Version, is_retried, write};
use crate::{
    cluster::{Member, Surroundings},
    groups::requests::error,
    rig::{Client, until},
};

const NODES: [&str; 3] = ["a", "b", "c"];

/// Takes each step at the node that accepts it.
async fn run(producer: &mut Producer, nodes: &[Member], steps: &[Step]) {
    run_as(None, producer, nodes, steps).await;
}

/// Connects to a node. The password of a user is its name.
async fn connect(user: Option<&str>, node: &Member) -> Client {
    let mut client = Client::connect(node.kafka.addr).await;
    if let Some(user) = user {
        assert_eq!(client.log_in(user, user).await.error_code, 0);
    }
    client
}

async fn run_as(user: Option<&str>, producer: &mut Producer, nodes: &[Member], steps: &[Step]) {
    for step in producer.with_additions(steps) {
        let mut nodes = nodes.iter().cycle();
        until(async || {
            let error = producer.take(&mut connect(user, nodes.next().unwrap()).await, &step).await;
            assert!(error.is_none() || is_retried(error), "{step:?}: {error:?}");
            error.is_none()
        })
        .await;
    }
}

/// Creates a topic, and waits until each of so many nodes has one of its partitions.
async fn spread(session: &Session, name: &str, nodes: usize) {
    let settings = serde_json::from_value(serde_json::json!({ "partitions": nodes })).unwrap();
    let new = NewTopic { name: name.to_owned(), settings, spread: Some(true), ..NewTopic::default() };
    until(async || session.create_topic(new.clone()).await.is_ok() || session.topic(name).await.is_ok())
        .await;
    let owners =
        async || session.owners(name).await.unwrap().into_iter().flatten().map(|owner| owner.member.id);
    until(async || BTreeSet::from_iter(owners().await).len() == nodes).await;
}

/// Returns a name that `node` coordinates when it stands behind `prefix`.
async fn name_at(session: &Session, prefix: &str, node: &str) -> String {
    let mut number = 0;
    until(async || {
        number += 1;
        let owner = session.coordinator_of(&format!("{prefix}{number}")).await;
        owner.ok().flatten().is_some_and(|owner| *owner.member.id == *node)
    })
    .await;
    number.to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tx_41_a_transaction_spans_nodes_and_the_next_coordinator_finishes_it() {
    let mut cluster = Surroundings::new();
    cluster.shards = 3;
    let mut nodes = Vec::new();
    for name in NODES {
        nodes.push(cluster.join(name).await);
    }
    let session = nodes[0].broker.session(Caller::anybody());
    for name in ["t", "in"] {
        spread(&session, name, NODES.len()).await;
    }
    let name = name_at(&session, "kafka-txn.", "b").await;
    let group = name_at(&session, "kafka.", "c").await;
    let everywhere =
        |value: &str, offset| [write(0, value), write(1, value), write(2, value), Offset(offset)];
    let mut producer = Producer::new(&name, Version::One);
    producer.group.clone_from(&group);
    let at_a = &mut Client::connect(nodes[0].kafka.addr).await;
    assert_eq!(producer.take(at_a, &Init).await, Some(NotCoordinator));

    for version in [Version::One, Version::Two] {
        producer.version = version;
        run(&mut producer, &nodes, &[Init]).await;
        for (value, end) in [("committed", Commit), ("aborted", Abort)] {
            run(&mut producer, &nodes, &everywhere(value, 1)).await;
            run(&mut producer, &nodes, &[end]).await;
        }
    }
    run(&mut producer, &nodes, &everywhere("decided", 2)).await;
    // One node lists the open transactions of all three.
    let listed =
        async || Vec::from_iter(session.open_transactions().await.iter().map(|open| open.partition.0));
    until(async || listed().await == [0, 1, 2]).await;
    // The markers for `c` cannot arrive, and `b` dies with them.
    nodes.remove(2).kill();
    let mut committing = Client::connect(nodes[1].kafka.addr).await;
    committing.send(5, producer.end_request(true)).await;
    let mut at_b = Client::connect(nodes[1].kafka.addr).await;
    until(async || at_b.is_in_state(&name, "PrepareCommit").await).await;
    nodes.remove(1).kill();
    cluster.expire("b");
    cluster.expire("c");

    for partition in 0..3 {
        until(async || at_a.is_stable(partition).await).await;
        assert_eq!(at_a.committed_values(partition).await, ["committed", "committed", "decided"]);
    }
    until(async || at_a.stable_offset(&group).await == Ok(2)).await;
    run(&mut producer, &nodes, &[Commit, write(1, "next"), Commit]).await;
    assert_eq!(at_a.committed_values(1).await.last().unwrap(), "next");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tx_41_a_request_that_waits_at_a_replaced_coordinator_fences_no_later_producer() {
    let cluster = Surroundings::new();
    let nodes = [cluster.join("a").await, cluster.join("b").await];
    let [a, b] = &nodes;
    let session = a.broker.session(Caller::anybody());
    spread(&session, "t", nodes.len()).await;
    let name = name_at(&session, "kafka-txn.", "b").await;
    let mut first = Producer::new(&name, Version::One);
    run(&mut first, &nodes, &[Init, write(0, "first"), write(1, "first")]).await;
    // The marker for `a` cannot arrive, so the next producer's InitProducerId waits for it at `b`.
    b.to_nodes.cable.set_cut(true);
    let mut committing = Client::connect(b.kafka.addr).await;
    committing.send(3, first.end_request(true)).await;
    let mut at_b = Client::connect(b.kafka.addr).await;
    until(async || at_b.is_in_state(&name, "PrepareCommit").await).await;
    let mut waiting = Client::connect(b.kafka.addr).await;
    waiting.send(4, first.init_request()).await;
    at_b.describe_transaction(&name).await;

    cluster.expire("b");
    let mut later = Producer::new(&name, Version::One);
    run(&mut later, &nodes[..1], &[Init]).await;
    b.to_nodes.cable.set_cut(false);

    let answer = waiting.receive::<InitProducerIdRequest>().await.unwrap();
    assert!(is_retried(error(answer.error_code)), "{answer:?}");
    run(&mut later, &nodes, &[write(0, "later"), Commit]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tx_25_a_delete_or_a_release_at_one_node_frees_an_id_at_another() {
    let mut cluster = Surroundings::new();
    cluster.access = Access::Users;
    let nodes = [cluster.join("a").await, cluster.join("b").await];
    let session = nodes[0].broker.session(Caller::anybody());
    spread(&session, "t", nodes.len()).await;
    for user in ["ann", "bob", "cat"] {
        let grants = serde_json::json!([
            { "action": "produce", "patterns": ["t"] },
            { "action": "consume", "patterns": ["t"] },
        ]);
        let grants = serde_json::from_value(grants).unwrap();
        let new = NewUser {
            name: user.to_owned(),
            password: user.into(),
            grants,
            limits: GivenUserLimits::default(),
        };
        session.create_user(new).await.unwrap();
    }
    let name = name_at(&session, "kafka-txn.", "b").await;
    let mut producer = Producer::new(&name, Version::Two);
    let begin = |value: &str| [Init, write(0, value), write(1, value)];
    run_as(Some("ann"), &mut producer, &nodes, &begin("of ann")).await;

    session.delete_user("ann").await.unwrap();
    run_as(Some("bob"), &mut producer, &nodes, &begin("of bob")).await;
    let refusal = producer.take(&mut connect(Some("cat"), &nodes[1]).await, &Init).await;
    assert_eq!(refusal, Some(TransactionalIdAuthorizationFailed));
    assert!(session.release_transactional_id(&name).await.unwrap());
    run_as(Some("cat"), &mut producer, &nodes, &begin("of cat")).await;
    run_as(Some("cat"), &mut producer, &nodes, &[Commit]).await;

    for (partition, owner) in (0..).zip(session.owners("t").await.unwrap()) {
        let node = &nodes[usize::from(*owner.unwrap().member.id == *"b")];
        let client = &mut connect(Some("cat"), node).await;
        until(async || client.is_stable(partition).await).await;
        assert_eq!(client.committed_values(partition).await, ["of cat"]);
    }
}
