//! Topics whose codec encrypts.

use std::{io::Write, sync::Arc};

use narad_broker::{
    Broker, NewTopic, Readiness,
    security::{Access, Caller},
    settings::BrokerSettings,
};
use narad_core::{
    internal::testkit::seed,
    runtime::{Runtime, RuntimeOptions},
    testkit::SimDisk,
};
use narad_kafka::Settings;
use serde_json::json;

use crate::{
    batches::COMPRESSIONS,
    fetch::list,
    produce::keyed,
    rig::{Batch, Client, Listening, PATIENCE, Rec, registry, until},
};

async fn start(disk: &SimDisk) -> (Broker, Listening) {
    let mut registry = registry();
    narad_codec_aead::register(&mut registry).unwrap();
    let mut options = RuntimeOptions::default();
    options.disk = Arc::new(disk.process());
    let mut settings = BrokerSettings::default();
    settings.access = Access::Loopback;
    settings.storage.data_dir = "/data".into();
    let broker = Broker::open(Runtime::new(options), registry, settings).await.unwrap();
    until(async || matches!(broker.readiness().await, Readiness::Ready { .. })).await;
    let kafka = Listening::on(&broker, Settings::default()).await;
    (broker, kafka)
}

#[tokio::test]
async fn ka_14_the_codec_of_a_topic_encrypts_its_records_and_a_fetch_gets_them_plain() {
    let mut keys = tempfile::NamedTempFile::new().unwrap();
    keys.write_all(b"1:b25lb25lb25lb25lb25lb25lb25lb25lb25lb25lb24=").unwrap();
    let disk = SimDisk::new(seed());
    let (broker, kafka) = start(&disk).await;
    let mut client = Client::connect(kafka.addr).await;
    let encrypts = json!({ "name": "aead", "keys": { "file": keys.path() } });
    let record = |topic: &str| Rec { timestamp: 5, ..keyed("key", &format!("the value in {topic}")) };
    for (topic, codec) in [("open", json!("none")), ("secret", encrypts)] {
        let settings = serde_json::from_value(json!({ "partitions": 1, "codec": codec })).unwrap();
        let new = NewTopic { name: topic.to_owned(), settings, ..NewTopic::default() };
        broker.session(Caller::anybody()).create_topic(new).await.unwrap();
        client.put(topic, Batch::of(&[record(topic)]).by(7, 0, 0)).await.unwrap();
    }

    let large = Batch::of_values(&[&"x".repeat(3 << 20)]);
    let (_, attributes, zstd) = COMPRESSIONS[4];
    client.put("secret", Batch { attributes, body: zstd(&large.body), ..large }).await.unwrap();

    // A restart empties the cache.
    kafka.stop().await;
    broker.close(PATIENCE).await.unwrap();
    let (_broker, kafka) = start(&disk).await;
    let mut client = Client::connect(kafka.addr).await;

    let records = client.get("secret", 0).await.records;
    assert_eq!((&records[0], records[1].value.as_ref().unwrap().len()), (&record("secret"), 3 << 20));
    assert_eq!(list(&mut client, 7, "secret", 1).await, (0, 0, 5));
    assert_eq!(client.put("secret", Batch::of(&[record("secret")]).by(7, 0, 0)).await, Ok(0), "a repeat");
    let segments = disk.paths().into_iter().filter(|path| path.starts_with("/data/topics"));
    let stored = Vec::from_iter(segments.filter_map(|path| disk.contents(path))).concat();
    let stored = String::from_utf8_lossy(&stored);
    assert!(stored.contains("the value in open") && !stored.contains("the value in secret"));
}
