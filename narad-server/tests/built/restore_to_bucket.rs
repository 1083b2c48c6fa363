//! `narad restore --bucket`, with the built binary and a simulated store.

use std::{fs, path::Path, time::Duration};

use serde_json::json;
use test_support::{
    real_broker::{Broker, serve},
    simulated_s3::{SimulatedS3, URL},
};
use tokio::task::spawn_blocking;

use crate::{
    backup::{self, text},
    bucket_damage::start,
};

/// Runs `narad`, checks its exit status, and returns what it has said.
async fn narad(store: &SimulatedS3, arguments: &[&str], status: i32) -> String {
    let mut command = test_support::clean_env::narad();
    store.give_to(&mut command).args(arguments);
    backup::said(&spawn_blocking(move || command.output().unwrap()).await.unwrap(), status)
}

/// Backs up a broker with a bucket of its own, whose topic `orders` has `settings` and `payloads`.
async fn back_up(to: &Path, mut settings: serde_json::Value, payloads: &[&str]) {
    let (store, dir) = (SimulatedS3::start(Duration::ZERO).await, tempfile::tempdir().unwrap());
    let broker = start(&store, dir.path()).await;
    let client = broker.client("orders");
    settings["name"] = "orders".into();
    let created = client.http.post(format!("{}/v1/topics", broker.url())).json(&settings).send();
    assert_eq!(created.await.unwrap().status(), 201);
    for payload in payloads {
        assert_eq!(client.produce("?partition=0", payload).await.status, 202);
    }
    // After a restart, the messages are only in their partition, and no space is preallocated.
    assert!(broker.terminate().await.success());
    let broker = start(&store, dir.path()).await;
    narad(&store, &["--server", &broker.url(), "backup", text(to)], 0).await;
}

async fn payloads(broker: &Broker) -> Vec<String> {
    broker.client("orders").replay(0, 0).await.into_iter().map(|(_, payload)| payload.unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_serves_a_restored_bucket_and_no_second_restore_touches_it() {
    let (store, dir) = (SimulatedS3::start(Duration::ZERO).await, tempfile::tempdir().unwrap());
    let backup = dir.path().join("backup");
    // The second MiB of the segment has only zeros, like preallocated space.
    let zeros = "\0".repeat(600 << 10);
    let sent = ["first", &zeros, &zeros];
    back_up(&backup, json!({ "codec": "none" }), &sent).await;
    let restore = ["restore", text(&backup), "--bucket", URL];

    let said = narad(&store, &restore, 0).await;

    assert!(said.contains("restored 1 topic "), "{said}");
    let broker = start(&store, &dir.path().join("empty")).await;
    let found = payloads(&broker).await;
    assert!(found == sent, "{} messages came back", found.len());
    assert!(narad(&store, &restore, 1).await.contains("in use, or not empty"));
    assert_eq!(broker.client("orders").produce("", "it is still the owner").await.status, 202);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_broker_serves_a_bucket_whose_restore_has_failed() {
    let (store, dir) = (SimulatedS3::start(Duration::ZERO).await, tempfile::tempdir().unwrap());
    let backup = dir.path().join("backup");
    back_up(&backup, json!({}), &["first"]).await;
    let segment = "topics/orders/p00000/00000000000000000000.log";
    fs::write(backup.join("data").join(segment), "other bytes").unwrap();

    let said = narad(&store, &["restore", text(&backup), "--bucket", URL], 1).await;

    assert!(said.contains(segment) && said.contains("the backup is damaged"), "{said}");
    let mut command = serve(&dir.path().join("empty"));
    store.give_to(&mut command).args(["--bucket", URL, "--take-over"]);
    let ended = spawn_blocking(|| Broker::spawn(command).err()).await.unwrap().expect("it has started");
    assert!(ended.said.contains("`narad restore` has not finished it"), "{ended:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_local_topic_is_restored_to_a_directory_beside_the_bucket() {
    let (store, dir) = (SimulatedS3::start(Duration::ZERO).await, tempfile::tempdir().unwrap());
    let (backup, data) = (dir.path().join("backup"), dir.path().join("data"));
    back_up(&backup, json!({ "durability": "local" }), &["first"]).await;
    let restore = ["restore", text(&backup), "--bucket", URL, "--data-dir", text(&data)];
    assert!(narad(&store, &restore[..4], 2).await.contains("add --data-dir"));
    assert_eq!(store.bucket.requests(), 0);

    narad(&store, &restore, 0).await;

    let broker = start(&store, &data).await;
    assert_eq!(payloads(&broker).await, ["first"]);
    assert!(broker.client("orders").get("/v1/topics/orders").await.body.contains(r#""durability":"local""#));
}
