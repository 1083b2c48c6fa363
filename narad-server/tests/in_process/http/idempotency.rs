//! MS-70: idempotency of repeated requests.

use futures_util::future::join_all;
use serde_json::json;
use test_support::http_support::{Answer, Narad, answer};

#[easy_ext::ext]
impl Narad {
    async fn repeatable(&self, route: &str, key: &str, body: &str) -> Answer {
        let request = self.client.post(self.url(route)).header("Idempotency-Key", key);
        answer(request.body(body.to_owned())).await
    }

    /// Returns the payloads in partition 0 of a topic, once there are at least `least`.
    async fn stored(&self, topic: &str, least: usize) -> Vec<String> {
        let run = format!("/v1/topics/{topic}/consume?partition=0&offset=0&max=1000");
        let is_there = |answer: &Answer| answer.json()["messages"].as_array().unwrap().len() >= least;
        let run = self.until(&run, is_there).await.json();
        run["messages"].as_array().unwrap().iter().map(|message| message["payload"].to_string()).collect()
    }
}

const SEND: &str = "/v1/topics/t/produce?partition=0";

#[tokio::test(flavor = "multi_thread")]
async fn ms_70_a_repeated_request_stores_nothing_and_gets_the_first_answer() {
    let narad = Narad::start().await;
    narad.create("t").await;
    narad.create("u").await;
    let batch =
        json!({"messages": [{"payload": 2, "partition": 0}, {"payload": 3, "partition": 0}]}).to_string();
    for _ in 0..3 {
        narad.repeatable(SEND, "a", "1").await.is(202);
        let accepted = narad.repeatable("/v1/topics/t/produce/batch", "b", &batch).await.is(202).json();
        assert_eq!(accepted, json!({"accepted": 2, "stored": [{"partition": 0, "offset": 1, "count": 2}]}));
    }
    narad.repeatable("/v1/topics/u/produce?partition=0", "a", "1").await.is(202);
    let differs =
        [(SEND, "2"), ("/v1/topics/t/produce?partition=1", "1"), ("/v1/topics/t/produce/batch", &batch)];
    for (route, body) in differs {
        assert!(narad.repeatable(route, "a", body).await.error(422).contains("\"a\""), "{route}");
    }
    let with_header =
        narad.client.post(narad.url(SEND)).header("Idempotency-Key", "a").header("Narad-Header-X", "1");
    answer(with_header.body("1")).await.error(422);

    let dir = narad.stop().await;
    let narad = Narad::start_in(dir, |_| {}).await;
    narad.repeatable(SEND, "a", "1").await.is(202);
    narad.repeatable(SEND, "a", "2").await.error(422);
    assert_eq!(narad.stored("t", 3).await, ["1", "2", "3"]);
    assert_eq!(narad.stored("u", 1).await, ["1"]);
    assert_eq!(narad.get("/v1/directories").await.json(), json!({"directories": []}));
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_70_requests_at_the_same_time_store_one_message() {
    let narad = Narad::start().await;
    narad.create("t").await;
    for round in 0..20 {
        let key = format!("key {round}");
        let body = round.to_string();
        let answers = join_all((0..10).map(|_| narad.repeatable(SEND, &key, &body))).await;
        answers.into_iter().for_each(|answer| drop(answer.is(202)));
    }
    let expected: Vec<String> = (0..20).map(|round| round.to_string()).collect();
    assert_eq!(narad.stored("t", 20).await, expected);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_70_only_an_accepted_request_is_remembered() {
    let narad = Narad::start().await;
    narad.repeatable(SEND, "a", "1").await.error(404);
    narad.create("t").await;
    narad.repeatable("/v1/topics/t/produce?partition=9", "a", "1").await.error(400);
    narad.repeatable(SEND, "a", "1").await.is(202);
    for key in ["", &"x".repeat(129)] {
        assert!(narad.repeatable(SEND, key, "1").await.error(400).contains("Idempotency-Key"), "{key}");
    }
    narad.repeatable(SEND, &"x".repeat(128), "2").await.is(202);
    assert_eq!(narad.stored("t", 2).await, ["1", "2"]);
    narad.stop().await;
}
