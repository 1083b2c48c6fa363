//! `/v1/activity`: totals, lag and samples, for the topics that the caller may see.

use reqwest::Method;
use serde_json::{Value, json};
use test_support::{http_support::Narad, secured::Secured};

/// Returns what the answer says about a topic.
async fn of(narad: &Narad, topic: &str) -> Value {
    let activity = narad.get("/v1/activity").await.is(200).json();
    let topics = activity["topics"].as_array().unwrap();
    topics.iter().find(|found| found["name"] == topic).unwrap().clone()
}

async fn produce(narad: &Narad, topic: &str, messages: usize) {
    let batch = json!({"messages": vec![json!({"payload": 1, "partition": 0}); messages]});
    narad.post(&format!("/v1/topics/{topic}/produce/batch"), batch.to_string()).await.is(202);
}

#[tokio::test(flavor = "multi_thread")]
async fn samples_have_what_was_produced_and_consumed_between_them() {
    let narad = Narad::start().await;
    narad.ready().await;
    narad.create("busy").await;
    narad.create("idle").await;
    narad.server.broker().sample_activity().await;
    produce(&narad, "busy", 3).await;
    narad.get("/v1/topics/busy/consume?wait=5s").await.is(200);
    narad.server.broker().sample_activity().await;

    let activity = narad.get("/v1/activity").await.is(200).json();
    let busy = json!({
        "name": "busy", "produced_total": 3, "consumed_total": 1, "lag_messages": 3,
        "produced": [0, 3], "consumed": [0, 1], "lag": [0, 3],
    });
    let idle = json!({"name": "idle", "produced_total": 0, "consumed_total": 0, "lag_messages": 0});
    assert_eq!(activity["topics"], json!([busy, idle]));

    let times = activity["times"].as_array().unwrap();
    assert_eq!(times.len(), 2);
    let later = narad.get(&format!("/v1/activity?since={}", times[1])).await.is(200).json();
    assert_eq!((&later["times"], later["topics"][0].get("produced")), (&json!([]), None));
    narad.get("/v1/activity?since=yesterday").await.error(400);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lag_is_that_of_the_slowest_group_that_consumes() {
    let narad = Narad::start().await;
    narad.ready().await;
    narad.create("t").await;
    produce(&narad, "t", 3).await;
    let group = |start: &str| json!({"start": start}).to_string();
    assert_eq!(of(&narad, "t").await["lag_messages"], 3, "without a group, the default one counts");

    narad.send(Method::PUT, "/v1/topics/t/groups/new", group("latest")).await.is(201);
    assert_eq!(of(&narad, "t").await["lag_messages"], 0, "the default group has never acked");

    narad.send(Method::PUT, "/v1/topics/t/groups/old", group("earliest")).await.is(201);
    let path = "/v1/topics/t/consume?wait=5s&group=old";
    let handle = narad.get(path).await.is(200).json()["receipt_handle"].as_str().unwrap().to_owned();
    let ack = format!("/v1/topics/t/ack?group=old&receipt_handle={handle}");
    narad.post(&ack, "").await.is(204);
    assert_eq!(of(&narad, "t").await["lag_messages"], 2);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_sees_only_topics_that_a_grant_matches() {
    let narad = Secured::start().await;
    for name in ["mine", "theirs"] {
        narad.root(Method::POST, "/v1/topics", &json!({"name": name})).await.is(201);
    }
    narad.user("ann", "a password", json!([{"action": "produce", "patterns": ["mine"]}])).await;

    let seen = narad.ask("ann", "a password", Method::GET, "/v1/activity", &Value::Null).await.is(200).json();

    let names: Vec<&Value> = seen["topics"].as_array().unwrap().iter().map(|topic| &topic["name"]).collect();
    assert_eq!(names, ["mine"]);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_ack_makes_the_default_group_count_in_all_partitions() {
    let narad = Narad::start().await;
    narad.ready().await;
    narad.create("t").await;
    narad.post("/v1/topics/t/produce?partition=1", "first").await.is(202);
    let first = narad.get("/v1/topics/t/consume?wait=10s").await.is(200).json();
    narad.settle("t", &first, "").await.is(204);

    produce(&narad, "t", 3).await;
    narad.send(Method::PUT, "/v1/topics/t/groups/new", json!({"start": "latest"}).to_string()).await.is(201);

    assert_eq!(of(&narad, "t").await["lag_messages"], 3);
    narad.stop().await;
}
