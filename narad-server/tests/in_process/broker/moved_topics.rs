//! A topic's directory says what the topic is. So it is the same topic after a move to another broker.

use std::sync::Arc;

use narad_core::{
    internal::testkit::{CallKind, Failure, Fault, seed},
    testkit::{ManualClock, SimDisk},
};
use narad_server::broker::{BrokerError, Consume, GroupStart, Message, NewTopic, Topic, TopicEdit};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use crate::broker::simulated::{HOUR, Simulated, keyed, message, text, to, until};

const RECORD: &str = "/data/topics/t/topic.json";

/// Starts another broker, and copies the directory of topic `t` to it.
async fn with_a_copy((source, clock): &(SimDisk, ManualClock)) -> Simulated {
    let narad =
        Simulated::start_on(SimDisk::with_clock(seed(), Arc::new(clock.clone())), clock.clone()).await;
    for path in source.paths().into_iter().filter(|path| path.starts_with("/data/topics/t")) {
        source.contents(&path).into_iter().for_each(|bytes| narad.disk.plant(&path, bytes));
    }
    narad
}

async fn adopt(narad: &Simulated, settings: Value) -> Result<Topic, BrokerError> {
    narad.session.adopt_topic("t", serde_json::from_value(settings).unwrap()).await
}

async fn edit(narad: &Simulated, settings: Value) {
    let edit = TopicEdit { settings: serde_json::from_value(settings).unwrap(), ..TopicEdit::default() };
    narad.session.update_topic(&narad.session.topic("t").await.unwrap(), edit).await.unwrap();
}

/// Returns a file with a key, and the codec that encrypts with it.
fn aead() -> (NamedTempFile, Value) {
    let keys = NamedTempFile::new().unwrap();
    std::fs::write(keys.path(), "1:b25lb25lb25lb25lb25lb25lb25lb25lb25lb25lb24=").unwrap();
    let codec = json!({"name": "aead", "keys": {"file": keys.path()}});
    (keys, codec)
}

fn has_in_clear(disk: &SimDisk, text: &str) -> bool {
    let mut files = disk.paths().into_iter().filter_map(|path| disk.contents(path));
    files.any(|bytes| String::from_utf8_lossy(&bytes).contains(text))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_topic_keeps_its_order_and_its_partitions() {
    for partitions in [1, 7] {
        let old = Simulated::start().await;
        old.create("t", json!({"partitions": partitions, "ordered": true})).await;
        old.put("t", keyed("account", "open")).await;
        let new = with_a_copy(&old.stop().await).await;

        let grown = adopt(&new, json!({"partitions": 8})).await.unwrap_err();
        let topic = adopt(&new, json!({})).await.unwrap();
        new.put("t", keyed("account", "close")).await;

        assert!(grown.to_string().contains("ordered or compacted"), "{grown}");
        assert_eq!((topic.settings.partitions, topic.settings.ordered), (partitions, true));
        assert!(new.partitions("t").await.iter().any(|partition| partition.end().get() == 2));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_crash_the_record_has_no_hash_that_a_key_has_ruled_out() {
    let old = Simulated::start().await;
    old.create("t", json!({"partitions": 3, "ordered": true})).await;
    for partition in 0..3 {
        old.put("t", to(partition, "no key")).await;
    }
    let old = old.restart().await;
    edit(&old, json!({"max_in_flight_per_partition": 7})).await;
    // Java's client has this key in partition 1.
    old.put("t", Message { key: "key-0".into(), ..to(0, "open") }).await;

    let (disk, _) = old.cut_power();

    let record: Value = serde_json::from_slice(&disk.contents(RECORD).unwrap()).unwrap();
    let placement = record["table"]["narad.placement"].as_str().unwrap();
    assert!(placement.contains("crc32") && !placement.contains("murmur2"), "{placement}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_topic_keeps_its_policy_its_schema_and_its_groups() {
    let old = Simulated::start().await;
    let schema = r#"{"type":"number"}"#;
    let mut wanted = NewTopic { name: "t".into(), schema: Some(schema.into()), ..NewTopic::default() };
    wanted.table.set_compaction(Some(&json!("latest")));
    let before = old.session.create_topic(wanted).await.unwrap();
    old.put("t", keyed("a", "1")).await;
    assert_eq!(old.drain("t", "billing").await, ["1"]);
    old.put("t", keyed("b", "2")).await;
    let new = with_a_copy(&old.stop().await).await;

    let topic = adopt(&new, json!({})).await.unwrap();

    assert!(topic.is_compacted());
    assert_eq!(topic.compaction(), before.compaction());
    assert_eq!(new.session.describe("t", None, None).await.unwrap().schema.as_deref(), Some(schema));
    let group = new.consumer("t", "").in_group("billing", GroupStart::Latest);
    let leased = group.consume(Consume { max: 9, ..Consume::default() }).await.unwrap();
    assert_eq!(leased.iter().map(text).collect::<Vec<_>>(), ["2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_topic_stays_encrypted_also_if_its_broker_has_chosen_the_codec() {
    let (_keys, codec) = aead();
    for is_own in [true, false] {
        let default = if is_own { json!("none") } else { codec.clone() };
        let old = Simulated::start_with(SimDisk::new(seed()), ManualClock::new(), |settings| {
            settings.storage.codec = default;
        })
        .await;
        old.create("t", if is_own { json!({"codec": codec}) } else { json!({}) }).await;
        old.put("t", message("old secret")).await;
        let new = with_a_copy(&old.stop().await).await;

        adopt(&new, json!({})).await.unwrap();
        new.put("t", message("new secret")).await;

        assert_eq!(new.drain("t", "").await, ["old secret", "new secret"]);
        assert!(!has_in_clear(&new.disk, "new secret"), "own codec: {is_own}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_gets_another_codec_at_its_adoption_can_read_its_old_messages() {
    let (_keys, codec) = aead();
    let old = Simulated::start().await;
    old.create("t", json!({"codec": codec})).await;
    old.put("t", message("secret")).await;
    let new = with_a_copy(&old.stop().await).await;

    adopt(&new, json!({"codec": "none"})).await.unwrap();

    assert_eq!(new.drain("t", "").await, ["secret"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_without_an_intact_record_is_not_adopted_with_guessed_settings() {
    let (_keys, codec) = aead();
    let old = Simulated::start().await;
    old.create("t", json!({"partitions": 4, "codec": codec})).await;
    old.put("t", to(1, "secret")).await;
    let stopped = old.stop().await;
    let record = String::from_utf8(stopped.0.contents(RECORD).unwrap()).unwrap();
    for damaged in [String::new(), record.replace(r#""partitions":4"#, r#""partitions":5"#)] {
        let new = with_a_copy(&stopped).await;
        new.disk.plant(RECORD, damaged);

        let without_partitions = adopt(&new, json!({})).await.unwrap_err().to_string();
        // The frames show the codec, but not where its keys are.
        let without_keys = adopt(&new, json!({"partitions": 4})).await.unwrap_err().to_string();
        adopt(&new, json!({"partitions": 4, "codec": codec})).await.unwrap();

        assert!(without_partitions.contains("--partitions"), "{without_partitions}");
        assert!(without_keys.contains("NARAD_AEAD_KEYS"), "{without_keys}");
        assert_eq!(new.drain("t", "").await, ["secret"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_topic_keeps_its_retention_unless_that_deletes_messages_at_once() {
    for (hours_ago, expected_ms) in [(1, 7_200_000), (3, 0)] {
        let old = Simulated::start().await;
        old.create("t", json!({"retention_ms": 7_200_000})).await;
        old.put("t", message("kept")).await;
        let stopped = old.stop().await;
        stopped.1.advance(hours_ago * HOUR);
        let new = with_a_copy(&stopped).await;

        let topic = adopt(&new, json!({})).await.unwrap();

        assert_eq!(topic.settings.retention_ms, expected_ms);
        assert_eq!(new.drain("t", "").await, ["kept"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_the_settings_is_in_the_directory_before_its_answer() {
    let old = Simulated::start().await;
    old.create("t", json!({})).await;
    old.put("t", message("first")).await;
    let old = old.restart().await;

    edit(&old, json!({"partitions": 6})).await;

    let new = with_a_copy(&old.cut_power()).await;
    assert_eq!(adopt(&new, json!({})).await.unwrap().settings.partitions, 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_cannot_be_replaced_is_removed_and_written_later() {
    let narad = Simulated::start().await;
    narad.create("t", json!({})).await;
    narad.put("t", message("first")).await;
    let narad = narad.restart().await;
    assert!(narad.disk.contents(RECORD).is_some());
    narad.disk.inject(Fault::fail(CallKind::Write, Failure::NoSpace).named("topic.json.new").onwards());

    edit(&narad, json!({"partitions": 6})).await;

    assert_eq!(narad.disk.contents(RECORD), None);
    narad.disk.clear_faults();
    until(async || narad.disk.contents(RECORD).is_some()).await;
}
