//! The setting `compaction`, tombstones, and the routes `compact` and `erase`.

use reqwest::Method;
use serde_json::{Value, json};
use test_support::{http_support::Narad, secured::Secured};

#[tokio::test(flavor = "multi_thread")]
async fn cp_47_a_topic_gets_a_policy_keeps_it_and_loses_it() {
    let narad = Narad::start().await;
    assert_eq!(
        narad.create_with(json!({"name": "t", "compaction": "none"})).await.is(201).json().get("compaction"),
        None
    );
    let policy = json!({"name": "latest", "min_delay": "1h"});

    let changed = narad.edit("t", json!({"compaction": policy, "max_bytes": 7})).await.is(200).json();
    assert_eq!([&changed["compaction"], &changed["max_bytes"]], [&policy, &json!(7)]);
    assert_eq!(changed["retention_ms"], 0);
    narad.edit("t", json!({"compaction": null, "max_bytes": 0})).await.is(200);
    let narad = Narad::start_in(narad.stop().await, |_| ()).await;
    assert_eq!(narad.get("/v1/topics/t").await.json()["compaction"], policy);
    assert_eq!(narad.get("/v1/topics").await.json()["topics"][0]["compaction"], policy);
    assert!(narad.edit("t", json!({"partitions": 4})).await.error(400).contains("is compacted"));

    assert_eq!(narad.edit("t", json!({"compaction": "none"})).await.is(200).json().get("compaction"), None);
    narad.edit("t", json!({"partitions": 4})).await.is(200);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_01_a_wrong_policy_is_refused_with_its_cause() {
    let narad = Narad::start().await;
    narad.create("t").await;

    for (policy, cause) in [
        (json!("newest"), "latest"),
        (json!({"name": "latest", "delay": "1h"}), "delay"),
        (json!({"name": "latest", "min_delay": "8d"}), "max_delay"),
        (json!(7), "compaction"),
        (json!({"name": "latest", "x": "x".repeat(20_000)}), "bytes"),
    ] {
        let created = narad.create_with(json!({"name": "u", "compaction": policy})).await.error(400);
        let changed = narad.edit("t", json!({"compaction": policy})).await.error(400);
        assert!(created.starts_with("compaction: ") && created.contains(cause), "{created}");
        assert_eq!(created, changed);
    }
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_03_a_new_topic_with_latest_has_no_retention_unless_it_names_one() {
    let narad = Narad::start().await;

    for (topic, retention_ms) in [
        (json!({"name": "a", "compaction": "latest"}), 0),
        (json!({"name": "b", "compaction": {"name": "latest"}, "retention_ms": 3_600_000}), 3_600_000),
        (json!({"name": "c", "compaction": "tombstones"}), 604_800_000),
    ] {
        assert_eq!(narad.create_with(topic).await.is(201).json()["retention_ms"], retention_ms);
    }
    let sized = json!({"name": "d", "compaction": "latest", "retention": "consumed"});
    assert_eq!(narad.create_with(sized).await.is(201).json()["retention"], "consumed");
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_03_a_topic_that_gets_latest_keeps_only_a_retention_that_was_asked_for() {
    const WEEK: u64 = 604_800_000;
    let narad = Narad::start().await;
    for name in ["default", "erasable", "edited", "together"] {
        narad.create(name).await;
    }
    narad.create_with(json!({"name": "created", "retention_ms": WEEK})).await.is(201);
    narad.edit("edited", json!({"retention_ms": WEEK})).await.is(200);
    let narad = Narad::start_in(narad.stop().await, |_| ()).await;

    for (name, change, retention_ms) in [
        ("default", json!({"compaction": "latest"}), 0),
        ("erasable", json!({"compaction": "tombstones"}), WEEK),
        ("erasable", json!({"compaction": "latest"}), 0),
        ("created", json!({"compaction": "latest"}), WEEK),
        ("edited", json!({"compaction": "latest"}), WEEK),
        ("together", json!({"compaction": "latest", "retention_ms": WEEK}), WEEK),
    ] {
        narad.edit(name, change).await.is(200);

        let topic = narad.get(&format!("/v1/topics/{name}")).await.json();
        assert_eq!(topic["retention_ms"], retention_ms, "{name}");
    }
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_40_a_tombstone_has_a_key_and_no_payload_and_passes_the_schema() {
    let narad = Narad::start().await;
    narad
        .create_with(
            json!({"name": "t", "partitions": 1, "compaction": "latest", "schema": {"type": "null"}}),
        )
        .await
        .is(201);
    for (query, body, cause) in [
        ("", "null", "key: topic t keeps the latest"),
        ("key=a", "", "payload: a message has at least one byte"),
        ("tombstone=true", "", "key: a tombstone needs one"),
        ("key=a&tombstone=true", "null", "payload: a tombstone has none"),
        ("key=a&tombstone=yes", "", "tombstone: "),
    ] {
        let error = narad.put("t", query, body).await.error(400);
        assert!(error.starts_with(cause), "{error}");
    }
    let with_payload = json!([{"key": "a", "payload": 1, "tombstone": true}]);
    assert!(narad.put_batch("t", with_payload).await.error(400).starts_with("message 0: payload"));
    let forged = json!([{"key": "a", "payload": "", "payload_encoding": "base64", "headers": {"narad-tombstone": null}}]);
    assert!(narad.put_batch("t", forged).await.error(400).contains("belong to the broker"));

    narad.put("t", "key=a&tombstone=true", "").await.is(202);
    let batch = json!([{"key": "b", "payload": null, "tombstone": true, "headers": {"why": "left"}}, {"key": "c", "payload": null}]);
    narad.put_batch("t", batch).await.is(202);

    for expected in
        [json!(["a", "null", null]), json!(["b", "null", {"why": "left"}]), json!(["c", "json", null])]
    {
        let got = narad.take_next("t", "").await;
        assert_eq!(json!([got["key"], got["payload_type"], got["headers"]]), expected);
    }
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_48_a_replay_says_that_compaction_has_removed_an_offset() {
    let narad = Narad::start().await;
    narad.create_with(json!({"name": "t", "partitions": 1})).await.is(201);
    narad
        .put_batch(
            "t",
            json!([{"key": "a", "payload": 1}, {"key": "a", "payload": 2}, {"key": "a", "payload": 3}]),
        )
        .await
        .is(202);
    assert!(narad.post("/v1/topics/t/compact", "").await.error(409).contains("--compaction"));
    assert!(narad.post("/v1/topics/t/erase", r#"{"key":"a"}"#).await.error(409).contains("--compaction"));
    narad.edit("t", json!({"compaction": "latest"})).await.is(200);

    assert_eq!(narad.post("/v1/topics/t/compact", "").await.is(200).json()["removed_messages"], 2);

    let read = async |query: &str| narad.get(&format!("/v1/topics/t/consume?partition=0&{query}")).await;
    assert_eq!(
        read("offset=0").await.error(410),
        "offset 0 was removed by compaction, or by a transaction; go on at 2"
    );
    let run = read("offset=0&max=5").await.json();
    assert_eq!(
        json!([run["messages"][0]["offset"], run["next_offset"], run["compacted"]]),
        json!([2, 3, true])
    );
    assert_eq!(read("offset=2&max=5").await.json().get("compacted"), None);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_49_an_erase_names_the_topics_that_it_does_not_reach() {
    let narad = Narad::start().await;
    narad.create("dead").await;
    narad.create_with(json!({"name": "t", "compaction": "tombstones", "dead_letter": "dead"})).await.is(201);
    narad
        .create_with(
            json!({"name": "later", "parent": "t", "fanout_delay_ms": 600_000, "compaction": "latest"}),
        )
        .await
        .is(201);
    narad.put("t", "key=%FF", "1").await.is(202);
    assert!(narad.post("/v1/topics/t/erase", r#"{"key":""}"#).await.error(400).starts_with("key: "));
    let key = r#"{"key":"/w==","key_encoding":"base64"}"#;

    let of_parent = narad.post("/v1/topics/t/erase", key).await.is(200).json();
    let of_child = narad.post("/v1/topics/later/erase", key).await.is(200).json();

    assert_eq!(of_parent["removed_messages"], 1);
    assert_eq!(of_parent["other_topics"], json!([]));
    assert_eq!(of_child["other_topics"], json!(["t"]));
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_48_only_the_owner_compacts_and_erases_and_the_audit_has_no_key() {
    let narad = Secured::start_with(|config| config.security.audit_topic = Some("audit".to_owned())).await;
    let grants = json!([{"action": "consume", "patterns": ["*"]}, {"action": "produce", "patterns": ["*"]}]);
    narad.user("ann", "a password", grants).await;
    narad.root(Method::POST, "/v1/topics", &json!({"name": "audit", "partitions": 1})).await.is(201);
    narad.root(Method::POST, "/v1/topics", &json!({"name": "t", "compaction": "latest"})).await.is(201);

    for (path, body) in
        [("/v1/topics/t/compact", Value::Null), ("/v1/topics/t/erase", json!({"key": "customer"}))]
    {
        narad.ask("ann", "a password", Method::POST, path, &body).await.error(403);
        narad.root(Method::POST, path, &body).await.is(200);
    }

    let mut lines = String::new();
    while !lines.contains("topic.erase") {
        lines +=
            &narad.root(Method::GET, "/v1/topics/audit/consume?wait=5s", &Value::Null).await.is(200).text;
    }
    assert!(lines.contains("topic.compact") && lines.contains(r#""compaction":"latest""#), "{lines}");
    assert!(!lines.contains("customer"), "{lines}");
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_description_and_a_purge_count_the_messages_that_compaction_has_left() {
    let narad = Narad::start().await;
    narad.create_with(json!({"name": "t", "partitions": 1, "compaction": "latest"})).await.is(201);
    let count = async || {
        let stats = &narad.get("/v1/topics/t?count=true").await.is(200).json()["partition_stats"][0];
        assert_eq!(stats["messages_exact"], true);
        stats["messages"].clone()
    };
    let batch: Vec<_> = (0..20).map(|n| json!({"key": format!("k{}", n % 3), "payload": n})).collect();
    narad.put_batch("t", batch.into()).await.is(202);
    assert_eq!(count().await, 20);

    narad.post("/v1/topics/t/compact", "").await.is(200);
    assert_eq!(count().await, 3);
    narad.put("t", "key=new", "x").await.is(202);
    assert_eq!(count().await, 4);
    narad.post("/v1/topics/t/trim", r#"{"partition":0,"before":18}"#).await.is(200);
    assert_eq!(count().await, 3);
    narad.put("t", "key=k0", "x").await.is(202);
    narad.put("t", "key=k0", "x").await.is(202);
    narad.post("/v1/topics/t/compact", "").await.is(200);

    assert_eq!(narad.post("/v1/topics/t/purge", "").await.is(200).json()["deleted_messages"], 3);
    assert_eq!(count().await, 0);
    narad.stop().await;
}
