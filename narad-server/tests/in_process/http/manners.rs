//! Unusual but harmless requests, over real sockets. Each gets a short JSON error, and the connection stays open.

use std::time::Duration;

use reqwest::Method;
use serde_json::json;
use test_support::http_support::Narad;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// One connection that stays open.
struct Raw(TcpStream);

impl Raw {
    async fn to(narad: &Narad) -> Self {
        Self(TcpStream::connect(narad.server.addr()).await.unwrap())
    }

    /// Sends one request and returns the answer's status and body.
    async fn ask(&mut self, method: &str, target: &str, body: &str) -> (u16, String) {
        let length = body.len();
        let request = format!(
            "{method} {target} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {length}\r\n\r\n{body}"
        );
        self.0.write_all(request.as_bytes()).await.unwrap();
        let (mut answer, mut bytes) = (String::new(), [0; 4096]);
        loop {
            let read = tokio::time::timeout(Duration::from_secs(20), self.0.read(&mut bytes)).await;
            let read =
                read.unwrap_or_else(|_| panic!("no answer to {method} {target:.100}: {answer}")).unwrap();
            assert!(read > 0, "closed after {method} {target:.100}: {answer}");
            answer.push_str(std::str::from_utf8(&bytes[..read]).unwrap());
            let Some((head, body)) = answer.split_once("\r\n\r\n") else { continue };
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
            let length = length.map_or(0, |length| length.parse::<usize>().unwrap());
            if method == "HEAD" || body.len() >= length {
                return (head[9..12].parse().unwrap(), body.to_owned());
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_goes_on_after_every_refusal() {
    let narad = Narad::start().await;
    narad.create("t").await;
    let mut raw = Raw::to(&narad).await;
    for (method, target, body, status) in [
        ("POST", "/v1/topics/t/produce", "", 400),
        ("GET", "/v1/nowhere", "", 404),
        ("PUT", "/v1/topics", "{}", 405),
        ("OPTIONS", "/v1/topics/t/produce", "", 405),
        ("BREW", "/healthz", "", 405),
        ("POST", "/v1/topics", "{\"name\":\"t\"}", 409),
        ("POST", "/v1/topics", "no json", 400),
        ("POST", "/v1/topics", "{\"name\":\"x\",\"nmae\":1}", 400),
        ("POST", "/v1/topics/t/ack?receipt_handle=0:0:0", "", 410),
        ("GET", "/v1/topics/gone/consume", "", 404),
    ] {
        let (got, answer) = raw.ask(method, target, body).await;
        assert_eq!(got, status, "{method} {target}: {answer}");
        let error: serde_json::Value = serde_json::from_str(&answer).unwrap();
        assert!(
            error["error"].as_str().is_some_and(|error| !error.is_empty()),
            "{method} {target}: {answer}"
        );
    }
    assert_eq!(raw.ask("HEAD", "/v1/topics/t", "").await, (200, String::new()));
    assert_eq!(raw.ask("HEAD", "/v1/nowhere", "").await.0, 404);
    assert_eq!(raw.ask("POST", "/v1/topics/t/produce", "x").await.0, 202);
    assert_eq!(raw.ask("GET", "/v1/topics/t/consume?wait=10s", "").await.0, 200);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn parameters_that_are_repeated_or_malformed_are_refused_by_name() {
    let narad = Narad::start().await;
    narad.create("t").await;
    for (method, target, name) in [
        ("POST", "/v1/topics/t/produce?partition=0&partition=1", "partition"),
        ("POST", "/v1/topics/t/produce?partition=x", "partition"),
        ("POST", "/v1/topics/t/produce?partition=", "partition"),
        ("POST", "/v1/topics/t/produce?partition=-1", "partition"),
        ("POST", "/v1/topics/t/produce?partition=3", "partition"),
        ("POST", "/v1/topics/t/produce?key=a&key=a", "key"),
        ("POST", "/v1/topics/t/produce?key=%zz", "key"),
        ("GET", "/v1/topics/t/consume?wait=5", "wait"),
        ("GET", "/v1/topics/t/consume?wait=1s&wait=1s", "wait"),
        ("GET", "/v1/topics/t/consume?wait=soon", "wait"),
        ("GET", "/v1/topics/t/consume?max=0", "max"),
        ("GET", "/v1/topics/t/consume?max=101", "max"),
        ("GET", "/v1/topics/t/consume?max=1&max=1", "max"),
        ("GET", "/v1/topics/t/consume?partition=3", "partition"),
        ("GET", "/v1/topics/t/consume?partition=0&offset=-1", "offset"),
        ("GET", "/v1/topics/t/consume?partition=0&offset=0&max=1001", "max"),
        ("POST", "/v1/topics/t/ack?receipt_handle=a&receipt_handle=a", "receipt_handle"),
        ("POST", "/v1/topics/t/ack?receipt_handle=nonsense", "receipt_handle"),
        ("POST", "/v1/topics/t/ack?receipt_handle=0:0:0&extend=maybe", "extend"),
        ("GET", "/v1/topics?limit=none", "limit"),
        ("GET", "/v1/topics/t?partition=9", "partition"),
    ] {
        let body = if target.contains("/produce") { "x" } else { "" };
        let refused = narad.send(Method::from_bytes(method.as_bytes()).unwrap(), target, body).await;
        let error = refused.error(400);
        assert!(error.contains(name), "{target}: {error}");
    }
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_produce_refuses_what_only_the_other_form_takes_in_its_query() {
    let narad = Narad::start().await;
    narad.create("t").await;
    let document = narad.get("/v1/openapi.json").await.json();
    let of_single = document["paths"]["/v1/topics/{topic}/produce"]["post"]["parameters"].as_array().unwrap();
    let in_query = of_single.iter().filter(|parameter| parameter["in"] == "query");
    let names: Vec<&str> = in_query.map(|parameter| parameter["name"].as_str().unwrap()).collect();
    assert!(names.contains(&"key") && names.contains(&"deliver_after"), "{names:?}");

    for name in names.into_iter().chain(["Key", "deliver-after", "deliver_at_ms"]) {
        let target = format!("/v1/topics/t/produce/batch?{name}=1");
        let error = narad.post(&target, r#"{"messages":[{"payload":1}]}"#).await.error(400);
        assert!(error.starts_with(&format!("{name}: a batch has it in its body")), "{error}");
    }
    let error = narad.post("/v1/topics/t/produce?deliver_after_ms=60000", "x").await.error(400);

    assert_eq!(error, "deliver_after_ms: unknown parameter; use the parameter deliver_after");
    narad.get("/v1/topics/t/consume").await.is(204);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_misspelt_parameter_is_named_and_one_of_the_client_is_ignored() {
    let narad = Narad::start().await;
    narad.create("t").await;
    for (target, meant) in [
        ("produce?kye=a", "key"),
        ("produce?KEY=a", "key"),
        ("produce?_id=7&ke=a", "key"),
        ("produce?%6bey%20=a", "key"),
        ("produce?deliver-after=5s", "deliver_after"),
        ("produce?deliverAfter=5s", "deliver_after"),
    ] {
        let error = narad.post(&format!("/v1/topics/t/{target}"), "x").await.error(400);
        assert!(error.ends_with(&format!("unknown parameter; did you mean {meant}?")), "{target}: {error}");
    }
    assert_eq!(narad.send(Method::HEAD, "/v1/topics?limt=2", "").await.status, 400);
    narad.post("/v1/topics/t/produce?key=k&_request_id=7&_request_id=8&_%zz=%zz&_key=a", "x").await.is(202);
    narad.post("/v1/topics/t/produce/batch?_client=a", r#"{"messages":[{"payload":1}]}"#).await.is(202);
    for target in ["/v1/topics/t/consume?wait=10s&_consumer=a", "/v1/topics?t=2", "/v1/cluster/members?x=1"] {
        narad.get(target).await.is(200);
    }
    narad.post("/v1/topics/t/produce?_colour=red&_colour=blue&_%zz&_", "x").await.is(202);
    for target in ["/healthz?x=1", "/readyz?x=1", "/metrics?x=1"] {
        narad.get(target).await.is(200);
    }
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_for_messages_or_for_a_change_with_an_unknown_parameter_does_nothing() {
    let narad = Narad::start().await;
    narad.create_single("t", json!({})).await;
    narad.put("t", "key=apple", "1").await.is(202);
    narad.put("t", "key=pear", "2").await.is(202);
    let apple = narad.take_next("t", "").await;
    let ack = format!("/ack?receipt_handle={}", apple["receipt_handle"].as_str().unwrap());

    for (method, rest, body, name) in [
        (Method::POST, format!("{ack}&nack=true"), "", "nack"),
        (Method::POST, format!("{ack}&visibility=5m"), "", "visibility"),
        (Method::GET, "/consume?key=pear".into(), "", "key"),
        (Method::GET, "/offsets?partition=0&time=0&group=g".into(), "", "group"),
        (Method::POST, "/produce?ttl=5s".into(), "3", "ttl"),
        (Method::POST, "/produce/batch?ttl=5s".into(), r#"{"messages":[{"payload":3}]}"#, "ttl"),
        (Method::POST, "/redrive?dry_run=true".into(), "{}", "dry_run"),
        (Method::DELETE, "?dry_run=true".into(), "", "dry_run"),
    ] {
        let error = narad.send(method, &format!("/v1/topics/t{rest}"), body).await.error(400);
        assert!(error.starts_with(&format!("{name}: unknown parameter; this route takes ")), "{error}");
    }

    narad.settle("t", &apple, "").await.is(204);
    let pear = narad.take_next("t", "").await;
    assert_eq!(pear["key"], "pear");
    assert_eq!(narad.take("t", "").await, None);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn paths_as_names_are_refused_on_every_route() {
    let narad = Narad::start().await;
    for name in ["..", ".", "%2e%2e", "%2E", "a%2Fb", "..%2f..%2fetc", "a%00b", "%00", "a%5Cb", "%ff"] {
        for (method, rest, body) in [
            ("GET", "", ""),
            ("PATCH", "", "{\"retention_ms\":0}"),
            ("DELETE", "", ""),
            ("POST", "/produce", "x"),
            ("POST", "/produce/batch", "{\"messages\":[{\"payload\":1}]}"),
            ("GET", "/consume", ""),
            ("GET", "/consume?partition=0&offset=0", ""),
            ("POST", "/ack?receipt_handle=0:0:0", ""),
            ("POST", "/ack", "{\"receipt_handles\":[\"0:0:0\"]}"),
            ("GET", "/schema", ""),
        ] {
            let mut raw = Raw::to(&narad).await;
            let (status, answer) = raw.ask(method, &format!("/v1/topics/{name}{rest}"), body).await;
            assert!(
                status == 400 && answer.contains("\"error\""),
                "{method} {name}{rest}: {status} {answer}"
            );
        }
        narad
            .post("/v1/topics", serde_json::json!({"name": name.replace('%', "/")}).to_string())
            .await
            .error(400);
    }
    assert_eq!(std::fs::read_dir(narad.dir.path().join("topics")).unwrap().count(), 0);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_that_is_too_long_is_answered_and_nothing_else_suffers() {
    let narad = Narad::start().await;
    for length in [60_000, 66_000, 300_000] {
        let mut stream = TcpStream::connect(narad.server.addr()).await.unwrap();
        let head = format!(
            "GET /healthz?x={} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n",
            "y".repeat(length)
        );
        // The server may stop reading before the end.
        let _ = stream.write_all(head.as_bytes()).await;
        let mut answer = Vec::new();
        let _ = tokio::time::timeout(Duration::from_secs(20), stream.read_to_end(&mut answer))
            .await
            .expect("an end");
        let answer = String::from_utf8_lossy(&answer);
        let expected = if length < 65_000 { ["200", "200"] } else { ["414", "431"] };
        assert!(
            answer.is_empty() && length > 65_000
                || expected.iter().any(|status| answer.starts_with(&format!("HTTP/1.1 {status}"))),
            "{length}: {answer}"
        );
    }
    narad.get("/healthz").await.is(200);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_beyond_the_limit_wait_and_are_served_when_others_end() {
    let narad = Narad::start_with(|config| config.http.max_connections = 2).await;
    let mut held = vec![Raw::to(&narad).await, Raw::to(&narad).await];
    for raw in &mut held {
        assert_eq!(raw.ask("GET", "/healthz", "").await.0, 200);
    }
    let mut waiting = Raw::to(&narad).await;
    let asked = tokio::spawn(async move { waiting.ask("GET", "/healthz", "").await.0 });
    assert_eq!(held[0].ask("GET", "/healthz", "").await.0, 200);
    assert!(!asked.is_finished());
    drop(held.pop());
    assert_eq!(asked.await.unwrap(), 200);
    drop(held);
    narad.stop().await;
}
