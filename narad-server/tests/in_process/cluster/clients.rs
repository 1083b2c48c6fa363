//! What clients get from a cluster.

use std::time::Duration;

use futures_util::future::join_all;
use narad_cluster::Network;
use narad_server::broker::{
    BrokerError, Consume, ErrorKind, GroupStart, IdempotencyKey, Message, NewTopic, PartitionId,
    PartitionStatus, Settle, TopicEdit,
};
use serde_json::{from_value, json};
use tokio::time::sleep;

use crate::{
    cluster::support::{
        NODES, calm, create, kill, message, partition_at, payload, produce, receive, request, start, stored,
        until,
    },
    sim_cluster::{PATIENCE, Point, simulate},
};

#[test]
fn cl_02_waiting_consumers_are_silent_each_gets_a_message_and_acks_it_at_another_node() {
    simulate(async {
        let cluster = start(calm()).await;
        create(&cluster.session("a"), "t", json!({})).await;
        let wait = |index: usize| {
            let session = cluster.session(NODES[index % 3]);
            tokio::spawn(async move {
                session.consumer("t").unwrap().consume(Consume { max: 1, ..request(PATIENCE) }).await
            })
        };
        let waiting: Vec<_> = (0..30).map(wait).collect();
        until("no node calls another for a second", async || {
            let before = cluster.network.calls();
            sleep(Duration::from_secs(1)).await;
            cluster.network.calls() == before
        })
        .await;
        assert!(waiting.iter().all(|consumer| !consumer.is_finished()));

        for number in 0..30 {
            produce(&cluster.session("b"), number, None).await.unwrap();
        }

        let mut payloads = Vec::new();
        for (index, deliveries) in join_all(waiting).await.into_iter().enumerate() {
            let [delivery] = &deliveries.unwrap().unwrap()[..] else {
                panic!("consumer {index} has starved")
            };
            assert_eq!(delivery.deliveries, 1, "a surplus lease is no delivery");
            cluster
                .session(NODES[(index + 1) % 3])
                .consumer("t")
                .unwrap()
                .settle(delivery.receipt, Settle::Ack)
                .await
                .unwrap();
            payloads.push(payload(delivery).parse::<u32>().unwrap());
        }
        payloads.sort_unstable();
        assert_eq!(payloads, Vec::from_iter(0..30));
    });
}

#[test]
fn cl_03_cl_09_all_nodes_name_the_same_owners_and_count_the_whole_cluster() {
    simulate(async {
        let cluster = start(calm()).await;
        create(&cluster.session("c"), "t", json!({})).await;
        let new = NewTopic {
            name: "one".to_owned(),
            settings: from_value(json!({"partitions": 4})).unwrap(),
            spread: Some(false),
            ..NewTopic::default()
        };
        assert_eq!(cluster.session("b").create_topic(new).await.unwrap().shards().len(), 1);
        for (number, node) in NODES.into_iter().enumerate() {
            produce(&cluster.session(node), number, Some(PartitionId(number as u32))).await.unwrap();
        }
        assert_eq!(stored(&cluster).await, 3);

        let mut seen = Vec::new();
        for node in NODES {
            let reports = cluster.session(node).describe("t", None, None).await.unwrap().partitions;
            seen.push(Vec::from_iter(reports.into_iter().map(|report| report.owner.unwrap().id.to_string())));
            let topics = cluster.session(node).activity(0).await.topics;
            let of_topic = topics.iter().find(|one| &*one.topic == "t").unwrap();
            assert_eq!((of_topic.produced, of_topic.lag), (3, Some(3)));
        }
        assert!(seen.iter().all(|owners| *owners == seen[0]));
        seen[0].sort();
        assert_eq!(seen[0], NODES);
    });
}

#[test]
fn cl_04_cl_05_cl_07_cl_09_only_what_needs_a_dead_node_is_refused() {
    simulate(async {
        let mut cluster = start(calm()).await;
        let session = cluster.session("b");
        let (topic, child) =
            (create(&session, "t", json!({})).await, create(&session, "child", json!({})).await);
        let ordered = create(&session, "ordered", json!({"ordered": true})).await;
        let (alive, dead) = (partition_at(&cluster, &topic, "a"), partition_at(&cluster, &topic, "c"));
        cluster.kill("c");
        until("c takes no calls", async || cluster.network.call("c", Default::default()).await.is_err())
            .await;

        let (consumer, producer) = (session.consumer("t").unwrap(), session.producer("t").unwrap());
        let keyed = |number: u32| {
            producer.produce(Message { key: number.to_string().into(), ..message(number, None) })
        };
        // Of so many keys, some lead to the dead node.
        let once = join_all((0..20).map(async |number: u32| {
            let key = IdempotencyKey::new(&number.to_string(), []).unwrap();
            session.producer("child").unwrap().idempotent(key).produce(message(number, None)).await.err()
        }));
        let in_order = join_all((0..20).map(async |number: u32| {
            let keyed = Message { key: number.to_string().into(), ..message(number, None) };
            session.producer(&ordered.name).unwrap().produce(keyed).await.err()
        }));
        let refusals = async {
            let (once, in_order, named, batch, group, attach) = tokio::join!(
                once,
                in_order,
                produce(&session, "named", Some(dead)),
                producer.produce_batch(vec![message("part", Some(alive)), message("part", Some(dead))]),
                consumer.create_group("latest", GroupStart::Latest),
                session.attach(&topic, &child, 0),
            );
            [
                once.into_iter().flatten().next(),
                in_order.into_iter().flatten().next(),
                named.err(),
                batch.err(),
                group.err(),
                attach.err(),
            ]
        };
        let free = join_all((0..6).map(|number| produce(&session, number, None)));
        let (refusals, free, keyed) = tokio::join!(refusals, free, join_all((6..26).map(keyed)));

        assert!(free.iter().all(Result::is_ok) && keyed.iter().any(Result::is_ok), "{free:?} {keyed:?}");
        let with_key = (6..).zip(&keyed).filter(|(_, outcome)| outcome.is_ok()).map(|(number, _)| number);
        let accepted: Vec<u32> = (0..6).chain(with_key).collect();
        let keyed = keyed.into_iter().find_map(Result::err);
        for refusal in refusals.into_iter().chain([keyed]).map(Option::unwrap) {
            assert!(
                refusal.kind() == ErrorKind::Unavailable && refusal.to_string().contains("node c"),
                "{refusal}"
            );
        }
        consumer.create_group("earliest", GroupStart::Earliest).await.unwrap();
        for report in session.describe("t", None, None).await.unwrap().partitions {
            let is_away = report.status == PartitionStatus::Unavailable && report.reason.is_some();
            assert_eq!(is_away, report.partition == dead);
        }
        assert_eq!(receive(&session, &accepted).await.len(), accepted.len());
        assert_eq!(stored(&cluster).await, accepted.len() as u64, "nothing of the refused batch is kept");
    });
}

#[test]
fn cl_06_an_idempotency_key_holds_through_any_node_and_over_a_takeover() {
    simulate(async {
        let mut cluster = start(calm()).await;
        create(&cluster.session("a"), "t", json!({})).await;
        let send = async |session: narad_server::broker::Session, key: u32, content: &str| {
            let key = IdempotencyKey::new(&key.to_string(), [content.as_bytes()]).unwrap();
            session.producer("t").unwrap().idempotent(key).produce(message(content, None)).await
        };
        for (key, node) in (0..6).flat_map(|key| NODES.map(|node| (key, node))) {
            send(cluster.session(node), key, "same").await.unwrap();
        }

        kill(&mut cluster, "a").await;

        for key in 0..6 {
            send(cluster.session("b"), key, "same").await.unwrap();
            assert!(matches!(send(cluster.session("c"), key, "other").await, Err(BrokerError::KeyReused(_))));
        }
        let batch = async |partitions: u32| {
            let key = IdempotencyKey::new("batch", [&partitions.to_be_bytes()[..]]).unwrap();
            let messages = (0..partitions).map(|partition| message("part", Some(PartitionId(partition))));
            cluster
                .session("b")
                .producer("t")
                .unwrap()
                .idempotent(key)
                .produce_batch(messages.collect())
                .await
        };
        batch(1).await.unwrap();
        assert!(matches!(batch(3).await, Err(BrokerError::KeyReused(_))));
        assert_eq!(stored(&cluster).await, 7);
    });
}

#[test]
fn cl_07_a_group_expires_only_if_no_node_has_used_it() {
    simulate(async {
        let mut cluster = calm();
        cluster.config.topic.group_expiry_ms = 3000;
        let cluster = start(cluster).await;
        let session = cluster.session("b");
        let topic = create(&session, "t", json!({})).await;
        let (consumer, partition) =
            (session.consumer("t").unwrap(), Some(partition_at(&cluster, &topic, "c")));
        for name in ["used", "unused"] {
            consumer.create_group(name, GroupStart::Latest).await.unwrap();
        }
        let names = async || {
            Vec::from_iter(consumer.groups().await.unwrap().into_iter().map(|group| group.name.to_string()))
        };

        let used = session.consumer("t").unwrap().in_group("used", GroupStart::Latest);
        let unused_expires = async {
            until("the unused group expires", async || names().await.len() < 2).await;
            sleep(Duration::from_secs(2)).await;
        };
        tokio::select! {
            ended = used.consume(Consume { partition, ..request(PATIENCE) }) => panic!("the group in use has ended: {ended:?}"),
            () = unused_expires => assert_eq!(names().await, ["used"]),
        }
    });
}

#[test]
fn cl_08_rates_count_at_each_node_and_stored_bytes_in_the_whole_cluster() {
    simulate(async {
        let cluster = start(calm()).await;
        let is_over_quota = |sent: Result<(), BrokerError>| matches!(sent, Err(BrokerError::Quota(_)));
        let slow = create(&cluster.session("a"), "slow", json!({"max_messages_per_second": 1})).await;
        let partition = Some(partition_at(&cluster, &slow, "a"));
        for node in NODES {
            let session = cluster.session(node);
            let producer = session.producer("slow").unwrap();
            producer.produce(message("the share of this node", partition)).await.unwrap();
            let more = join_all((0..10).map(|number| producer.produce(message(number, partition)))).await;
            assert!(more.into_iter().any(is_over_quota), "{node} has no limit");
        }

        let topic = create(&cluster.session("a"), "t", json!({"max_bytes": 2 << 20, "codec": "none"})).await;
        // No shard alone is over the quota, and the one at c has nothing.
        for node in ["a", "b", "a", "b"] {
            _ = produce(
                &cluster.session(node),
                "x".repeat(600 << 10),
                Some(partition_at(&cluster, &topic, node)),
            )
            .await;
        }
        let partition = Some(partition_at(&cluster, &topic, "c"));
        until("c refuses too", async || is_over_quota(produce(&cluster.session("c"), "x", partition).await))
            .await;
    });
}

#[test]
fn cl_06_a_repeat_after_a_growth_stores_what_the_first_attempt_did_not() {
    simulate(async {
        let cluster = start(calm()).await;
        let session = cluster.session("a");
        let topic = create(&session, "t", json!({})).await;
        let send = async |numbers: std::ops::Range<u32>| {
            let messages =
                numbers.map(|number| Message { key: number.to_string().into(), ..message(number, None) });
            let producer = session.producer("t").unwrap().idempotent(IdempotencyKey::new("key", []).unwrap());
            producer.produce_batch(messages.collect()).await.unwrap();
        };
        // As if the other parts had not been stored.
        send(0..2).await;

        let settings = serde_json::from_value(json!({ "partitions": 5 })).unwrap();
        session.update_topic(&topic, TopicEdit { settings, ..TopicEdit::default() }).await.unwrap();
        send(0..30).await;

        assert_eq!(stored(&cluster).await, 32);
    });
}

#[test]
fn a_client_that_has_closed_its_sending_side_gets_the_message_that_waits_at_another_node() {
    simulate(async {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let cluster = start(calm()).await;
        let (session, (addr, _serving)) =
            (cluster.session("a"), crate::cluster::local_commands::serve(&cluster).await);
        let partition = partition_at(&cluster, &create(&session, "t", json!({})).await, "c");
        let request =
            format!("GET /v1/topics/t/consume?partition={partition} HTTP/1.1\r\nhost: localhost\r\n\r\n");
        session.producer("t").unwrap().append(partition, vec![message("waits", None)]).await.unwrap();
        let (mut client, mut answer) = (tokio::net::TcpStream::connect(&addr).await.unwrap(), String::new());
        let leased = cluster.snares.set(Point::After("consume"));
        client.write_all(request.as_bytes()).await.unwrap();
        let on_its_way = leased.await;

        client.shutdown().await.unwrap();
        sleep(Duration::from_millis(200)).await;
        drop(on_its_way);

        client.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    });
}
