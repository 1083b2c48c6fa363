//! How Fetch compresses.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use kafka_protocol::messages::FetchRequest;
use narad_broker::{Message, NewTopic, Offset, PartitionId, ReadRun, TableChange};
use narad_core::internal::testkit::seed;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::sync::RwLock;

use crate::{
    batches::{COMPRESSIONS, Compression, compressed},
    memory::{as_client, with_small_budgets},
    produce::{create_compacted, keyed},
    rig::{Batch, Bed, Client, Fetched, Rec, fetch_request, fetched, skip, until},
};

const GZIP: u16 = 1;
const LZ4: Compression = COMPRESSIONS[3];
const ZSTD: Compression = COMPRESSIONS[4];

/// Returns similar records of about 100 bytes, each with its own key.
fn orders(count: usize) -> Vec<Rec> {
    let order = |number: usize| {
        let customer = number * 7919 % 1000;
        let value = format!(
            r#"{{"order":{number},"customer":"customer-{customer}","status":"shipped","currency":"EUR","items":3}}"#
        );
        keyed(&number.to_string(), &value)
    };
    (0..count).map(order).collect()
}

async fn with_topic() -> Bed {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    bed
}

fn request(offset: i64, max_bytes: i32) -> FetchRequest {
    fetch_request(&[("t", 0, offset)]).with_max_bytes(max_bytes)
}

/// Fetches from `offset` to the end, `max_bytes` at a time. Returns all, and its size as it was sent.
async fn read_all(client: &mut Client, mut offset: i64, max_bytes: i32) -> (Fetched, usize) {
    let mut all = Fetched::default();
    let mut bytes = 0;
    loop {
        let records = client.fetch_all(request(offset, max_bytes)).await.remove(0).records;
        let more = fetched(&records);
        let Some(next) = more.next_offset else { return (all, bytes) };
        offset = next;
        bytes += records.unwrap().len();
        all.records.extend(more.records);
        all.compressions.extend(more.compressions);
    }
}

async fn compressed_batches(bed: &Bed) -> usize {
    let metrics = bed.metrics().await;
    let count = metrics.lines().find_map(|line| line.strip_prefix("narad_kafka_compressed_batches_total "));
    count.unwrap().parse().unwrap()
}

#[tokio::test]
async fn ka_14_records_come_as_their_producer_has_compressed_them_also_after_a_crash() {
    let records = orders(2000);
    for compression in COMPRESSIONS {
        let bed = with_topic().await;
        let batch = compressed(Batch::of(&records), compression).by(7, 0, 0);
        let sent = batch.encode().len();
        bed.client().await.put("t", batch).await.unwrap();
        let bed = bed.crash().await;
        let mut client = bed.client().await;

        // The smaller limit ends each answer inside the producer's batch.
        for max_bytes in [1 << 20, 50_000] {
            let (got, bytes) = read_all(&mut client, 0, max_bytes).await;

            assert!(got.records == records, "{}", compression.0);
            assert!(got.compressions.iter().all(|one| *one == compression.1), "{:?}", got.compressions);
            assert!(2 * bytes <= 3 * sent, "{}: {bytes} bytes for {sent}", compression.0);
        }
    }
}

#[tokio::test]
async fn ka_14_each_batch_keeps_its_codec_unless_that_saves_nothing() {
    let bed = with_topic().await;
    let mut client = bed.client().await;
    let mut rng = StdRng::seed_from_u64(seed());
    let noise = Rec { value: Some((0..20_000).map(|_| rng.random::<u8>()).collect()), ..Rec::of("") };
    for (records, compression) in [(orders(200), ZSTD), (vec![noise], ZSTD), (orders(200), LZ4)] {
        client.put("t", compressed(Batch::of(&records), compression)).await.unwrap();
    }
    let plain = client.put("t", Batch::of(&orders(200))).await.unwrap();

    assert_eq!(client.get("t", 0).await.compressions[..3], [ZSTD.1, 0, LZ4.1]);
    assert_eq!(client.get("t", plain).await.compressions, [0]);
}

#[tokio::test]
async fn ka_14_a_fetch_from_before_zstd_gets_gzip_in_its_place() {
    let bed = with_topic().await;
    for compression in [LZ4, ZSTD] {
        bed.client().await.put("t", compressed(Batch::of(&orders(200)), compression)).await.unwrap();
    }

    for (version, expected) in [(9, [LZ4.1, GZIP]), (10, [LZ4.1, ZSTD.1])] {
        let answer = bed.client().await.call(version, request(0, 1 << 20)).await;

        assert_eq!(fetched(&answer.responses[0].partitions[0].records).compressions, expected);
    }
}

#[tokio::test]
async fn ka_14_large_similar_records_take_no_more_bytes_than_they_came_in() {
    let bed = with_topic().await;
    let mut rng = StdRng::seed_from_u64(seed());
    let noise = Rec { value: Some((0..100_000).map(|_| rng.random::<u8>()).collect()), ..Rec::of("") };
    let mut client = bed.client().await;
    let mut sent = 0;
    for _ in 0..10 {
        let batch = compressed(Batch::of(&vec![noise.clone(); 7]), ZSTD);
        sent += batch.encode().len();
        client.put("t", batch).await.unwrap();
    }

    let (got, bytes) = read_all(&mut client, 0, 1 << 20).await;

    assert_eq!(got.records.len(), 70);
    assert!(10 * bytes <= 11 * sent, "{bytes} bytes for {sent}");
}

#[tokio::test]
async fn ka_43_the_compression_of_a_topic_holds_for_the_records_of_all_producers() {
    for (name, expected) in [("uncompressed", 0), ("gzip", 1), ("snappy", 2), ("lz4", 3), ("zstd", 4)] {
        let bed = Bed::start().await;
        let mut table = TableChange::default();
        table.set("kafka.compression.type", Some(name.to_owned()));
        let settings = serde_json::from_value(serde_json::json!({"partitions": 1})).unwrap();
        let topic = NewTopic { name: "t".to_owned(), settings, table, ..NewTopic::default() };
        bed.session.create_topic(topic).await.unwrap();
        let mut client = bed.client().await;
        client.put("t", compressed(Batch::of(&orders(200)), LZ4)).await.unwrap();
        let message = Message { payload: "v1".repeat(500).into(), ..Message::default() };
        bed.session.producer("t").unwrap().produce(message).await.unwrap();

        assert_eq!(client.get("t", 0).await.compressions, [expected; 2], "{name}");
        assert_eq!(client.get("t", 200).await.compressions, [expected], "{name}");
    }
}

#[tokio::test]
async fn ka_14_ten_consumers_share_the_compressed_batches_wherever_they_begin() {
    let bed = with_topic().await;
    for _ in 0..10 {
        bed.client().await.put("t", compressed(Batch::of(&orders(500)), ZSTD)).await.unwrap();
    }
    let consume = async |number: i64| {
        let (got, _) = read_all(&mut bed.client().await, 500 * (number / 2), 1 << 20).await;
        got.records.len() as i64 + 500 * (number / 2)
    };

    assert_eq!(join_all((0..10).map(consume)).await, [5000; 10]);
    assert_eq!(compressed_batches(&bed).await, 10);
}

#[tokio::test]
async fn ka_14_only_the_newest_compressed_batches_are_kept() {
    // They get 128 KiB.
    let bed = with_small_budgets().await;
    bed.create_topic("t", 1).await;
    let mut client = bed.client().await;
    let mut rng = StdRng::seed_from_u64(seed());
    for offset in 0..4 {
        let value = Some((0..100_000).map(|_| rng.random_range(0..16u8)).collect());
        client.put("t", compressed(Batch::of(&[Rec { value, ..Rec::of("") }]), ZSTD)).await.unwrap();
        client.get("t", offset).await;
    }

    client.fetch_all(request(3, 1)).await;
    assert_eq!(compressed_batches(&bed).await, 4);
    client.fetch_all(request(0, 1)).await;
    assert_eq!(compressed_batches(&bed).await, 5);
}

#[tokio::test]
async fn ka_14_compressed_batches_are_freed_once_no_consumer_asks_for_any() {
    let bed = with_topic().await;
    let mut client = bed.client().await;
    client.put("t", compressed(Batch::of(&orders(500)), ZSTD)).await.unwrap();
    let mut compressed_after = async |periods| {
        for _ in 0..periods {
            skip(Duration::from_secs(10)).await;
        }
        client.get("t", 0).await;
        compressed_batches(&bed).await
    };

    assert_eq!([compressed_after(0).await, compressed_after(1).await, compressed_after(1).await], [1; 3]);
    assert_eq!(compressed_after(2).await, 2);
}

#[tokio::test]
async fn ka_14_an_answer_counts_against_the_budget_while_it_waits_to_be_compressed() {
    /// So many threads compress for one caller.
    const THREADS: usize = 4;
    let bed = with_topic().await;
    let mut client = bed.client().await;
    client.put("t", compressed(Batch::of(&orders(5000)), ZSTD)).await.unwrap();
    let caller = as_client(&bed);
    let all = caller.response_room();
    let gate = Arc::new(RwLock::new(()));
    let closed = gate.write().await;
    for _ in 0..THREADS {
        let (has_begun, begun) = tokio::sync::oneshot::channel();
        let gate = Arc::clone(&gate);
        let wait = move || has_begun.send(()).map(|()| drop(gate.blocking_read()));
        let memory = bed.broker.memory().clone();
        let identity = caller.identity();
        tokio::spawn(async move { memory.compute(&identity, wait).await });
        begun.await.unwrap();
    }

    client.send(12, request(0, 1 << 20)).await;

    // The read itself holds more than this.
    until(async || (400_000..600_000).contains(&all.saturating_sub(caller.response_room()))).await;
    drop(closed);
    let answer = client.receive::<FetchRequest>().await.unwrap();
    assert_eq!(fetched(&answer.responses[0].partitions[0].records).compressions, [ZSTD.1]);
}

#[tokio::test]
async fn ka_14_a_kept_batch_never_brings_back_what_compaction_has_removed() {
    let bed = Bed::start().await;
    create_compacted(&bed, "t").await;
    let mut client = bed.client().await;
    let mut records = orders(200);
    records[150].key = records[50].key.clone();
    client.put("t", compressed(Batch::of(&records), ZSTD)).await.unwrap();
    assert!(client.get("t", 0).await.records == records);

    bed.session.compact(&bed.session.topic("t").await.unwrap()).await.unwrap();

    records.remove(50);
    let got = client.get("t", 0).await;
    assert!(got.records == records);
    assert_eq!(got.compressions, [ZSTD.1]);
}

#[tokio::test]
async fn ka_14_other_protocols_see_nothing_of_the_compression() {
    let bed = with_topic().await;
    bed.client().await.put("t", compressed(Batch::of(&orders(200)), ZSTD)).await.unwrap();
    let wait = std::time::Duration::ZERO;
    let all = ReadRun { partition: PartitionId(0), from: Offset::ZERO, max: 200, max_bytes: 1 << 20, wait };

    let run = bed.session.consumer("t").unwrap().read_run(all).await.unwrap();

    assert_eq!(run.records.iter().filter(|record| record.headers.is_empty()).count(), 200);
}
