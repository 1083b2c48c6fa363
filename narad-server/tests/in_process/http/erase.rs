//! An erase reaches the copies that the broker has made, or fails.

use reqwest::Method;
use serde_json::{Value, json};
use test_support::http_support::{Answer, Narad};

const ADDRESS: &str = "12 Mill Lane";

async fn produce(narad: &Narad, topic: &str, text: &'static str) {
    narad.post(&format!("/v1/topics/{topic}/produce?key=ann"), text).await.is(202);
}

fn all_of(topic: &str) -> String {
    format!("/v1/topics/{topic}/consume?partition=0&offset=0&max=100")
}

async fn has(narad: &Narad, topic: &str, text: &str) -> bool {
    narad.get(&all_of(topic)).await.text.contains(text)
}

async fn erase(narad: &Narad, topic: &str) -> Answer {
    narad.post(&format!("/v1/topics/{topic}/erase"), r#"{"key":"ann"}"#).await
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_49_an_erase_follows_children_and_dead_letters_and_fails_at_a_topic_without_a_policy() {
    let narad = Narad::start().await;
    narad.create_single("last", json!({})).await;
    narad.create_single("unused", json!({})).await;
    narad.create_single("dead", json!({"compaction": "tombstones", "dead_letter": "last"})).await;
    narad.create_single("orders", json!({"compaction": "tombstones", "dead_letter": "unused"})).await;
    narad
        .create_single(
            "child",
            json!({"compaction": "tombstones", "parent": "orders", "dead_letter": "dead"}),
        )
        .await;
    produce(&narad, "orders", ADDRESS).await;
    narad.reject_next("child", "").await;
    narad.reject_next("dead", "").await;

    let refusal = erase(&narad, "orders").await.error(409);
    narad.edit("last", json!({"compaction": "tombstones"})).await.is(200);
    erase(&narad, "orders").await.is(200);

    assert!(
        refusal.contains("topic last has no compaction policy") && !refusal.contains("unused"),
        "{refusal}"
    );
    for topic in ["orders", "child", "dead", "last"] {
        assert!(!has(&narad, topic, ADDRESS).await, "{topic}");
    }
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_49_an_erase_deletes_no_dead_letter_of_another_topic() {
    let narad = Narad::start().await;
    narad.create_single("dead", json!({"compaction": "tombstones"})).await;
    for topic in ["orders", "invoices"] {
        narad.create_single(topic, json!({"compaction": "tombstones", "dead_letter": "dead"})).await;
    }
    produce(&narad, "invoices", "invoice 7").await;
    narad.reject_next("invoices", "").await;
    erase(&narad, "orders").await.is(200);
    narad.reject_next("orders", "").await;
    produce(&narad, "orders", ADDRESS).await;
    narad.reject_next("orders", "").await;

    let refusal = erase(&narad, "orders").await.error(409);

    assert!(refusal.contains("topic dead has messages of the key that may be no copies"), "{refusal}");
    assert!(has(&narad, "dead", "invoice 7").await && !has(&narad, "orders", ADDRESS).await);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_49_an_erase_finds_the_copies_of_former_links_and_of_redrives() {
    let narad = Narad::start().await;
    narad.create_single("dead", json!({"compaction": "tombstones"})).await;
    narad.create_single("repairs", json!({})).await;
    narad.create_single("orders", json!({"compaction": "tombstones", "dead_letter": "dead"})).await;
    narad.create_single("child", json!({"parent": "orders"})).await;
    produce(&narad, "orders", ADDRESS).await;
    narad.reject_next("orders", "").await;
    narad.until(&all_of("child"), |got| got.text.contains(ADDRESS)).await;
    narad.post("/v1/topics/dead/redrive", r#"{"to":"repairs"}"#).await.is(200);
    narad.send(Method::DELETE, "/v1/topics/orders/children/child", "").await.is(204);
    narad.edit("orders", json!({"dead_letter": ""})).await.is(200);

    let refusal = erase(&narad, "orders").await.error(409);

    assert!(refusal.contains("topic child ") && refusal.contains("topic repairs "), "{refusal}");
    assert!(!has(&narad, "dead", ADDRESS).await);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_49_an_erase_finds_the_copies_behind_a_deleted_topic() {
    let narad = Narad::start().await;
    narad.create_single("dead", json!({"compaction": "tombstones"})).await;
    narad.create_single("orders", json!({"compaction": "tombstones"})).await;
    narad.create_single("child", json!({"parent": "orders", "dead_letter": "dead"})).await;
    produce(&narad, "orders", ADDRESS).await;
    narad.reject_next("child", "").await;
    narad.send(Method::DELETE, "/v1/topics/child", "").await.is(204);

    let refusal = erase(&narad, "orders").await.error(409);
    erase(&narad, "dead").await.is(200);

    assert!(refusal.contains("topic dead "), "{refusal}");
    erase(&narad, "orders").await.is(200);
    narad.stop().await;
}

/// Starts a backup or a restore, and waits for its end.
async fn run(narad: &Narad, path: &str, body: Value) {
    let job = narad.post(path, body.to_string()).await.is(202).json();
    let report = format!("{path}/{}", job["id"].as_str().unwrap());
    let end = narad.until(&report, |got| got.json()["state"] != "running").await.json();
    assert_eq!(end["state"], "done", "{end}");
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_49_an_erase_of_a_restored_topic_finds_the_copies_of_its_former_links() {
    let backup = tempfile::tempdir().unwrap();
    let narad = Narad::start().await;
    narad.create_single("dead", json!({"compaction": "tombstones"})).await;
    narad.create_single("orders", json!({"compaction": "tombstones", "dead_letter": "dead"})).await;
    narad.create_single("child", json!({"parent": "orders"})).await;
    produce(&narad, "orders", ADDRESS).await;
    narad.reject_next("orders", "").await;
    narad.until(&all_of("child"), |got| got.text.contains(ADDRESS)).await;
    run(&narad, "/v1/backups", json!({"to": backup.path()})).await;
    narad.send(Method::DELETE, "/v1/topics/orders", "").await.is(204);
    run(&narad, "/v1/restores", json!({"from": backup.path(), "topic": "orders"})).await;

    let refusal = erase(&narad, "orders").await.error(409);

    assert!(refusal.contains("topic child "), "{refusal}");
    assert!(!has(&narad, "dead", ADDRESS).await);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_05_an_erase_finds_the_copies_in_a_topic_that_was_restored() {
    let backup = tempfile::tempdir().unwrap();
    let narad = Narad::start().await;
    narad.create_single("unused", json!({})).await;
    narad.create_single("dead", json!({"compaction": "tombstones"})).await;
    narad.create_single("orders", json!({"compaction": "tombstones", "dead_letter": "dead"})).await;
    produce(&narad, "orders", ADDRESS).await;
    narad.reject_next("orders", "").await;
    narad.edit("orders", json!({"dead_letter": "unused"})).await.is(200);
    run(&narad, "/v1/backups", json!({"to": backup.path()})).await;
    narad.send(Method::DELETE, "/v1/topics/dead", "").await.is(204);
    run(&narad, "/v1/restores", json!({"from": backup.path(), "topic": "dead"})).await;
    assert!(has(&narad, "dead", ADDRESS).await);

    erase(&narad, "orders").await.is(200);

    assert!(!has(&narad, "dead", ADDRESS).await);
    narad.stop().await;
}
