//! `Producer::append` commits a batch to one partition and returns its offsets.

use std::ops::Range;

use narad_core::internal::testkit::{CallKind, Failure, Fault};
use narad_server::broker::{
    BrokerError, IdempotencyKey, Message, NewTopic, Offset, PartitionId, Replayed, Session,
};
use serde_json::json;

use crate::broker::simulated::{Simulated, message, scrape, until};

const ONE: PartitionId = PartitionId(1);

fn batch(payloads: &[&str]) -> Vec<Message> {
    payloads.iter().map(|payload| message(payload)).collect()
}

/// Appends to partition 1 of the topic `orders`.
async fn append(session: &Session, messages: Vec<Message>) -> Result<Range<u64>, BrokerError> {
    let offsets = session.producer("orders")?.append(ONE, messages).await?;
    Ok(offsets.start.get()..offsets.end.get())
}

async fn read(session: &Session, offsets: Range<u64>) -> Vec<String> {
    let mut payloads = Vec::new();
    for offset in offsets {
        match session.consumer("orders").unwrap().replay(ONE, Offset::new(offset).unwrap()).await.unwrap() {
            Replayed::Record(record) => payloads.push(String::from_utf8(record.payload.to_vec()).unwrap()),
            Replayed::PastTheEnd => panic!("offset {offset} is not in the partition"),
        }
    }
    payloads
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_lie_at_their_offsets_whatever_their_keys_and_survive_a_power_loss() {
    let simulated = Simulated::start().await;
    simulated.create("orders", json!({"partitions": 3})).await;
    let keyed = ["a", "b", "c", "d"].map(|key| Message { key: key.into(), ..message(key) });

    assert_eq!(append(&simulated.session, keyed.into()).await.unwrap(), 0..4);
    assert_eq!(append(&simulated.session, batch(&["e"])).await.unwrap(), 4..5);

    let counted = "narad_messages_produced_total{topic=\"orders\",partition=\"1\"} 5\n";
    assert!(scrape(&simulated.broker).await.contains(counted));
    simulated.disk.power_loss();
    let restarted = Simulated::start_on(simulated.disk.clone(), simulated.clock.clone()).await;
    assert_eq!(read(&restarted.session, 0..5).await, ["a", "b", "c", "d", "e"]);
    assert_eq!(restarted.end("orders").await, 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn it_never_overtakes_an_accepted_message() {
    let simulated = Simulated::start().await;
    simulated.create("orders", json!({"partitions": 2})).await;
    let earlier = vec![Message { partition: Some(ONE), ..message("earlier") }; 3];

    for round in 0..30 {
        simulated.session.producer("orders").unwrap().produce_batch(earlier.clone()).await.unwrap();
        let offsets = append(&simulated.session, batch(&["later"])).await.unwrap();

        assert_eq!(offsets, round * 4 + 3..round * 4 + 4);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn it_fails_with_its_partition_and_goes_to_no_other() {
    let simulated = Simulated::start().await;
    simulated.create("orders", json!({"partitions": 2})).await;
    append(&simulated.session, batch(&["a"])).await.unwrap();

    let fault = Fault::fail(CallKind::Write, Failure::NoSpace).named("*.log").onwards();
    simulated.disk.inject(fault);
    let refused = append(&simulated.session, batch(&["b", "c"])).await.unwrap_err();
    simulated.disk.clear_faults();

    assert!(matches!(refused, BrokerError::DiskFull), "{refused}");
    assert!(scrape(&simulated.broker).await.contains("{topic=\"orders\",reason=\"disk_full\"} 2\n"));
    // The journal reopens itself.
    simulated
        .while_time_passes(until(async || append(&simulated.session, batch(&["d"])).await.is_ok()))
        .await;
    assert_eq!(read(&simulated.session, 0..2).await, ["a", "d"]);
    assert_eq!(simulated.restart().await.end("orders").await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_is_checked_like_any_other_and_refused_whole() {
    let simulated = Simulated::start().await;
    let session = &simulated.session;
    let settings = serde_json::from_value(json!({"partitions": 2, "max_bytes": 1000})).unwrap();
    let schema = Some(json!({"type": "string"}).to_string());
    session
        .create_topic(NewTopic { name: "orders".to_owned(), settings, schema, ..NewTopic::default() })
        .await
        .unwrap();
    let refusal = async |messages| append(session, messages).await.unwrap_err().to_string();
    let valid = || message("\"a\"");

    assert_eq!(refusal(Vec::new()).await, "messages: 1 to 1000, not 0");
    assert_eq!(
        refusal(vec![valid(), message("")]).await,
        "message 1: payload: a message has at least one byte"
    );
    assert!(refusal(vec![valid(), message("5")]).await.starts_with("message 1: payload: not what version 1"));
    let elsewhere = Message { partition: Some(PartitionId(0)), ..valid() };
    assert_eq!(
        refusal(vec![valid(), elsewhere]).await,
        "message 1: partition: the batch goes to partition 1"
    );
    let large = append(session, batch(&[&format!("{:?}", "x".repeat(2000))])).await;
    assert!(matches!(large, Err(BrokerError::Quota(_))), "{large:?}");
    let producer = session.producer("orders").unwrap();
    let absent = producer.append(PartitionId(2), vec![valid()]).await.unwrap_err();
    assert_eq!(absent.to_string(), "partition: 2 is not there; the topic has 2");
    let keyed = producer.idempotent(IdempotencyKey::new("key", []).unwrap()).append(ONE, vec![valid()]).await;
    assert!(matches!(keyed, Err(BrokerError::Invalid { name: "Idempotency-Key", .. })), "{keyed:?}");

    assert_eq!(append(session, vec![valid()]).await.unwrap(), 0..1);
}

#[cfg(feature = "bucket")]
mod with_a_bucket {
    use std::{path::Path, sync::Arc, time::Duration};

    use narad_bucket::{
        BucketDisk, Local, Options,
        testkit::{Faults, SimBucket},
    };
    use narad_core::{internal::testkit::seed, testkit::SimDisk};
    use narad_server::broker::{Broker, BrokerError, NewTopic};
    use test_support::http_support::config;

    use super::{append, batch, read};
    use crate::broker::{
        session,
        simulated::{PATIENCE, open_broker},
    };

    /// Starts a broker on an empty disk. It takes the bucket over.
    async fn start(bucket: &SimBucket) -> Broker {
        let local = Local { disk: Arc::new(SimDisk::new(seed())), dir: "/data".into() };
        let mut options = Options::default();
        options.write_interval = Duration::ZERO;
        let disk = BucketDisk::open(local, Arc::new(bucket.clone()), &"narad".into(), options).await.unwrap();
        open_broker(Arc::new(disk), &config(Path::new("/data"))).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn only_offsets_that_the_bucket_has_are_returned() {
        let bucket = SimBucket::new(seed(), Faults::default());
        let old_broker = start(&bucket).await;
        let old = session(&old_broker);
        old.create_topic(NewTopic { name: "orders".to_owned(), ..NewTopic::default() }).await.unwrap();
        assert_eq!(append(&old, batch(&["a", "b"])).await.unwrap(), 0..2);

        let new_broker = start(&bucket).await;
        let new = session(&new_broker);

        let refused = append(&old, batch(&["lost"])).await;
        let next = append(&new, batch(&["c"])).await;
        let stored = read(&new, 0..3).await;
        // The old broker cannot store its final state any more.
        _ = old_broker.close(Duration::ZERO).await;
        new_broker.close(PATIENCE).await.unwrap();
        assert!(matches!(refused, Err(BrokerError::Unconfirmed)), "{refused:?}");
        assert_eq!(next.unwrap(), 2..3);
        assert_eq!(stored, ["a", "b", "c"]);
    }
}
