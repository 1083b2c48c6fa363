//! Responses that their clients have not read yet make later lists of messages shorter.

use std::time::Duration;

use axum::{
    body::{Body, to_bytes},
    http::Request,
    response::Response,
};
use bytes::Bytes;
use narad_server::{
    broker::{NewRecord, PartitionId, RecordBatch, Session},
    http::{App, Link, Peer, Routes, protocol::Protocol, settings::Http},
    security::Caller,
};
use serde_json::{Value, json};
use test_support::http_support::Narad;

struct Bed {
    narad: Narad,
    routes: Routes,
    /// Has the same caller as `consume`.
    session: Session,
}

impl Bed {
    async fn start() -> Self {
        let narad = Narad::start().await;
        narad.post("/v1/topics", json!({"name": "t", "partitions": 1}).to_string()).await.is(201);
        let broker = narad.server.broker();
        let routes = App::new(broker.clone(), Http::default()).routes();
        Self { session: broker.session(Caller::anybody()).at(Peer::default().0), routes, narad }
    }

    /// Commits four large messages together.
    async fn produce(&self) {
        let batch = json!({"messages": vec![json!({"payload": "x".repeat(100_000)}); 4]});
        self.narad.post("/v1/topics/t/produce/batch", batch.to_string()).await.is(202);
    }

    async fn get(&self, path: &str) -> Response {
        let request = Request::get(path).header("host", "localhost").body(Body::empty()).unwrap();
        self.routes.answer(request, Peer::default(), Link::default()).await
    }

    async fn consume(&self, query: &str) -> Body {
        self.get(&format!("/v1/topics/t/consume?partition=0&wait=10s&{query}")).await.into_body()
    }

    async fn list(&self, query: &str) -> Value {
        serde_json::from_slice(&to_bytes(self.consume(query).await, usize::MAX).await.unwrap()).unwrap()
    }

    fn use_up_room(&self) -> Bytes {
        self.session.count_response(vec![0; self.session.response_room()])
    }
}

fn each(list: &Value, field: &str) -> Vec<u64> {
    list["messages"].as_array().unwrap().iter().map(|message| message[field].as_u64().unwrap()).collect()
}

#[tokio::test]
async fn each_response_with_messages_takes_room_until_it_is_sent() {
    let bed = Bed::start().await;
    bed.produce().await;
    let all = bed.session.response_room();

    for query in ["", "max=2", "offset=0", "offset=0&max=2"] {
        let unsent = bed.consume(query).await;
        assert!(bed.session.response_room() < all, "{query}");
        drop(unsent);
        assert_eq!(bed.session.response_room(), all, "{query}");
    }
}

#[tokio::test]
async fn without_room_a_list_has_one_message_and_the_others_come_later() {
    let bed = Bed::start().await;
    let unsent = bed.use_up_room();
    bed.produce().await;

    assert_eq!(each(&bed.list("max=10").await, "offset"), [0]);
    let run = bed.list("offset=1&max=10").await;
    assert_eq!((each(&run, "offset"), &run["next_offset"]), (vec![1], &json!(2)));
    let of_another = bed.narad.get("/v1/topics/t/consume?partition=0&offset=0&max=10").await.json();
    assert_eq!(each(&of_another, "offset"), [0, 1, 2, 3]);

    drop(unsent);
    assert_eq!(each(&bed.list("max=10").await, "offset"), [1, 2, 3]);
}

#[tokio::test]
async fn a_consume_that_began_with_room_gives_back_what_no_longer_fits() {
    let bed = Bed::start().await;
    let mut waiting = Box::pin(bed.list("max=10"));
    tokio::time::timeout(Duration::from_millis(50), &mut waiting).await.unwrap_err();
    let unsent = bed.use_up_room();
    bed.produce().await;

    assert_eq!(each(&waiting.await, "offset"), [0]);

    drop(unsent);
    let rest = bed.list("max=10").await;
    assert_eq!((each(&rest, "offset"), each(&rest, "deliveries")), (vec![1, 2, 3], vec![1; 3]));
}

#[tokio::test]
async fn a_large_response_of_another_route_takes_room_too_and_is_refused_without() {
    let bed = Bed::start().await;
    for version in 0..20 {
        let edit = json!({"schema": {"title": format!("{version:060000}")}});
        bed.narad.send(reqwest::Method::PATCH, "/v1/topics/t", edit.to_string()).await.is(200);
    }
    let all = bed.session.response_room();

    let unread = bed.get("/v1/topics/t/schema").await;
    assert!(unread.status() == 200 && bed.session.response_room() < all - (1 << 20));

    let _unsent = bed.use_up_room();
    assert_eq!(bed.get("/v1/topics/t/schema").await.status(), 503);
    assert_eq!(bed.get("/v1/topics/t").await.status(), 200);
}

#[tokio::test]
async fn an_error_quotes_only_the_ends_of_a_long_input() {
    let bed = Bed::start().await;

    let error = bed.narad.post("/v1/topics", json!({"é".repeat(400_000): 1}).to_string()).await.error(400);

    assert!(error.len() < 9000 && error.starts_with("body: ") && error.contains("column"), "{error:.200}");
}

#[tokio::test]
async fn a_large_record_of_another_protocol_gets_503_without_room_and_comes_later() {
    let bed = Bed::start().await;
    let payload = "x".repeat(9 << 20);
    let record = NewRecord::new(None, Some(payload.clone().into()));
    let batch = RecordBatch::new(PartitionId(0), vec![record]);
    bed.session.appender().unwrap().begin("t", batch).await.unwrap().stored().await.unwrap();
    let unsent = bed.use_up_room();

    for query in ["max=10", "offset=0", "offset=0&max=10"] {
        let refused = bed.get(&format!("/v1/topics/t/consume?partition=0&wait=10s&{query}")).await;
        assert!(refused.status() == 503 && refused.headers().contains_key("retry-after"), "{query}");
    }

    drop(unsent);
    let leased = bed.list("max=10").await;
    assert!(leased["messages"][0]["payload"] == payload && each(&leased, "deliveries") == [1]);
    assert!(bed.list("offset=0").await["payload"] == payload);
    assert_eq!(bed.list("offset=0&max=10").await["next_offset"], 1);
}
