//! Requests as people save and type them, and as proxies pass them on.

use reqwest::Method;
use serde_json::json;
use test_support::{
    http_support::{Narad, answer},
    saved::forms,
};

const BATCH: &str = "/v1/topics/t/produce/batch";

#[tokio::test(flavor = "multi_thread")]
async fn a_json_body_is_read_however_it_was_saved() {
    let narad = Narad::start().await;
    narad.create("t").await;

    for body in forms("{\n\"max_bytes\": 5000000}\n") {
        assert_eq!(
            narad.send(Method::PATCH, "/v1/topics/t", body).await.is(200).json()["max_bytes"],
            5_000_000
        );
    }
    for body in forms("{\"messages\": [\n{\"payload\": \"größe\"}]}\n") {
        narad.post(BATCH, body).await.is(202);
        assert_eq!(narad.get("/v1/topics/t/consume?wait=10s").await.json()["payload"], "größe");
    }
    narad.send(Method::PUT, "/v1/topics/t/groups/g", "\u{feff}\r\n").await.is(201);
    assert!(narad.post("/v1/topics", &b"\xFF\xFE{\0}"[..]).await.error(400).contains("UTF-16"));
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payload_keeps_its_mark_and_line_ends() {
    let narad = Narad::start().await;
    narad.create("t").await;

    narad.post("/v1/topics/t/produce", "\u{feff}{}\r\n").await.is(202);

    assert_eq!(narad.get("/v1/topics/t/consume?wait=10s").await.json()["payload"], "\u{feff}{}\r\n");
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn base64_may_be_wrapped() {
    let narad = Narad::start().await;
    narad.create("t").await;
    let batch = |text: &str| {
        let message = json!({"payload": text, "payload_encoding": "base64", "key": text, "key_encoding": "base64",
            "headers": {"h": {"base64": text}}});
        json!({"messages": [message]}).to_string()
    };

    narad.post(BATCH, batch("aGVs\r\nbG8=\n")).await.is(202);

    let message = narad.get("/v1/topics/t/consume?wait=10s").await.json();
    assert_eq!([&message["payload"], &message["key"], &message["headers"]["h"]], ["hello"; 3]);
    assert!(narad.post(BATCH, batch("a-b_")).await.error(400).contains("not base64"));
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_may_have_an_offset_and_is_never_read_as_seconds() {
    let narad = Narad::start().await;
    narad.create("t").await;
    let group = async |name: &str, start| {
        narad
            .send(Method::PUT, &format!("/v1/topics/t/groups/{name}"), json!({"start": start}).to_string())
            .await
    };

    assert_eq!(group("a", json!("2023-11-14T23:13:20+01:00")).await.json()["start"], 1_700_000_000_000_u64);
    narad.get("/v1/topics/t/consume?group=b&start=2023-11-14T23:13:20+01:00").await.is(204);
    group("b", json!(1_700_000_000_000_u64)).await.is(200);
    narad.get("/v1/topics/t/offsets?partition=0&time=2023-11-14T17:13:20-05:00").await.is(200);
    for refused in [
        group("c", json!(1_700_000_000)).await,
        narad.get("/v1/topics/t/consume?group=c&start=1700000000").await,
        narad.get("/v1/topics/t/offsets?partition=0&time=1700000000").await,
        narad.post("/v1/topics/t/produce?deliver_at=1700000000", "x").await,
        narad.post(BATCH, r#"{"messages":[{"payload":1,"deliver_at_ms":1700000000}]}"#).await,
    ] {
        assert!(refused.error(400).contains("looks like seconds"), "{refused:?}");
    }
    assert!(group("c", json!(1_700_000_000.5)).await.error(400).contains("Unix milliseconds"));
    for (time, cause) in [
        (1_700_000_000_000_000_u64, "microseconds"),
        (1_700_000_000_000_000_000, "nanoseconds"),
        (20_261_227, "a date"),
        (202_612_270_900, "a date"),
        (20_261_227_090_000, "a date"),
    ] {
        for refused in [
            group("c", json!(time)).await,
            narad.get(&format!("/v1/topics/t/offsets?partition=0&time={time}")).await,
            narad.post(&format!("/v1/topics/t/produce?deliver_at={time}"), "x").await,
        ] {
            assert!(refused.error(400).contains(cause), "{refused:?}");
        }
    }
    narad.get(&format!("/v1/topics/t/offsets?partition=0&time={}", i64::MAX)).await.is(200);
    // The start of a group that exists is not used.
    narad.get("/v1/topics/t/consume?group=a&start=1700000000").await.is(204);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_headers_of_a_message_fit_beside_those_of_proxies_and_no_cache_keeps_the_answer() {
    let narad = Narad::start().await;
    narad.create("t").await;
    let names = (0..64).flat_map(|n| [format!("narad-header-h{n}"), format!("x-proxy-{n}")]);
    let request = narad.client.post(narad.url("/v1/topics/t/produce")).body("x");

    answer(names.fold(request, |request, name| request.header(name, "v"))).await.is(202);

    for (target, status) in
        [("t/consume?wait=10s", 200), ("t/consume", 204), ("t", 200), ("none/consume", 404)]
    {
        let answer = narad.get(&format!("/v1/topics/{target}")).await.is(status);
        assert_eq!(answer.headers["cache-control"], "no-store", "{target}");
    }
    narad.stop().await;
}
