//! Another key under a used number is refused before it encrypts a message.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, time::Duration};

use narad_core::internal::testkit::CallKind;
use narad_server::broker::{TopicEdit, default_plugins, internal::backup::separate_topic};
use reqwest::Method;
use serde_json::{Value, json};
use test_support::http_support::{self, Narad};

use crate::broker::simulated::{Simulated, hold, message, until, while_held};

const ONE: &str = "1:b25lb25lb25lb25lb25lb25lb25lb25lb25lb25lb24=";
const OTHER_ONE: &str = "1:b3RoZXJvdGhlcm90aGVyb3RoZXJvdGhlcm90aGVyb3Q=";
const TWO: &str = "2:dHdvdHdvdHdvdHdvdHdvdHdvdHdvdHdvdHdvdHdvdHc=";
const FINGERPRINTS: &str = "topics/secrets/plugins/aead/fingerprints";

/// Writes a key file, and returns the codec that uses it.
fn codec(file: &Path, keys: &[&str]) -> Value {
    fs::write(file, keys.join("\n")).unwrap();
    fs::set_permissions(file, fs::Permissions::from_mode(0o600)).unwrap();
    json!({ "name": "aead", "keys": { "file": file } })
}

async fn start(dir: tempfile::TempDir) -> Narad {
    let narad = Narad::start_in(dir, |_| ()).await;
    narad.ready().await;
    narad
}

/// Starts a broker whose topic `secrets` has these messages in its partition.
async fn with_topic(codec: &Value, messages: &[&'static str]) -> Narad {
    let narad = start(tempfile::tempdir().unwrap()).await;
    let topic = json!({ "name": "secrets", "partitions": 1, "codec": codec });
    narad.post("/v1/topics", topic.to_string()).await.is(201);
    for (offset, message) in messages.iter().enumerate() {
        narad.post("/v1/topics/secrets/produce", *message).await.is(202);
        let path = format!("/v1/topics/secrets/consume?partition=0&offset={offset}");
        narad.until(&path, |answer| answer.status == 200).await;
    }
    narad
}

async fn set_codec(narad: &Narad, codec: &Value) -> http_support::Answer {
    narad.send(Method::PATCH, "/v1/topics/secrets", json!({ "codec": codec }).to_string()).await
}

async fn assert_refuses_key_1(narad: &Narad) {
    let refused = narad.post("/v1/topics/secrets/produce", "meanwhile").await;
    assert!(refused.status.is_server_error() && refused.text.contains("key 1 is not"), "{refused:?}");
    assert!(narad.get("/readyz").await.text.contains("key 1 is not"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_with_another_key_accepts_nothing_until_the_right_one_is_back() {
    struct Case {
        messages: &'static [&'static str],
        /// Older versions kept no fingerprints.
        has_fingerprints: bool,
        wrong: &'static [&'static str],
    }
    for case in [
        Case { messages: &["before"], has_fingerprints: true, wrong: &[OTHER_ONE] },
        Case { messages: &["before"], has_fingerprints: false, wrong: &[OTHER_ONE] },
        Case { messages: &["before"], has_fingerprints: false, wrong: &[OTHER_ONE, TWO] },
        Case { messages: &[], has_fingerprints: true, wrong: &[OTHER_ONE] },
    ] {
        let keys = tempfile::NamedTempFile::new().unwrap();
        let dir = with_topic(&codec(keys.path(), &[ONE]), case.messages).await.stop().await;
        if !case.has_fingerprints {
            fs::remove_file(dir.path().join(FINGERPRINTS)).unwrap();
        }

        let wrong = codec(keys.path(), case.wrong);
        let narad = start(dir).await;

        assert_refuses_key_1(&narad).await;
        let new = narad.post("/v1/topics", json!({ "name": "new", "codec": wrong }).to_string()).await;
        assert!(new.error(400).contains("key 1 is not"));
        narad.create("plain").await;
        let dir = narad.stop().await;
        codec(keys.path(), &[ONE]);
        let narad = start(dir).await;
        narad.post("/v1/topics/secrets/produce", "after").await.is(202);
        for message in case.messages.iter().chain(&["after"]) {
            assert_eq!(narad.get("/v1/topics/secrets/consume?wait=10s").await.json()["payload"], *message);
        }
        narad.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_to_another_key_is_refused_and_a_rotation_is_not() {
    let keys = tempfile::tempdir().unwrap();
    let narad = with_topic(&codec(&keys.path().join("right"), &[ONE]), &["before"]).await;
    let wrong = codec(&keys.path().join("wrong"), &[OTHER_ONE]);

    assert!(set_codec(&narad, &wrong).await.error(400).contains("another key 1"));
    let without = codec(&keys.path().join("without"), &[TWO]);
    assert!(set_codec(&narad, &without).await.error(400).contains("key 1, which is not there"));
    set_codec(&narad, &json!("zstd")).await.is(200);
    assert!(set_codec(&narad, &wrong).await.error(400).contains("another key 1"));
    assert!(set_codec(&narad, &without).await.error(400).contains("key 1, which is not there"));
    set_codec(&narad, &codec(&keys.path().join("rotated"), &[ONE, TWO])).await.is(200);

    narad.post("/v1/topics/secrets/produce", "after").await.is(202);
    for message in ["before", "after"] {
        assert_eq!(narad.get("/v1/topics/secrets/consume?wait=10s").await.json()["payload"], message);
    }
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_refuses_another_key_for_the_frames_of_a_former_codec() {
    let keys = tempfile::NamedTempFile::new().unwrap();
    let narad = with_topic(&codec(keys.path(), &[ONE]), &["before"]).await;
    set_codec(&narad, &json!("none")).await.is(200);
    let dir = narad.stop().await;

    codec(keys.path(), &[OTHER_ONE]);
    let narad = start(dir).await;

    assert_refuses_key_1(&narad).await;
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_key_degrades_its_partition_until_a_read_succeeds() {
    const CONSUME: &str = "/v1/topics/secrets/consume?wait=10s";
    let keys = tempfile::tempdir().unwrap();
    let dir = with_topic(&codec(&keys.path().join("keys"), &[ONE]), &["before"]).await.stop().await;
    codec(&keys.path().join("keys"), &[TWO]);
    let narad = start(dir).await;
    let healthy = narad.get("/readyz").await.text;
    assert!(!healthy.contains("key 1"), "{healthy}");

    assert!(narad.get(CONSUME).await.status.is_server_error());

    assert!(narad.get("/readyz").await.text.contains("key 1, which is not there"));
    set_codec(&narad, &codec(&keys.path().join("both"), &[ONE, TWO])).await.is(200);
    assert_eq!(narad.get(CONSUME).await.is(200).json()["payload"], "before");
    assert_eq!(narad.get("/readyz").await.text, healthy);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_is_created_again_may_have_another_key() {
    let keys = tempfile::NamedTempFile::new().unwrap();
    let narad = with_topic(&codec(keys.path(), &[ONE]), &["before"]).await;
    narad.send(Method::DELETE, "/v1/topics/secrets", "").await.is(204);

    let topic = json!({ "name": "secrets", "codec": codec(keys.path(), &[OTHER_ONE]) });
    narad.post("/v1/topics", topic.to_string()).await.is(201);

    narad.post("/v1/topics/secrets/produce", "after").await.is(202);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_judges_by_the_frames_whether_a_topic_can_be_copied() {
    let keys = tempfile::NamedTempFile::new().unwrap();
    let (aead, zstd) = (codec(keys.path(), &[ONE]), json!("zstd"));
    for (written_with, today, can_be_copied) in [(&aead, &zstd, false), (&zstd, &aead, true)] {
        let narad = with_topic(written_with, &["before"]).await;
        set_codec(&narad, today).await.is(200);
        let dir = narad.stop().await;

        let settings = (&http_support::config(dir.path())).into();
        let separate = Box::pin(separate_topic(default_plugins().unwrap(), settings, "secrets"));
        let is_plain = tokio::time::timeout(Duration::from_secs(60), separate).await.unwrap().unwrap();

        assert_eq!(is_plain, can_be_copied, "written with {written_with}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_cannot_drop_the_key_of_messages_that_only_the_journal_has() {
    let (keys, simulated) = (tempfile::tempdir().unwrap(), Simulated::start().await);
    let settings = |file, lines| json!({"codec": codec(&keys.path().join(file), lines)});
    let topic = simulated.create("secrets", settings("old", &[ONE])).await;
    let change = async |settings| {
        let edit = TopicEdit { settings: serde_json::from_value(settings).unwrap(), ..TopicEdit::default() };
        simulated.session.update_topic(&topic, edit).await
    };
    simulated.session.producer("secrets").unwrap().produce(message("waits")).await.unwrap();

    let refusal = change(settings("new", &[TWO])).await.unwrap_err().to_string();

    assert!(refusal.contains("key 1"), "{refusal}");
    change(json!({"codec": "none"})).await.unwrap();
    change(settings("new", &[TWO])).await.expect_err("also not by way of another codec");
    change(settings("both", &[ONE, TWO])).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_in_clear_in_the_journal_do_not_keep_a_topic_from_being_encrypted() {
    let (keys, simulated) = (tempfile::tempdir().unwrap(), Simulated::start().await);
    let topic = simulated.create("plain", json!({})).await;
    simulated.session.producer("plain").unwrap().produce(message("waits")).await.unwrap();

    for codec in [codec(&keys.path().join("old"), &[ONE]), json!("none")] {
        let settings = serde_json::from_value(json!({"codec": codec})).unwrap();
        let changed =
            simulated.session.update_topic(&topic, TopicEdit { settings, ..TopicEdit::default() }).await;

        assert_eq!(changed.unwrap().settings.codec, Some(codec));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_changes_to_different_keys_at_once_the_later_is_refused() {
    let (narad, keys) = (Simulated::start().await, tempfile::tempdir().unwrap());
    let topic = narad.create("secrets", json!({})).await;
    let change_to = |file: &str, key| {
        let settings =
            serde_json::from_value(json!({"codec": codec(&keys.path().join(file), &[key])})).unwrap();
        narad.session.update_topic(&topic, TopicEdit { settings, ..TopicEdit::default() })
    };

    let gate = hold(&narad.disk, CallKind::SyncData, "meta.redb");
    let (first, second) =
        tokio::join!(change_to("one", ONE), while_held(&gate, change_to("other", OTHER_ONE)));

    first.unwrap();
    assert!(second.unwrap_err().to_string().contains("key 1 is not"));
    narad.put("secrets", message("served")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_key_does_not_take_its_number() {
    let keys = tempfile::tempdir().unwrap();
    let narad = with_topic(&codec(&keys.path().join("first"), &[TWO]), &["before"]).await;

    set_codec(&narad, &codec(&keys.path().join("refused"), &[OTHER_ONE])).await.is(400);

    set_codec(&narad, &codec(&keys.path().join("both"), &[ONE, TWO])).await.is(200);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_33_messages_in_the_journal_wait_for_their_key_and_hold_up_no_other_topic() {
    let (keys, narad) = (tempfile::tempdir().unwrap(), Simulated::start().await);
    let file = keys.path().join("keys");
    narad.create("secrets", json!({"codec": codec(&file, &[ONE])})).await;
    narad.create("plain", json!({})).await;
    narad.put("secrets", message("waits")).await;
    let (disk, clock) = narad.cut_power();

    codec(&file, &[TWO]);
    let narad = Simulated::start_on(disk, clock).await;

    let names_the_key = async || format!("{:?}", narad.broker.readiness().await).contains("key 1");
    narad.while_time_passes(until(names_the_key)).await;
    assert_eq!(narad.broker.gauges().await.backlog, 1);
    narad.put("plain", message("served")).await;
    let (disk, clock) = narad.stop().await;
    codec(&file, &[ONE, TWO]);
    let narad = Simulated::start_on(disk, clock).await;
    assert_eq!(narad.drain("secrets", "").await, ["waits"]);
    assert_eq!(narad.drain("plain", "").await, ["served"]);
}
