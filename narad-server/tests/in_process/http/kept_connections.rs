//! A produce over a connection that is kept gets what one over a new connection gets.

use base64::{Engine, engine::general_purpose::STANDARD};
use reqwest::Method;
use serde_json::{Value, json};
use test_support::{http_support::Narad, secured::Secured};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
};

/// A connection whose produces all have the same headers.
struct Producer {
    stream: BufReader<TcpStream>,
    headers: String,
}

impl Producer {
    async fn new(narad: &Narad, headers: &str) -> Self {
        let stream = BufReader::new(TcpStream::connect(narad.server.addr()).await.unwrap());
        Self { stream, headers: headers.to_owned() }
    }

    /// Returns the answer without its date.
    async fn post(&mut self, target: &str, body: &str) -> String {
        let (length, headers) = (body.len(), &self.headers);
        let request = format!(
            "POST /v1/topics/{target} HTTP/1.1\r\ncontent-length: {length}\r\n{headers}\r\n\r\n{body}"
        );
        self.stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        while self.stream.read_line(&mut answer).await.unwrap() > 2 {}
        let length = answer.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        (&mut self.stream).take(length.unwrap()).read_to_string(&mut answer).await.unwrap();
        answer.split_inclusive('\n').filter(|line| !line.starts_with("date: ")).collect()
    }

    async fn status(&mut self) -> u16 {
        self.post("t/produce", "x").await[9..12].parse().unwrap()
    }
}

const HEADERS: [&str; 8] = [
    "host: localhost",
    "host: elsewhere",
    "host: localhost\r\norigin: http://elsewhere",
    "host: localhost\r\nnarad-header-a: 1\r\nnarad-header-a: 2",
    "host: localhost\r\nnarad-header-: 1",
    "host: localhost\r\ncontent-encoding: gzip",
    "host: localhost\r\ntraceparent: 00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
    "host: localhost\r\nidempotency-key: once",
];
const REQUESTS: [(&str, &str); 12] = [
    ("t/produce?key=first", "1"),
    ("t/produce?key=first", "1"),
    ("t/produce", "more than nine bytes"),
    ("t/produce?key=a%20b&partition=0", "2"),
    ("t/produce?deliver_after=1h", "3"),
    ("t/produce?partition=0&expected_offset=5", "only at 5"),
    ("t/produce?kye=a", "4"),
    ("t/produce?partition=1", "5"),
    ("t/produce?key=%", "6"),
    ("t/produce", ""),
    ("u/produce", "7"),
    ("t/produce/batch", r#"{"messages": [{"payload": 8}]}"#),
];

/// Returns all answers, what a consumer gets, and the counts of the produces.
async fn outcome(reconnects: bool) -> Vec<String> {
    let (narad, mut seen) = (Narad::start().await, Vec::new());
    narad.post("/v1/topics", r#"{"name": "t", "partitions": 1}"#).await.is(201);
    for headers in HEADERS {
        let mut producer = Producer::new(&narad, headers).await;
        for (target, body) in REQUESTS {
            seen.push(producer.post(target, body).await);
            if reconnects {
                producer = Producer::new(&narad, headers).await;
            }
        }
    }
    narad.post("/v1/topics/t/produce", "last").await.is(202);
    let mut message = Value::Null;
    while message["payload"] != "last" {
        message = narad.get("/v1/topics/t/consume?wait=10s").await.is(200).json();
        seen.push(json!(["offset", "key", "headers", "payload"].map(|field| &message[field])).to_string());
    }
    let is_count = |line: &&str| line.starts_with("narad_http_requests_total") && line.contains("/produce\"");
    seen.extend(narad.get("/metrics").await.text.lines().filter(is_count).map(str::to_owned));
    assert!(is_count(&seen.last().unwrap().as_str()));
    narad.stop().await;
    seen
}

#[tokio::test(flavor = "multi_thread")]
async fn answers_messages_and_metrics_are_those_of_new_connections() {
    assert_eq!(outcome(false).await, outcome(true).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_produce_sees_the_current_topic_grants_and_password() {
    let (narad, grants) = (Secured::start().await, json!([{"action": "produce", "patterns": ["t"]}]));
    narad.user("ann", "secret", grants).await;
    let login = format!("host: localhost\r\nauthorization: Basic {}", STANDARD.encode("ann:secret"));
    let mut producer = Producer::new(&narad.0, &login).await;
    assert_eq!(producer.status().await, 404);

    for (method, path, body, status) in [
        (Method::POST, "/v1/topics", json!({"name": "t"}), 202),
        (Method::DELETE, "/v1/topics/t", Value::Null, 404),
        (Method::PUT, "/v1/users/ann/grants", json!({"grants": []}), 403),
        (Method::PUT, "/v1/users/ann/password", json!({"new_password": "other"}), 401),
    ] {
        assert!(narad.root(method, path, &body).await.status.is_success());
        assert_eq!(producer.status().await, status, "{path}");
    }
    narad.stop().await;
}
