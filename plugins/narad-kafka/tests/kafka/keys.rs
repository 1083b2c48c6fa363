//! A key has one partition, whichever protocol writes it.

use std::{collections::BTreeSet, time::Duration};

use kafka_protocol::ResponseError::InvalidRecord;
use narad_broker::{
    BrokerError, ChildOf, Consume, DeliverTime, Message, NewTopic, PartitionId, Redrive, TableChange,
    TopicEdit,
};
use serde_json::{Value, json};

use crate::{
    produce::keyed,
    rig::{Batch, Bed, Client, PATIENCE, fetch_request, fetched, produce_request},
};

/// The partitions, of three, that Kafka's clients pick for the keys `key-0` to `key-23`.
const JAVA: &str = "102202211021211010201012";
const LIBRDKAFKA: &str = "020210220201200000201010";
const SARAMA: &str = "012020121220011220122012";
/// Those of a program that picks them itself.
const CHOSEN: &str = "012012012012012012012012";

fn keys(partitions: &str) -> impl Iterator<Item = (String, i32)> {
    partitions.bytes().enumerate().map(|(number, digit)| (format!("key-{number}"), (digit - b'0').into()))
}

fn differences(one: &str, other: &str) -> usize {
    one.bytes().zip(other.bytes()).filter(|(one, other)| one != other).count()
}

fn value(key: &str) -> Message {
    Message { key: key.to_owned().into(), payload: "x".into(), ..Message::default() }
}

fn tombstone(key: &str) -> Message {
    Message { key: key.to_owned().into(), is_tombstone: true, ..Message::default() }
}

fn policy() -> TableChange {
    TableChange::default().set_compaction(Some(&json!("latest"))).clone()
}

async fn create_compacted(bed: &Bed, name: &str) {
    bed.session
        .create_topic(NewTopic { name: name.to_owned(), table: policy(), ..NewTopic::default() })
        .await
        .unwrap();
}

async fn edit(bed: &Bed, table: TableChange, settings: Value) {
    let edit = TopicEdit { settings: serde_json::from_value(settings).unwrap(), ..TopicEdit::default() };
    bed.session.update_table(&bed.session.topic("t").await.unwrap(), table, edit).await.unwrap();
}

async fn send(bed: &Bed, message: Message) -> Result<(), BrokerError> {
    bed.session.producer("t").unwrap().produce_batch(vec![message]).await.map(drop)
}

async fn send_all(bed: &Bed, message: fn(&str) -> Message) {
    for (key, _) in keys(CHOSEN) {
        send(bed, message(&key)).await.unwrap();
    }
}

/// Produces each key to its partition. Returns the messages of the refusals.
async fn produce(client: &mut Client, partitions: &str) -> Vec<String> {
    let mut refusals = Vec::new();
    for (key, partition) in keys(partitions) {
        client.send(9, produce_request("t", &[(partition, Batch::of(&[keyed(&key, "x")]))])).await;
        let answer = client.batch_answer().await;
        if answer.error_code != 0 {
            assert_eq!(answer.error_code, InvalidRecord.code());
            refusals.push(answer.error_message.unwrap().to_string());
        }
    }
    refusals
}

/// Returns each key with each partition that has it.
async fn places(bed: &Bed, client: &mut Client) -> BTreeSet<(String, i32)> {
    let mut places = BTreeSet::new();
    for partition in 0..3 {
        // This waits for the messages that are on their way.
        bed.session.bounds_here("t", PartitionId(partition as u32)).await.unwrap();
        let answer = client.fetch_all(fetch_request(&[("t", partition, 0)])).await.remove(0);
        for record in fetched(&answer.records).records {
            places.insert((String::from_utf8(record.key.unwrap().into()).unwrap(), partition));
        }
    }
    places
}

/// Creates the topic `t`: `plain`, `ordered` or `compacted`.
async fn create(bed: &Bed, kind: &str) {
    match kind {
        "compacted" => create_compacted(bed, "t").await,
        _ => bed.create_topic_with("t", json!({"ordered": kind == "ordered"})).await,
    }
}

async fn hash_of(bed: &Bed) -> &'static str {
    bed.session.key_hash(&bed.session.topic("t").await.unwrap()).unwrap()
}

async fn purge(bed: &Bed, is_dry_run: bool) {
    bed.session.purge_topic(&bed.session.topic("t").await.unwrap(), is_dry_run).await.unwrap();
}

fn assert_refused(outcome: Result<(), BrokerError>, words: &str) {
    let refusal = outcome.unwrap_err().to_string();
    assert!(refusal.contains(words), "{refusal}");
}

#[tokio::test]
async fn tombstones_follow_the_hash_of_a_kafka_producer_also_after_a_crash() {
    for partitions in [JAVA, LIBRDKAFKA, SARAMA] {
        let bed = Bed::start().await;
        create_compacted(&bed, "t").await;
        assert_eq!(produce(&mut bed.client().await, partitions).await, [""; 0]);
        let bed = bed.crash().await;

        send_all(&bed, tombstone).await;

        assert_eq!(places(&bed, &mut bed.client().await).await, keys(partitions).collect());
    }
}

#[tokio::test]
async fn messages_follow_a_kafka_producer_in_a_topic_without_a_policy() {
    let bed = Bed::start().await;
    bed.create_topic("t", 3).await;
    let mut client = bed.client().await;
    produce(&mut client, LIBRDKAFKA).await;

    send_all(&bed, value).await;

    assert_eq!(places(&bed, &mut client).await, keys(LIBRDKAFKA).collect());
}

#[tokio::test]
async fn only_an_ordered_topic_refuses_a_producer_that_comes_second() {
    for kind in ["plain", "ordered", "compacted"] {
        let bed = Bed::start().await;
        create(&bed, kind).await;
        let mut client = bed.client().await;
        send_all(&bed, value).await;

        let of_java = produce(&mut client, JAVA).await;
        let refusals = produce(&mut client, LIBRDKAFKA).await;
        let named = send(&bed, Message { partition: Some(PartitionId(0)), ..value("key-0") }).await;

        assert_eq!(of_java, [""; 0], "a new topic has the hash of Java's client");
        if kind == "ordered" {
            assert_eq!(refusals.len(), differences(JAVA, LIBRDKAFKA));
            assert_refused(named, "belongs in partition 1, not 0");
            assert_eq!(places(&bed, &mut client).await, keys(JAVA).collect());
        } else {
            assert_eq!((refusals.len(), named.ok(), hash_of(&bed).await), (0, Some(()), "none"));
        }
    }
}

#[tokio::test]
async fn a_plain_topic_without_a_hash_goes_on_with_that_of_java() {
    let bed = Bed::start().await;
    create(&bed, "plain").await;
    let mut client = bed.client().await;
    produce(&mut client, LIBRDKAFKA).await;
    produce(&mut client, CHOSEN).await;

    send_all(&bed, value).await;

    let expected = [LIBRDKAFKA, CHOSEN, JAVA].into_iter().flat_map(keys).collect();
    assert_eq!(places(&bed, &mut client).await, expected);
}

#[tokio::test]
async fn a_purge_lets_a_topic_take_another_hash_also_after_a_crash() {
    for kind in ["plain", "ordered", "compacted"] {
        let bed = Bed::start().await;
        create(&bed, kind).await;
        produce(&mut bed.client().await, SARAMA).await;
        purge(&bed, true).await;
        assert_eq!(hash_of(&bed).await, "fnv1a");

        purge(&bed, false).await;

        let bed = bed.crash().await;
        assert_eq!(hash_of(&bed).await, "murmur2");
        assert_eq!(produce(&mut bed.client().await, LIBRDKAFKA).await, [""; 0]);
        assert_eq!(hash_of(&bed).await, "crc32");
    }
}

#[tokio::test]
async fn a_grown_topic_refuses_no_producer_that_still_has_the_old_partitions() {
    let bed = Bed::start().await;
    bed.create_topic("t", 3).await;
    send_all(&bed, value).await;

    edit(&bed, TableChange::default(), json!({"partitions": 4})).await;

    send_all(&bed, value).await;
    assert_eq!(produce(&mut bed.client().await, JAVA).await, [""; 0]);
}

#[tokio::test]
async fn an_ordered_topic_with_few_keys_refuses_a_second_hash_and_names_the_setting_of_its_own() {
    for (own, other, setting) in [
        (JAVA, LIBRDKAFKA, "partitioner=murmur2_random"),
        (LIBRDKAFKA, JAVA, "partitioner=consistent_random"),
        (SARAMA, JAVA, "partitioner=fnv1a_random"),
    ] {
        let bed = Bed::start().await;
        create(&bed, "ordered").await;
        let mut client = bed.client().await;
        produce(&mut client, &own[..8]).await;

        let refusals = produce(&mut client, &other[..8]).await;

        assert!(refusals[0].contains(setting), "{refusals:?}");
        assert_eq!(places(&bed, &mut client).await, keys(&own[..8]).collect());
    }
}

#[tokio::test]
async fn producers_that_pick_partitions_are_not_refused_among_themselves() {
    let bed = Bed::start().await;
    bed.create_topic("t", 3).await;
    let mut client = bed.client().await;

    for partitions in [JAVA, LIBRDKAFKA, CHOSEN] {
        assert_eq!(produce(&mut client, partitions).await, [""; 0]);
    }
}

#[tokio::test]
async fn a_changelog_takes_any_partition_and_the_broker_then_picks_none() {
    let bed = Bed::start().await;
    create_compacted(&bed, "t").await;
    let mut client = bed.client().await;
    produce(&mut client, JAVA).await;

    let refusals = produce(&mut client, CHOSEN).await;

    assert_eq!(refusals, [""; 0]);
    assert_refused(send(&bed, tombstone("key-1")).await, "name the partition");
    assert_refused(send(&bed, value("key-1")).await, "name the partition");
    send(&bed, Message { partition: Some(PartitionId(1)), ..tombstone("key-1") }).await.unwrap();
}

#[tokio::test]
async fn a_late_policy_takes_tombstones_unless_the_topic_has_grown() {
    for (is_from_kafka, grows) in [(false, false), (false, true), (true, false), (true, true)] {
        let bed = Bed::start().await;
        bed.create_topic("t", 3).await;
        match is_from_kafka {
            true => drop(produce(&mut bed.client().await, JAVA).await),
            false => send_all(&bed, value).await,
        }
        if grows {
            edit(&bed, TableChange::default(), json!({"partitions": 4})).await;
        }
        edit(&bed, policy(), json!({})).await;

        let deleted = send(&bed, tombstone("key-1")).await;

        match grows {
            true => assert_refused(deleted, "erase the key"),
            false => {
                assert_eq!((deleted.ok(), places(&bed, &mut bed.client().await).await.len()), (Some(()), 24));
            }
        }
        send(&bed, value("key-1")).await.unwrap();
    }
}

#[tokio::test]
async fn copies_follow_the_hash_of_their_child() {
    for is_new in [false, true] {
        let bed = Bed::start().await;
        bed.create_topic("parent", 3).await;
        let parent = bed.session.topic("parent").await.unwrap();
        let mut client = bed.client().await;
        let (own, other) = if is_new { (JAVA, LIBRDKAFKA) } else { (LIBRDKAFKA, JAVA) };
        if is_new {
            let parent = Some(ChildOf { parent, delay_ms: 0 });
            bed.session
                .create_topic(NewTopic { name: "t".to_owned(), parent, ..NewTopic::default() })
                .await
                .unwrap();
        } else {
            bed.create_topic("t", 3).await;
            produce(&mut client, &own[..12]).await;
            bed.session.attach(&parent, &bed.session.topic("t").await.unwrap(), 0).await.unwrap();
        }

        let messages = keys(own).map(|(key, _)| value(&key)).collect();
        bed.session.producer("parent").unwrap().produce_batch(messages).await.unwrap();

        let consumer = bed.session.consumer("t").unwrap();
        for _ in 0..if is_new { 24 } else { 36 } {
            assert_eq!(
                consumer.consume(Consume { wait: PATIENCE, ..Consume::default() }).await.unwrap().len(),
                1
            );
        }
        assert_eq!(places(&bed, &mut client).await, keys(own).collect());
        let hash = hash_of(&bed).await;
        assert_eq!(produce(&mut client, other).await, [""; 0]);
        assert_eq!(hash_of(&bed).await, hash, "later copies go where the earlier ones are");
        purge(&bed, false).await;
        assert_eq!(hash_of(&bed).await, hash);
    }
}

#[tokio::test]
async fn a_compacted_topic_with_an_unknown_hash_cannot_become_a_child() {
    let bed = Bed::start().await;
    create_compacted(&bed, "parent").await;
    create(&bed, "compacted").await;
    produce(&mut bed.client().await, CHOSEN).await;
    let parent = bed.session.topic("parent").await.unwrap();

    let attached = bed.session.attach(&parent, &bed.session.topic("t").await.unwrap(), 0).await;

    assert_refused(attached.map(drop), "use a new topic");
}

#[tokio::test]
async fn a_redrive_returns_each_message_to_its_partition() {
    let bed = Bed::start().await;
    bed.create_topic("dead", 2).await;
    bed.create_topic_with("t", json!({"dead_letter": "dead"})).await;
    produce(&mut bed.client().await, CHOSEN).await;
    let consumer = bed.session.consumer("t").unwrap();
    let next =
        async || consumer.consume(Consume { wait: PATIENCE, ..Consume::default() }).await.unwrap().remove(0);
    for _ in keys(CHOSEN) {
        consumer.reject(next().await.receipt, None).await.unwrap();
    }

    let moved = bed.session.consumer("dead").unwrap().redrive(Redrive::up_to(100)).await.unwrap();

    let mut places = BTreeSet::new();
    for _ in 0..moved {
        let delivery = next().await;
        places.insert((String::from_utf8(delivery.record.key.into()).unwrap(), delivery.partition.0 as i32));
    }
    assert_eq!(places, keys(CHOSEN).collect());
}

#[tokio::test]
async fn no_delayed_value_can_come_after_the_tombstone_of_its_key() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    let hour = Duration::from_secs(3600);
    let delayed = Message { deliver: Some(DeliverTime::After(hour)), ..value("k") };
    send(&bed, delayed.clone()).await.unwrap();

    edit(&bed, policy(), json!({})).await;
    let bed = bed.restart().await;

    assert_refused(send(&bed, delayed.clone()).await, "without a delay");
    assert_refused(send(&bed, tombstone("k")).await, "wait until they are due");
    bed.clock.advance(hour);
    send(&bed, tombstone("k")).await.unwrap();
    edit(&bed, TableChange::default().set_compaction(None).clone(), json!({})).await;
    send(&bed, delayed).await.unwrap();
    edit(&bed, policy(), json!({})).await;
    assert_refused(send(&bed, tombstone("k")).await, "wait until they are due");
}
