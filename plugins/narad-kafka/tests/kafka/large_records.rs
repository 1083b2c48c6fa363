//! Records of up to 16 MiB reach every reader, within the budget for answers.

use kafka_protocol::{
    ResponseError::{InvalidRecord, MessageTooLarge},
    messages::FetchRequest,
};
use narad_broker::{
    BrokerError, ChildOf, Consume, Delivery, NewTopic, Offset, PartitionId, ReadRun, Redrive, Session,
    TableChange, security::Caller,
};
use serde_json::{Value, json};

use crate::{
    batches::COMPRESSIONS,
    cluster::Surroundings,
    memory::as_client,
    produce::keyed,
    rig::{Batch, Bed, Client, PATIENCE, Rec, fetch_request, fetched, until},
};

const MIB: usize = 1 << 20;
/// The value of the largest batch, if it has a key of one byte.
const LARGEST: usize = 16 * MIB - 75;

/// Returns a topic of one partition that takes the largest batches.
fn topic(name: &str, mut settings: Value) -> NewTopic {
    settings["partitions"] = 1.into();
    let mut table = TableChange::default();
    table.set("kafka.max.message.bytes", Some(i32::MAX.to_string()));
    let settings = serde_json::from_value(settings).unwrap();
    NewTopic { name: name.to_owned(), settings, table, ..NewTopic::default() }
}

fn batch(key: &str, bytes: usize) -> Batch {
    Batch::of(&[Rec { value: Some(vec![b'x'; bytes].into()), ..keyed(key, "") }])
}

async fn lease(session: &Session, topic: &str) -> Result<Delivery, BrokerError> {
    let consume = Consume { wait: PATIENCE, max: 10, max_bytes: MIB, ..Consume::default() };
    Ok(session.consumer(topic)?.consume(consume).await?.remove(0))
}

/// Returns the sizes of the values that a fetch with Java's default limit gets.
async fn fetch(client: &mut Client, topic: &str, offset: i64) -> Vec<usize> {
    let mut request = fetch_request(&[(topic, 0, offset)]);
    request.topics[0].partitions[0].partition_max_bytes = 1 << 20;
    let records = fetched(&client.fetch_all(request).await[0].records).records;
    records.iter().map(|record| record.value.as_ref().unwrap().len()).collect()
}

#[tokio::test]
async fn ka_12_the_largest_record_survives_a_power_loss_and_a_fetch_gets_it_and_the_next() {
    // The least that the configuration takes.
    let bed = Bed::start_with(|broker, _| broker.max_request_memory_bytes = Some(64 << 20)).await;
    bed.session.create_topic(topic("t", json!({}))).await.unwrap();
    let mut client = bed.client().await;
    assert_eq!(batch("k", LARGEST).encode().len(), 16 * MIB);

    for (number, bytes) in (0..).zip([1, LARGEST, 2]) {
        client.put("t", batch("k", bytes).by(7, 0, number)).await.unwrap();
    }
    client.send_batch("t", batch("k", LARGEST + 1)).await;

    let refusal = client.batch_answer().await;
    assert_eq!(refusal.error_code, MessageTooLarge.code());
    assert!(refusal.error_message.unwrap().ends_with("takes 16777216 (Narad's limit for any topic)"));
    let bed = bed.crash().await;
    let mut client = bed.client().await;
    for (offset, bytes) in (0..).zip([1, LARGEST, 2]) {
        assert_eq!(fetch(&mut client, "t", offset).await, [bytes]);
    }
}

#[tokio::test]
async fn ka_12_max_message_bytes_counts_a_record_as_it_is_sent() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    let mut client = bed.client().await;
    let plain = batch("k", 2 * MIB);
    let (_, attributes, zstd) = COMPRESSIONS[4];
    let compressed = Batch { attributes, body: zstd(&plain.body), ..plain.clone() };

    assert_eq!(client.put("t", plain).await, Err(MessageTooLarge.code()));
    assert_eq!(client.put("t", compressed).await, Ok(0));

    assert_eq!(fetch(&mut client, "t", 0).await, [2 * MIB]);
}

#[tokio::test]
async fn ka_22_the_largest_record_reaches_a_child_and_dead_letters_and_comes_back() {
    let bed = Bed::start().await;
    bed.create_topic("dead", 1).await;
    let parent = bed.session.create_topic(topic("t", json!({"dead_letter": "dead"}))).await.unwrap();
    let parent = Some(ChildOf { parent, delay_ms: 0 });
    bed.session.create_topic(NewTopic { parent, ..topic("child", json!({})) }).await.unwrap();
    bed.client().await.put("t", batch("k", LARGEST)).await.unwrap();

    let first = lease(&bed.session, "t").await.unwrap();
    bed.session.consumer("t").unwrap().reject(first.receipt, None).await.unwrap();
    let moved = bed.session.consumer("dead").unwrap().redrive(Redrive::up_to(1)).await.unwrap();

    assert_eq!(moved, 1);
    assert_eq!(lease(&bed.session, "t").await.unwrap().record.payload.len(), LARGEST);
    assert_eq!(lease(&bed.session, "child").await.unwrap().record.payload.len(), LARGEST);
}

#[tokio::test]
async fn ka_22_compaction_keeps_and_removes_large_records() {
    let bed = Bed::start().await;
    let mut compacted = topic("t", json!({}));
    compacted.table.set_compaction(Some(&json!("latest")));
    let compacted = bed.session.create_topic(compacted).await.unwrap();
    let mut client = bed.client().await;
    for (key, bytes) in [("a", 5 * MIB), ("b", LARGEST), ("a", 1)] {
        client.put("t", batch(key, bytes)).await.unwrap();
    }

    bed.session.compact(&compacted).await.unwrap();

    assert_eq!(fetch(&mut client, "t", 0).await, [LARGEST]);
    assert_eq!(fetch(&mut client, "t", 2).await, [1]);
}

#[tokio::test]
async fn ka_22_a_schema_checks_a_large_record_unless_its_values_take_too_much_memory() {
    let bed = Bed::start().await;
    let schema = Some(json!({"type": "array"}).to_string());
    bed.session.create_topic(NewTopic { schema, ..topic("t", json!({})) }).await.unwrap();
    let mut client = bed.client().await;
    let long_text = json!(["x".repeat(3 * MIB)]).to_string();
    let many_objects = format!("[{}0]", r#"{"":0},"#.repeat(300_000));

    assert_eq!(client.put("t", Batch::of_values(&[&long_text])).await, Ok(0));
    client.send_batch("t", Batch::of_values(&["[]", &many_objects])).await;

    let refusal = client.batch_answer().await;
    assert_eq!((refusal.error_code, refusal.record_errors[0].batch_index), (InvalidRecord.code(), 1));
    assert!(refusal.error_message.unwrap().contains("more than 200 MiB of memory"));
}

#[tokio::test]
async fn ka_05_a_large_record_waits_for_room_among_the_unsent_answers_of_its_reader() {
    let bed = Bed::start_with(|broker, _| broker.max_request_memory_bytes = Some(16 << 20)).await;
    bed.session.create_topic(topic("t", json!({}))).await.unwrap();
    let mut client = bed.client().await;
    client.put("t", batch("k", 3 * MIB)).await.unwrap();
    let session = as_client(&bed);
    let consumer = session.consumer("t").unwrap();
    let run = ReadRun { partition: PartitionId(0), from: Offset::ZERO, max: 1, max_bytes: 1, wait: PATIENCE };
    let unsent = session.count_response(vec![0; 6 * MIB]);

    let refusals = [
        lease(&session, "t").await.err(),
        consumer.read_run(run).await.err(),
        consumer.replay(PartitionId(0), Offset::ZERO).await.err(),
    ];
    let empty = client.call::<FetchRequest>(12, fetch_request(&[("t", 0, 0)])).await;

    assert!(refusals.iter().all(|one| matches!(one, Some(BrokerError::NoMemory))), "{refusals:?}");
    assert!(empty.responses.is_empty() && empty.throttle_time_ms > 0);
    drop(unsent);
    assert_eq!(lease(&session, "t").await.unwrap().deliveries, 1);
    assert_eq!(fetch(&mut client, "t", 0).await, [3 * MIB]);
}

#[tokio::test]
async fn ka_05_a_record_above_the_budget_of_its_reader_is_read() {
    let bed = Bed::start_with(|broker, _| broker.max_request_memory_bytes = Some(4 << 20)).await;
    bed.create_topic("t", 1).await;
    let mut client = bed.client().await;
    let plain = batch("k", 3 * MIB);
    let (_, attributes, zstd) = COMPRESSIONS[4];
    client.put("t", Batch { attributes, body: zstd(&plain.body), ..plain }).await.unwrap();

    assert_eq!(fetch(&mut client, "t", 0).await, [3 * MIB]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ka_81_the_largest_record_goes_through_the_bucket_and_to_a_reader_at_each_node() {
    let cluster = Surroundings::new();
    let owner = cluster.join("a").await;
    let session = owner.broker.session(Caller::anybody());
    until(async || session.create_topic(topic("t", json!({}))).await.is_ok()).await;
    let mut client = Client::connect(owner.kafka.addr).await;
    until(async || client.put("t", batch("k", LARGEST).by(7, 0, 0)).await == Ok(0)).await;

    let other = cluster.join("b").await;

    for node in [&owner, &other] {
        let session = node.broker.session(Caller::anybody());
        let run =
            ReadRun { partition: PartitionId(0), from: Offset::ZERO, max: 1, max_bytes: 1, wait: PATIENCE };
        let has_it = async || {
            let run = session.consumer("t").unwrap().read_run(run).await;
            run.is_ok_and(|run| run.records.first().is_some_and(|record| record.payload.len() == LARGEST))
        };
        until(has_it).await;
    }
}
