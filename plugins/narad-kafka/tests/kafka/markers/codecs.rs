//! Transactions in a broker that lacks one of their codecs.

use std::{path::Path, sync::Arc};

use narad_broker::{
    Broker, NewTopic, Outcome, Readiness, TopicEdit,
    security::{Access, Caller},
    settings::BrokerSettings,
};
use narad_core::{
    disk::Disk,
    internal::testkit::seed,
    runtime::{Runtime, RuntimeOptions},
    testkit::SimDisk,
};
use serde_json::json;

use super::{PARTITION, batch, drain, recovery::SUMMARY, store, transaction};
use crate::rig::{PATIENCE, registry, until};

async fn start(disk: &SimDisk, has_aead: bool) -> Broker {
    let mut registry = registry();
    if has_aead {
        narad_codec_aead::register(&mut registry).unwrap();
    }
    let mut options = RuntimeOptions::default();
    options.disk = Arc::new(disk.process());
    let mut settings = BrokerSettings::default();
    settings.access = Access::Loopback;
    settings.storage.data_dir = "/data".into();
    let broker = Broker::open(Runtime::new(options), registry, settings).await.unwrap();
    until(async || matches!(broker.readiness().await, Readiness::Ready { .. })).await;
    broker
}

async fn set_codec(broker: &Broker, codec: serde_json::Value) {
    let session = broker.session(Caller::anybody());
    let settings = serde_json::from_value(json!({ "codec": codec })).unwrap();
    let edit = TopicEdit { settings, ..TopicEdit::default() };
    session.update_topic(&session.topic("t").await.unwrap(), edit).await.unwrap();
}

#[tokio::test]
async fn tx_06_a_partition_stays_closed_while_the_codec_of_a_marker_is_unknown() {
    let keys = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(keys.path(), "1:b25lb25lb25lb25lb25lb25lb25lb25lb25lb25lb24=").unwrap();
    let disk = SimDisk::new(seed());
    let broker = start(&disk, true).await;
    let session = broker.session(Caller::anybody());
    let settings = serde_json::from_value(json!({ "partitions": 1 })).unwrap();
    let topic = session.create_topic(NewTopic { name: "t".into(), settings, ..NewTopic::default() }).await;
    let one = transaction(1, 1);
    store(&session, batch(&one, 0, &["committed"])).await.unwrap();
    set_codec(&broker, json!({ "name": "aead", "keys": { "file": keys.path() } })).await;
    session.end_transaction("t", topic.unwrap().id, PARTITION, &one, Outcome::Commit).await.unwrap();
    set_codec(&broker, json!("none")).await;
    broker.close(PATIENCE).await.unwrap();
    disk.remove_file(Path::new(SUMMARY)).unwrap();

    let broker = start(&disk, false).await;

    let refused = broker.session(Caller::anybody()).stable_offset_here("t", PARTITION).await.unwrap_err();
    assert!(format!("{refused:?}").contains("UnknownCodec"), "{refused:?}");
    broker.close(PATIENCE).await.unwrap();
    let broker = start(&disk, true).await;
    set_codec(&broker, json!({ "name": "aead", "keys": { "file": keys.path() } })).await;
    assert_eq!(drain(&broker.session(Caller::anybody()), "g").await.unwrap(), ["committed"]);
}
