//! `POST /v1/topics/{topic}/seek` and `/purge`.

use reqwest::Method;
use serde_json::{Value, json};
use test_support::{http_support::Narad, secured::Secured};

async fn lag(narad: &Narad) -> u64 {
    let topic = narad.get("/v1/topics/t").await.json();
    topic["partition_stats"].as_array().unwrap().iter().map(|one| one["lag_messages"].as_u64().unwrap()).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn sk_03_bad_input_names_its_cause_and_changes_nothing() {
    let narad = Narad::start().await;
    narad.create("t").await;
    narad.post("/v1/topics/t/produce?partition=0", "a").await.is(202);

    for (route, body, status, cause) in [
        ("seek", "", 400, "body"),
        ("seek", "{}", 400, "exactly one of to and offset"),
        ("seek", r#"{"to":"latest","partition":0,"offset":1}"#, 400, "exactly one"),
        ("seek", r#"{"to":"end"}"#, 400, "neither earliest nor latest"),
        ("seek", r#"{"to":1}"#, 400, "the field offset"),
        ("seek", r#"{"to":4000000000}"#, 400, "looks like seconds"),
        ("seek", r#"{"to":"2100-01-01T00:00:00"}"#, 400, "time zone"),
        ("seek", r#"{"offset":1}"#, 400, "an offset belongs to one partition"),
        ("seek", r#"{"offset":2,"partition":0}"#, 400, "ends at 1"),
        ("seek", r#"{"to":"latest","partition":3}"#, 400, "partition"),
        ("seek", r#"{"to":"latest","group":""}"#, 404, "no consumer group"),
        ("seek", r#"{"to":"latest","dryrun":true}"#, 400, "dryrun"),
        ("seek?group=g", r#"{"to":"latest"}"#, 400, "group: unknown parameter"),
        ("purge", r#"{"dry_run":"true"}"#, 400, "dry_run"),
        ("purge", r#"{"group":"g"}"#, 400, "group"),
        ("purge?dry_run=true", "", 400, "dry_run: unknown parameter"),
        ("trim?dry_run=true", r#"{"partition":0,"before":1}"#, 400, "dry_run: unknown parameter"),
        ("compact?dry_run=true", "", 400, "dry_run: unknown parameter"),
        ("erase?dry_run=true", r#"{"key":"k"}"#, 400, "dry_run: unknown parameter"),
    ] {
        let error = narad.post(&format!("/v1/topics/t/{route}"), body).await.error(status);
        assert!(error.contains(cause), "{route} {body}: {error}");
    }

    assert_eq!(narad.get("/v1/topics/t/consume?wait=10s").await.is(200).json()["payload"], "a");
    assert_eq!(lag(&narad).await, 1);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_null_policy_is_refused_with_the_word_that_removes_one() {
    let narad = Narad::start().await;
    narad.create("t").await;

    let error = narad.send(Method::PATCH, "/v1/topics/t", r#"{"compaction":null}"#).await.error(400);

    assert!(error.contains(r#""none" removes it"#), "{error}");
    narad.send(Method::PATCH, "/v1/topics/t", r#"{"compaction":null,"partitions":4}"#).await.is(200);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_are_shown_for_the_group_that_holds_them() {
    let narad = Narad::start().await;
    narad.create("t").await;
    narad.post("/v1/topics/t/produce?partition=1", "a").await.is(202);

    narad.get("/v1/topics/t/consume?group=g&start=earliest&wait=10s").await.is(200);

    assert_eq!(narad.get("/v1/topics/t/groups").await.json()["groups"][0]["leased_messages"], 1);
    assert_eq!(narad.get("/v1/topics/t?group=g").await.json()["partition_stats"][1]["leased_messages"], 1);
    let topic = narad.get("/v1/topics/t").await.json();
    assert_eq!(topic["partition_stats"][1]["leased_messages"], 0);
    assert_eq!(topic["default_group_used"], Value::Null);
    narad.get("/v1/topics/t/consume?wait=10s").await.is(200);
    assert_eq!(narad.get("/v1/topics/t").await.json()["default_group_used"], true);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_seek_needs_the_grant_to_consume_a_purge_needs_the_owner_and_both_are_audited() {
    let narad = Secured::start_with(|config| config.security.audit_topic = Some("audit".to_owned())).await;
    narad.user("ann", "ann's own", json!([{"action": "consume", "patterns": ["t"]}])).await;
    narad.user("bob", "bob's own", json!([{"action": "produce", "patterns": ["t"]}])).await;
    for name in ["t", "audit"] {
        narad.root(Method::POST, "/v1/topics", &json!({"name": name, "partitions": 1})).await.is(201);
    }
    narad.root(Method::POST, "/v1/topics/t/produce", &json!(1)).await.is(202);
    let count = json!({"to": "latest", "dry_run": true});

    narad.ask("bob", "bob's own", Method::POST, "/v1/topics/t/seek", &count).await.error(403);
    narad.ask("ann", "ann's own", Method::POST, "/v1/topics/t/seek", &count).await.is(200);
    narad.ask("ann", "ann's own", Method::POST, "/v1/topics/t/seek", &json!({"to": "latest"})).await.is(200);
    narad.ask("ann", "ann's own", Method::POST, "/v1/topics/t/purge", &Value::Null).await.error(403);
    narad.root(Method::POST, "/v1/topics/t/purge", &json!({"dry_run": true})).await.is(200);
    narad.root(Method::POST, "/v1/topics/t/purge", &Value::Null).await.is(200);

    for (action, details) in [
        ("topic.create", json!({"partitions": 1})),
        ("topic.seek", json!({"to": "latest", "skipped_messages": 1, "repeated_messages": 0})),
        ("topic.change", Value::Null),
        ("topic.purge_all", json!({"deleted_messages": 1})),
    ] {
        let answer = narad.root(Method::GET, "/v1/topics/audit/consume?wait=10s", &Value::Null).await;
        let line = &answer.is(200).json()["payload"];
        assert_eq!((&line["action"], &line["details"]), (&json!(action), &details));
    }
    narad.stop().await;
}
