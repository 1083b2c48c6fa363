//! MS-03, MS-04, MS-13: headers of messages over HTTP, and the trace context of requests.

use serde_json::{Value, json};
use test_support::http_support::{Answer, Narad, answer};

const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

#[easy_ext::ext]
impl Narad {
    /// Produces to partition 0 of the topic `t`, with these request headers.
    async fn produce_with(&self, headers: &[(&str, &str)]) -> Answer {
        self.post_with("produce?partition=0", headers, "x").await
    }

    async fn post_with(&self, route: &str, headers: &[(&str, &str)], body: &str) -> Answer {
        let mut request = self.client.post(self.url(&format!("/v1/topics/t/{route}"))).body(body.to_owned());
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        answer(request).await
    }

    /// Produces a batch of these messages to partition 0.
    async fn batch(&self, headers: &[(&str, &str)], messages: &[Value]) -> Answer {
        let body = json!({"messages": messages}).to_string();
        self.post_with("produce/batch", headers, &body).await
    }

    /// Returns the headers of the first messages of partition 0.
    async fn headers_of(&self, count: usize) -> Vec<Value> {
        let run = format!("/v1/topics/t/consume?partition=0&offset=0&max={count}");
        let all = |answer: &Answer| answer.json()["messages"].as_array().map(Vec::len) == Some(count);
        let run = self.until(&run, all).await.json();
        run["messages"].as_array().unwrap().iter().map(|message| message["headers"].clone()).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_02_headers_go_from_producer_to_consumer() {
    let narad = Narad::start().await;
    narad.create("t").await;
    narad.produce_with(&[]).await.is(202);
    let given = [("Narad-Header-Language", "en"), ("narad-header-tag", "b"), ("Narad-Header-Tag", "a")];
    narad.produce_with(&given).await.is(202);
    let headers =
        json!({"Language": "de", "tags": ["a", "b"], "raw": {"base64": "/w=="}, "none": null, "empty": ""});
    let message = json!({"payload": 1, "partition": 0, "headers": headers});
    narad.batch(&[], &[message, json!({"payload": 2, "partition": 0})]).await.is(202);

    let expected = [Value::Null, json!({"language": "en", "tag": ["b", "a"]}), headers, Value::Null];
    assert_eq!(narad.headers_of(4).await, expected);
    let leased = narad.get("/v1/topics/t/consume?partition=0&max=4").await.is(200).json();
    assert_eq!(leased["messages"][2]["headers"], expected[2]);
    let dir = narad.stop().await;
    let narad = Narad::start_in(dir, |_| {}).await;
    assert_eq!(narad.headers_of(4).await, expected, "after a restart");
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_03_ms_04_headers_that_are_refused() {
    let narad = Narad::start().await;
    narad.create("t").await;
    let with = |headers: Value| [json!({"payload": 1, "headers": headers})];
    for name in ["narad-x", "NARAD-Dead-Topic", "Narad-"] {
        let error = narad.batch(&[], &with(json!({name: "x"}))).await.error(400);
        assert!(error.contains(name) && error.contains("broker"), "{error}");
    }
    assert!(narad.produce_with(&[("Narad-Header-Narad-X", "x")]).await.error(400).contains("narad-x"));
    assert!(narad.batch(&[("Narad-Header-X", "x")], &with(json!({}))).await.error(400).contains("batch"));
    let many = |count: usize| json!({"a": vec!["x"; count]});
    narad.batch(&[], &with(many(64))).await.is(202);
    assert!(narad.batch(&[], &with(many(65))).await.error(400).contains("at most 64"));
    let large = |bytes: usize| json!({"a": "x".repeat(bytes - 1)});
    narad.batch(&[], &with(large(16_384))).await.is(202);
    assert!(narad.batch(&[], &with(large(16_385))).await.error(400).contains("at most 16384 bytes"));
    for headers in
        [json!({"a": []}), json!({"": "x"}), json!({"a": 1}), json!([]), json!({"a": {"base64": "?"}})]
    {
        let error = narad.batch(&[], &with(headers.clone())).await.error(400);
        assert!(error.contains("message 0"), "{headers}: {error}");
    }
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_has_the_trace_context_of_its_request_unless_it_has_its_own() {
    let narad = Narad::start().await;
    narad.create("t").await;
    let trace = [("traceparent", PARENT), ("tracestate", "a=1")];
    narad.produce_with(&trace).await.is(202);
    narad.produce_with(&[("traceparent", "malformed"), ("tracestate", "a=1")]).await.is(202);
    narad.produce_with(&[trace[0], ("Narad-Header-Traceparent", "own")]).await.is(202);
    let messages =
        [json!({"payload": 1, "partition": 0, "headers": {"a": "b"}}), json!({"payload": 2, "partition": 0})];
    narad.batch(&trace, &messages).await.is(202);

    let of_request = json!({"traceparent": PARENT, "tracestate": "a=1"});
    let both = json!({"a": "b", "traceparent": PARENT, "tracestate": "a=1"});
    let expected = [of_request.clone(), Value::Null, json!({"traceparent": "own"}), both, of_request];
    assert_eq!(narad.headers_of(5).await, expected);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_13_without_trace_headers_messages_stay_as_they_are() {
    let narad = Narad::start_with(|config| config.topic.trace_headers = false).await;
    narad.create("t").await;
    narad.produce_with(&[("traceparent", PARENT)]).await.is(202);
    assert_eq!(narad.headers_of(1).await, [Value::Null]);
    narad.stop().await;
}
