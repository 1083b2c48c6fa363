//! Transactions in a broker that lacks one of their codecs.

use std::{path::PathBuf, sync::Arc};

use narad_broker::{
    Broker, GivenSettings, NewTopic, Outcome, Readiness, TopicEdit,
    security::{Access, Caller},
    settings::BrokerSettings,
};
use narad_core::{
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
    let aead = json!({ "name": "aead", "keys": { "file": keys.path() } });
    set_codec(&broker, aead.clone()).await;
    session.end_transaction("t", topic.unwrap().id, PARTITION, &one, Outcome::Commit).await.unwrap();
    broker.close(PATIENCE).await.unwrap();
    // Without its record, an adopted topic does not know which codecs it has had.
    let (source, disk) = (disk, SimDisk::new(seed()));
    let broker = start(&disk, false).await;
    let is_copied = |path: &PathBuf| {
        path.starts_with("/data/topics/t") && !path.ends_with(SUMMARY) && !path.ends_with("topic.json")
    };
    for path in source.paths().into_iter().filter(is_copied) {
        source.contents(&path).into_iter().for_each(|bytes| disk.plant(&path, bytes));
    }
    let session = broker.session(Caller::anybody());

    let given = serde_json::from_value::<GivenSettings>(json!({ "partitions": 1 })).unwrap();
    let unknown = session.adopt_topic("t", given.clone()).await.unwrap_err();
    assert!(unknown.to_string().contains("--codec"), "{unknown}");
    session.adopt_topic("t", GivenSettings { codec: Some("none".into()), ..given }).await.unwrap();

    let refused = session.stable_offset_here("t", PARTITION).await.unwrap_err();
    assert!(format!("{refused:?}").contains("UnknownCodec"), "{refused:?}");
    broker.close(PATIENCE).await.unwrap();
    let broker = start(&disk, true).await;
    set_codec(&broker, aead).await;
    assert_eq!(drain(&broker.session(Caller::anybody()), "g").await.unwrap(), ["committed"]);
}
