//! A produce with `expected_offset`.

use serde_json::json;
use test_support::http_support::{Narad, answer};

const BATCH: &str = "/v1/topics/t/produce/batch";

fn at(offset: u64) -> String {
    format!("/v1/topics/t/produce?partition=1&expected_offset={offset}")
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_52_a_produce_answers_its_offset_or_409_with_the_next_one() {
    let narad = Narad::start().await;
    narad.create("t").await;
    let batch = json!({"messages": [{"payload": 1, "partition": 1}, {"payload": 2}], "expected_offset": 1});

    let one = narad.post(&at(0), "0").await.is(200).json();
    let two = narad.post(BATCH, batch.to_string()).await.is(200).json();

    assert_eq!(one, json!({"partition": 1, "offset": 0, "next_offset": 1}));
    assert_eq!(two, json!({"partition": 1, "offset": 1, "next_offset": 3}));
    let refusal =
        json!({"error": "expected_offset: the partition continues at offset 3, not at 1", "next_offset": 3});
    assert_eq!(narad.post(&at(1), "1").await.is(409).json(), refusal);
    assert_eq!(narad.post(BATCH, batch.to_string()).await.is(409).json(), refusal);
    let read = narad.get("/v1/topics/t/consume?partition=1&offset=0&max=9").await.json();
    assert_eq!(
        Vec::from_iter(read["messages"].as_array().unwrap().iter().map(|one| &one["payload"])),
        [0, 1, 2]
    );
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_52_what_cannot_work_is_refused_and_stores_nothing() {
    let narad = Narad::start().await;
    narad.post("/v1/topics", json!({"name": "t", "schema": {"type": "integer"}}).to_string()).await.is(201);
    let batch = |messages| json!({"expected_offset": 0, "messages": messages}).to_string();
    let one = r#"{"messages":[{"payload":1,"partition":1}]}"#;

    for (path, body, name) in [
        ("/v1/topics/t/produce?key=k&expected_offset=0", "1".to_owned(), "`partition`"),
        ("/v1/topics/t/produce?partition=1&expected_offset=", "1".to_owned(), "expected_offset"),
        ("/v1/topics/t/produce?partition=1&expected-offset=0", "1".to_owned(), "did you mean"),
        ("/v1/topics/t/produce?partition=99&expected_offset=0", "1".to_owned(), "partition"),
        (&at(0), "true".to_owned(), "schema"),
        (&format!("{BATCH}?expected_offset=0"), one.to_owned(), "in its body"),
        (BATCH, batch(json!([])), "`partition`"),
        (BATCH, batch(json!([{"payload": 1}])), "`partition`"),
        (BATCH, batch(json!([{"payload": 1, "partition": 1}, {"payload": 1, "partition": 0}])), "message 1"),
        (BATCH, batch(json!([{"payload": 1, "partition": 1}, {"payload": true}])), "message 1"),
    ] {
        let error = narad.post(path, body).await.error(400);
        assert!(error.contains(name), "{path}: {error}");
    }
    let with_key = narad.client.post(narad.url(&at(0))).header("Idempotency-Key", "k").body("1");
    assert!(answer(with_key).await.error(400).contains("not together with expected_offset"));

    narad.post(&at(0), "1").await.is(200);
    narad.stop().await;
}
