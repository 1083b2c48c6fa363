//! `POST /v1/topics/{topic}/trim`.

use serde_json::json;
use test_support::http_support::Narad;

#[tokio::test(flavor = "multi_thread")]
async fn cp_50_a_trim_answers_the_oldest_offset_and_lasts_over_a_restart() {
    let narad = Narad::start().await;
    narad.create("t").await;
    for payload in ["a", "b", "c"] {
        narad.post("/v1/topics/t/produce?partition=1", payload).await.is(202);
    }

    let trimmed = narad.post("/v1/topics/t/trim", r#"{"partition":1,"before":2}"#).await.is(200);

    assert_eq!(trimmed.json(), json!({"partition": 1, "oldest_offset": 2}));
    let narad = Narad::start_in(narad.stop().await, |_| ()).await;
    narad.ready().await;
    assert_eq!(narad.get("/v1/topics/t?partition=1").await.json()["partition_stats"][0]["oldest_offset"], 2);
    assert!(narad.get("/v1/topics/t/consume?partition=1&offset=1").await.error(410).contains("oldest is 2"));
    assert_eq!(narad.get("/v1/topics/t/consume").await.is(200).json()["payload"], "c");
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_50_a_refusal_names_what_is_wrong() {
    let narad = Narad::start().await;
    narad.create("t").await;

    for (body, name) in [
        ("", "body"),
        (r#"{"before":0}"#, "partition"),
        (r#"{"partition":0}"#, "before"),
        (r#"{"partition":99,"before":0}"#, "partition"),
        (r#"{"partition":0,"before":-1}"#, "before"),
        (r#"{"partition":0,"before":9223372036854775808}"#, "before"),
        (r#"{"partition":0,"before":1}"#, "partition 0 ends at offset 0"),
    ] {
        let error = narad.post("/v1/topics/t/trim", body).await.error(400);
        assert!(error.contains(name), "{body}: {error}");
    }
    narad.post("/v1/topics/u/trim", r#"{"partition":0,"before":0}"#).await.error(404);
    narad.stop().await;
}
