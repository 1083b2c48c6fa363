//! The children and dead letters of an encrypted topic are encrypted, in whichever order codecs and links are set.
#![cfg(feature = "codec-aead")]

use std::{fs, os::unix::fs::PermissionsExt, path::Path};

use reqwest::Method;
use serde_json::{Value, json};
use test_support::http_support::{Answer, Narad};

const CARD: &str = "card 4000 0002";

/// Writes a key to `dir`, and returns the codec that uses it.
fn aead(dir: &Path) -> Value {
    let file = dir.join("keys");
    fs::write(&file, "1:b25lb25lb25lb25lb25lb25lb25lb25lb25lb25lb24=").unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    json!({"name": "aead", "keys": {"file": file}})
}

#[track_caller]
fn assert_refused(answer: &Answer) {
    assert!(answer.error(400).contains("in clear"), "{answer:?}");
}

fn has_card(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(mut entries) => entries.any(|entry| has_card(&entry.unwrap().path())),
        Err(_) => fs::read(path).unwrap().windows(CARD.len()).any(|bytes| bytes == CARD.as_bytes()),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_link_leads_from_an_encrypted_topic_to_a_plain_one() {
    let keys = tempfile::tempdir().unwrap();
    let codec = aead(keys.path());
    let narad = Narad::start().await;
    narad.create("plain").await;
    narad.create_with(json!({"name": "cards", "codec": codec})).await.is(201);

    assert_refused(&narad.create_with(json!({"name": "new", "codec": codec, "dead_letter": "plain"})).await);
    assert_refused(&narad.create_with(json!({"name": "new", "codec": "zstd", "parent": "cards"})).await);
    assert_refused(&narad.edit("cards", json!({"dead_letter": "plain"})).await);
    assert_refused(&narad.post("/v1/topics/cards/children", r#"{"child":"plain"}"#).await);
    let file = "[topics.first]\n[topics.cards]\ndead_letter = \"first\"\n";
    assert_refused(&narad.post("/v1/apply", file).await);
    narad.get("/v1/topics/first").await.error(404);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_is_encrypted_from_its_end_and_stays_so() {
    let keys = tempfile::tempdir().unwrap();
    let encrypted = json!({"codec": aead(keys.path())});
    let narad = Narad::start().await;
    narad.create("dead").await;
    narad.create("cards").await;
    narad.create_with(json!({"name": "child", "parent": "cards", "dead_letter": "dead"})).await.is(201);

    assert_refused(&narad.edit("cards", encrypted.clone()).await);
    assert_refused(&narad.edit("child", encrypted.clone()).await);
    for topic in ["dead", "child", "cards"] {
        narad.edit(topic, encrypted.clone()).await.is(200);
    }

    for topic in ["dead", "child"] {
        assert_refused(&narad.edit(topic, json!({"codec": "none"})).await);
    }
    narad.send(Method::DELETE, "/v1/topics/dead", "").await.is(204);
    assert_refused(&narad.create_with(json!({"name": "dead"})).await);
    let second = narad.create_with(json!({"name": "second", "parent": "cards"})).await.is(201).json();
    assert_eq!(second["codec"], encrypted["codec"]);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redrive_takes_an_encrypted_letter_to_no_plain_topic_but_its_own() {
    let keys = tempfile::tempdir().unwrap();
    let narad = Narad::start().await;
    narad.create("other").await;
    narad.create_with(json!({"name": "dead", "codec": aead(keys.path())})).await.is(201);
    narad.create_with(json!({"name": "plain", "dead_letter": "dead"})).await.is(201);
    narad.post("/v1/topics/plain/produce", CARD).await.is(202);
    narad.reject_next("plain", "").await;

    assert_refused(&narad.post("/v1/topics/dead/redrive", r#"{"to":"other"}"#).await);
    let back = narad.post("/v1/topics/dead/redrive", "{}").await.is(200).json();

    assert_eq!(back["moved"], 1);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_encrypts_the_copies_that_another_default_codec_has_exposed() {
    let keys = tempfile::tempdir().unwrap();
    let codec = aead(keys.path());
    let narad = Narad::start().await;
    narad.create_with(json!({"name": "dead", "codec": "none", "partitions": 1})).await.is(201);
    narad.create("cards").await;
    narad
        .create_with(json!({"name": "child", "codec": "none", "parent": "cards", "dead_letter": "dead"}))
        .await
        .is(201);
    let dir = narad.stop().await;

    let narad = Narad::start_in(dir, |config| config.storage.codec = codec).await;
    narad.ready().await;
    narad.post("/v1/topics/cards/produce", CARD).await.is(202);
    narad.reject_next("child", "").await;

    narad.until("/v1/topics/dead/consume?partition=0&offset=0", |got| got.text.contains(CARD)).await;
    assert!(!has_card(narad.stop().await.path()));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reason_of_a_reject_that_waits_is_in_no_file() {
    let keys = tempfile::tempdir().unwrap();
    let codec = aead(keys.path());
    let dead_keys = tempfile::tempdir().unwrap();
    let narad = Narad::start().await;
    narad.create_with(json!({"name": "dead", "codec": aead(dead_keys.path())})).await.is(201);
    narad.create_with(json!({"name": "cards", "codec": codec, "dead_letter": "dead"})).await.is(201);
    narad.post("/v1/topics/cards/produce", CARD).await.is(202);
    let dir = narad.stop().await;
    // Without its keys, the dead-letter topic takes nothing.
    dead_keys.close().unwrap();
    let narad = Narad::start_in(dir, |_| ()).await;
    let message = narad.until("/v1/topics/cards/consume?wait=5s", |got| got.status == 200).await.json();
    let handle = message["receipt_handle"].as_str().unwrap();

    let reason = CARD.replace(' ', "%20");
    let reject = format!("/v1/topics/cards/ack?reject=true&reason={reason}&receipt_handle={handle}");
    narad.post(&reject, "").await.error(503);

    assert!(!has_card(narad.stop().await.path()));
}
