//! A standby with another key under a used number accepts no message with it when it takes over.

use std::time::Duration;

use serde_json::json;
use test_support::{
    real_broker::{Broker, serve},
    simulated_s3::{SimulatedS3, URL},
};

const RIGHT: &str = "1:b25lb25lb25lb25lb25lb25lb25lb25lb25lb25lb24=";
const WRONG: &str = "1:b3RoZXJvdGhlcm90aGVyb3RoZXJvdGhlcm90aGVyb3Q=";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_with_another_key_names_it_and_accepts_nothing() {
    let (store, dir) = (SimulatedS3::start(Duration::ZERO).await, tempfile::tempdir().unwrap());
    let command = |name: &str, key: &str| {
        let mut command = serve(&dir.path().join(name));
        store.give_to(&mut command).args(["--bucket", URL]).env("TOPIC_KEYS", key).env("NARAD_NODE_ID", name);
        command
    };
    let active = Broker::start_with(command("active", RIGHT)).await;
    let client = active.client("secrets");
    let topic = json!({"name": "secrets", "codec": {"name": "aead", "keys": {"env": "TOPIC_KEYS"}}});
    let created = client.http.post(format!("{}/v1/topics", active.url())).body(topic.to_string());
    assert_eq!(created.send().await.unwrap().status(), 201);
    assert_eq!(client.produce("", "before").await.status, 202);
    let standby = command("standby", WRONG);
    let standby = tokio::task::spawn_blocking(|| Broker::spawn(standby).unwrap());
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(!standby.is_finished(), "a standby waits while the other broker is active");

    assert!(active.terminate().await.success());

    let standby = standby.await.unwrap();
    standby.ready().await;
    let refused = standby.client("secrets").produce("", "meanwhile").await;
    assert!(refused.status >= 500 && refused.body.contains("key 1 is not"), "{}", refused.body);
    assert!(standby.terminate().await.success());
    let mended = Broker::start_with(command("mended", RIGHT)).await;
    assert_eq!(mended.client("secrets").consume("?wait=10s").await.body.matches("before").count(), 1);
}
