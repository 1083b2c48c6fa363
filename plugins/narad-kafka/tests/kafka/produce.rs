//! Produce without sequences.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::{
    ResponseError::{self, *},
    messages::{InitProducerIdRequest, ProduceRequest},
};
use narad_broker::{Action, ChildOf, Message, NewTopic, PartitionId, TableChange};
use narad_core::internal::testkit::{CallKind, Failure, Fault, Gate};
use serde_json::json;

use crate::rig::{Batch, Bed, Rec, produce_request, until};

fn refused(error: ResponseError) -> Result<i64, i16> {
    Err(error.code())
}

pub(crate) async fn create_compacted(bed: &Bed, name: &str) {
    let new = NewTopic {
        name: name.to_owned(),
        settings: serde_json::from_value(json!({"partitions": 1})).unwrap(),
        table: TableChange::default().set_compaction(Some(&json!("latest"))).clone(),
        ..NewTopic::default()
    };
    bed.session.create_topic(new).await.unwrap();
}

pub(crate) fn keyed(key: &str, value: &str) -> Rec {
    Rec { key: Some(key.to_owned().into()), ..Rec::of(value) }
}

#[tokio::test]
async fn ka_10_each_version_stores_records_as_they_are_and_answers_their_offset() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    let mut client = bed.client().await;
    let headers = [("b", Some("1")), ("A", None), ("b", Some(""))];
    let records = [
        Rec { key: None, value: None, timestamp: 5, headers: Vec::new() },
        Rec { key: Some(Bytes::new()), value: Some(Bytes::new()), timestamp: 3, headers: Vec::new() },
        Rec {
            headers: headers.map(|(name, value)| (name.into(), value.map(Bytes::from))).into(),
            ..keyed("k", "v")
        },
    ];

    for (version, offset) in (3..=9).zip((0..).step_by(3)) {
        let answer = client
            .call(version, produce_request("t", &[(0, Batch::of(&records)), (1, Batch::of(&records))]))
            .await;

        let [stored, unknown] = &*answer.responses[0].partition_responses else { panic!("{answer:?}") };
        assert_eq!((stored.error_code, stored.base_offset, stored.log_append_time_ms), (0, offset, -1));
        assert_eq!((unknown.index, unknown.error_code), (1, UnknownTopicOrPartition.code()));
        assert_eq!(client.get("t", offset).await.records, records);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ka_20_batches_keep_their_order_and_those_that_wait_share_an_fsync() {
    let bed = Bed::start().await;
    bed.create_topic("t", 2).await;
    let mut client = bed.client().await;
    client.put("t", Batch::of_values(&["first"])).await.unwrap();
    let gate = Gate::new();
    bed.disk.inject(Fault::hold(CallKind::SyncData, &gate).named("p00000/*.log").onwards());

    for number in 0..50 {
        // The first batch is so large that it goes straight to its partition.
        let value = number.to_string().repeat(if number == 0 { 100_000 } else { 1 });
        client.send_batch("t", Batch::of_values(&[&value]).by(7, 0, number)).await;
    }
    // The broker reads on while partition 0 commits, and partition 1 does not wait for it.
    client.send(9, produce_request("t", &[(1, Batch::of_values(&["other"]))])).await;
    until(async || bed.session.bounds_here("t", PartitionId(1)).await.unwrap().end.get() == 1).await;
    gate.open();

    for number in 0..50 {
        assert_eq!(client.put_answer().await, Ok(number + 1));
    }
    assert!(gate.arrived() <= 3, "{} fsyncs", gate.arrived());
}

#[tokio::test]
async fn ka_20_a_batch_never_overtakes_a_message_that_was_accepted() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    let mut client = bed.client().await;

    for round in 0..10 {
        let message = Message { payload: "v1".into(), ..Message::default() };
        bed.session.producer("t").unwrap().produce(message).await.unwrap();

        assert_eq!(client.put("t", Batch::of_values(&["kafka"])).await, Ok(2 * round + 1));
    }
}

#[tokio::test]
async fn ka_21_acks_1_is_durable_and_acks_0_gets_no_answer_but_a_close_after_an_error() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    let mut client = bed.client().await;
    let request =
        |topic, value, acks| produce_request(topic, &[(0, Batch::of_values(&[value]))]).with_acks(acks);

    client.send_unanswered(9, request("t", "none", 0)).await;
    let durable = client.call(9, request("t", "one", 1)).await;
    let wrong = client.call(9, request("t", "two", 2)).await;
    client.send_unanswered(9, request("missing", "none", 0)).await;

    assert_eq!(durable.responses[0].partition_responses[0].base_offset, 1);
    assert_eq!(wrong.responses[0].partition_responses[0].error_code, InvalidRequiredAcks.code());
    assert_eq!(client.receive_frame().await, None);
    let bed = bed.crash().await;
    assert_eq!(bed.client().await.get("t", 0).await.values(), ["none", "one"]);
}

#[tokio::test]
async fn ka_22_a_schema_names_the_refused_record_and_lets_only_a_null_value_pass() {
    let bed = Bed::start().await;
    let schema = Some(json!({"type": "integer"}).to_string());
    bed.session.create_topic(NewTopic { name: "t".into(), schema, ..NewTopic::default() }).await.unwrap();
    let mut client = bed.client().await;

    client.send_batch("t", Batch::of_values(&["1", "x"])).await;
    let answer = client.batch_answer().await;

    assert_eq!((answer.error_code, answer.record_errors[0].batch_index), (InvalidRecord.code(), 1));
    assert!(answer.error_message.unwrap().contains("schema"));
    assert_eq!(client.put("t", Batch::of_values(&[""])).await, refused(InvalidRecord));
    assert_eq!(client.put("t", Batch::of(&[Rec::of("1"), Rec { value: None, ..Rec::of("") }])).await, Ok(0));
}

#[tokio::test]
async fn ka_22_max_bytes_and_a_delay_child_are_policy_violations() {
    let bed = Bed::start().await;
    bed.create_topic_with("full", json!({"partitions": 1, "max_bytes": 1 << 20})).await;
    let parent = Some(ChildOf { parent: bed.session.topic("full").await.unwrap(), delay_ms: 1000 });
    bed.session.create_topic(NewTopic { name: "late".into(), parent, ..NewTopic::default() }).await.unwrap();
    let mut client = bed.client().await;
    let large = Batch::of_values(&[&"x".repeat(600_000)]);

    assert_eq!(client.put("full", large.clone().by(7, 0, 0)).await, Ok(0));
    assert_eq!(client.put("full", large.clone().by(7, 0, 1)).await, refused(PolicyViolation));
    assert_eq!(client.put("full", large.by(7, 0, 0)).await, Ok(0), "a repeat gets its first answer");
    assert_eq!(client.put("late", Batch::of_values(&["x"])).await, refused(PolicyViolation));
}

#[tokio::test]
async fn ka_22_a_rate_limit_delays_the_answer_and_sets_the_throttle_time() {
    let bed = Bed::start().await;
    bed.create_topic_with("t", json!({"partitions": 1, "max_messages_per_second": 100})).await;
    let mut client = bed.client().await;
    client.put("t", Batch::of_values(&["x"; 102])).await.unwrap();
    let mut other = bed.client().await;
    bed.create_topic("other", 1).await;

    // The first batch shows when the broker has come to the second one.
    let mut request = produce_request("other", &[(0, Batch::of_values(&["x"]))]);
    request.topic_data.extend(produce_request("t", &[(0, Batch::of_values(&["x"]))]).topic_data);
    client.send(9, request).await;
    until(async || !other.get("other", 0).await.records.is_empty()).await;
    assert_eq!(other.get("t", 102).await.records, []);
    bed.clock.advance(Duration::from_secs(1));
    let answer = client.receive::<ProduceRequest>().await.unwrap();

    assert_eq!(answer.responses[1].partition_responses[0].base_offset, 102);
    assert!(answer.throttle_time_ms > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn ka_22_a_failed_commit_can_be_tried_again_and_an_unknown_outcome_is_a_timeout() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    let mut client = bed.client().await;
    let batch = |first| Batch::of_values(&["x"]).by(7, 0, first);
    client.put("t", batch(0)).await.unwrap();

    for (failure, version, error) in [
        (Failure::NoSpace, 9, KafkaStorageError),
        (Failure::Io, 9, KafkaStorageError),
        (Failure::Io, 3, NotLeaderOrFollower),
    ] {
        bed.disk.inject(Fault::fail(CallKind::Write, failure).named("journal/*.log").onwards());
        let answer = client.call(version, produce_request("t", &[(0, batch(1))])).await;
        bed.disk.clear_faults();
        let answer = &answer.responses[0].partition_responses[0];
        assert_eq!(answer.error_code, error.code());
        assert!(!answer.error_message.as_deref().unwrap_or_default().contains("/data"));
    }
    let gate = Gate::new();
    bed.disk.inject(Fault::hold(CallKind::SyncData, &gate).named("journal/*.log").onwards());
    client.send(9, produce_request("t", &[(0, batch(1))]).with_timeout_ms(1)).await;
    assert_eq!(client.put_answer().await, refused(RequestTimedOut));
    client.send_batch("t", batch(1)).await;
    gate.open();

    assert_eq!(client.put_answer().await, Ok(1));
    assert_eq!(client.get("t", 0).await.offsets, [0, 1]);
}

#[tokio::test]
async fn ka_22_the_metrics_count_a_batch_once() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    let mut client = bed.client().await;

    for _ in 0..2 {
        client.put("t", Batch::of_values(&["ab", "c"]).by(7, 0, 0)).await.unwrap();
    }
    client.get("t", 1).await;

    let metrics = bed.metrics().await;
    let value = |name: &str| metrics.lines().find(|line| line.starts_with(name))?.rsplit(' ').next();
    assert_eq!(value("narad_messages_produced_total{"), Some("2"), "{metrics}");
    assert_eq!(value("narad_messages_consumed_total{"), Some("1"));
}

#[tokio::test]
async fn a_producer_without_a_transactional_id_gets_a_random_id() {
    let bed = Bed::start().await;
    let mut client = bed.client().await;
    let mut ids = std::collections::BTreeSet::new();

    for version in 0..=5 {
        let answer = client.call(version, InitProducerIdRequest::default().with_transactional_id(None)).await;

        assert_eq!((answer.error_code, answer.producer_epoch), (0, 0));
        assert!(answer.producer_id.0 >= 0 && ids.insert(answer.producer_id.0));
    }
}

#[tokio::test]
async fn ka_45_a_topic_with_latest_refuses_a_null_key_and_never_compacts_an_empty_one() {
    let bed = Bed::start().await;
    create_compacted(&bed, "t").await;
    let mut client = bed.client().await;
    let records = [keyed("", "a"), keyed("", "b"), keyed("k", "c"), keyed("k", "d")];

    assert_eq!(client.put("t", Batch::of(&[keyed("k", "v"), Rec::of("v")])).await, refused(InvalidRecord));
    assert_eq!(client.put("t", Batch::of(&records)).await, Ok(0));
    bed.session.compact(&bed.session.topic("t").await.unwrap()).await.unwrap();

    assert_eq!(client.get("t", 0).await.values(), ["a", "b", "d"]);
}

#[tokio::test]
async fn ka_71_each_topic_of_a_produce_needs_its_grant() {
    let bed = Bed::start_secure().await;
    bed.create_topic("own", 1).await;
    bed.create_topic("other", 1).await;
    let mut client = bed.user("ada", &[(Action::Produce, "own"), (Action::Consume, "other")]).await;

    assert_eq!(client.put("own", Batch::of_values(&["x"])).await, Ok(0));
    assert_eq!(client.put("other", Batch::of_values(&["x"])).await, refused(TopicAuthorizationFailed));
}
