//! A partition whose files are lost disturbs neither the other partitions nor later figures.

use std::fs;

use narad_server::broker::{default_plugins, internal::backup::separate_topic};
use reqwest::Method;
use serde_json::json;
use test_support::http_support::{self, Narad};

/// Starts a broker whose topic `t` has lost the first of its two partitions. The last lease of the message in the
/// second one began before that start, and is short.
async fn with_a_lost_partition() -> Narad {
    let narad = Narad::start().await;
    narad.post("/v1/topics", json!({"name": "dead", "partitions": 1}).to_string()).await.is(201);
    let topic = json!({"name": "t", "partitions": 2, "dead_letter": "dead", "max_deliveries": 1});
    narad.post("/v1/topics", topic.to_string()).await.is(201);
    narad.send(Method::PUT, "/v1/topics/t/groups/idle", "{}").await.is(201);
    for partition in 0..2 {
        narad.post(&format!("/v1/topics/t/produce?partition={partition}"), "old").await.is(202);
    }
    narad.get("/v1/topics/t/consume?partition=1&wait=10s&visibility=2s").await.is(200);
    let dir = narad.stop().await;
    fs::remove_dir_all(dir.path().join("topics/t/p00000")).unwrap();
    let narad = Narad::start_in(dir, |_| ()).await;
    narad.ready().await;
    narad
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_of_the_other_partitions_move() {
    let narad = with_a_lost_partition().await;

    let letter = narad.get("/v1/topics/dead/consume?wait=10s").await.is(200).json();

    assert_eq!(letter["headers"]["narad-dead-partition"], "1");
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_does_not_count_the_skipped_offsets_as_lost_to_retention() {
    let narad = with_a_lost_partition().await;
    narad.post("/v1/topics/t/accept-loss", "").await.is(200);
    narad.post("/v1/topics/t/produce?partition=0", "new").await.is(202);
    let old = narad.stop().await;
    let settings = (&http_support::config(old.path())).into();
    Box::pin(separate_topic(default_plugins().unwrap(), settings, "t")).await.unwrap();
    let narad = Narad::start().await;
    narad.ready().await;
    fs::rename(old.path().join("topics/t"), narad.dir.path().join("topics/t")).unwrap();

    narad.post("/v1/directories/t/adopt", "").await.is(201);

    assert_eq!(
        narad.get("/v1/topics/t/consume?group=idle&partition=0&wait=10s").await.json()["payload"],
        "new"
    );
    let series = "narad_group_dropped_messages{topic=\"t\",group=\"idle\"} ";
    let metrics = narad.until("/metrics", |answer| answer.text.contains(series)).await.text;
    assert!(metrics.contains(&format!("{series}0\n")), "{metrics}");
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_start_after_a_restore_notices_a_lost_partition() {
    let narad = Narad::start().await;
    narad.create("t").await;
    narad.post("/v1/topics/t/produce?partition=0", "old").await.is(202);
    let old = narad.stop().await;
    let settings = (&http_support::config(old.path())).into();
    Box::pin(separate_topic(default_plugins().unwrap(), settings, "t")).await.unwrap();
    let narad = Narad::start().await;
    narad.ready().await;
    fs::rename(old.path().join("topics/t"), narad.dir.path().join("topics/t")).unwrap();
    narad.post("/v1/directories/t/adopt", "").await.is(201);
    narad.post("/v1/topics/t/produce?partition=0", "new").await.is(202);
    let dir = narad.stop().await;

    fs::remove_dir_all(dir.path().join("topics/t/p00000")).unwrap();
    let narad = Narad::start_in(dir, |_| ()).await;

    assert!(narad.ready().await.text.contains("t/0"));
    narad.stop().await;
}
