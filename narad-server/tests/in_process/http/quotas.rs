//! Quotas of topics and users, with a test clock.

use std::time::Duration;

use narad_core::testkit::ManualClock;
use reqwest::Method;
use serde_json::{Value, json};
use test_support::{
    http_support::{Answer, contract},
    secured::{ROOT_PASSWORD, Secured},
};

use crate::http::auth::by_hand;

const PASSWORD: &str = "correct horse";

/// A server with a test clock, and the users `ann` and `bob`, who may do everything with messages and topics.
struct Bed {
    narad: Secured,
    clock: ManualClock,
}

impl Bed {
    async fn new() -> Self {
        let (narad, clock) = by_hand().await;
        let all = |action: &str| json!({"action": action, "patterns": ["*"]});
        for user in ["ann", "bob"] {
            narad.user(user, PASSWORD, json!([all("produce"), all("consume"), all("create")])).await;
        }
        Self { narad, clock }
    }

    /// Sends a request as `user`, and compares the answer with the OpenAPI document.
    async fn ask(&self, user: &str, method: Method, path: &str, body: Value) -> Answer {
        let password = if user == "admin" { ROOT_PASSWORD } else { PASSWORD };
        let answer = self.narad.ask(user, password, method.clone(), path, &body).await;
        contract::check(&method, path, &answer);
        answer
    }

    async fn create(&self, user: &str, topic: Value) {
        self.ask(user, Method::POST, "/v1/topics", topic).await.is(201);
    }

    async fn limit(&self, user: &str, limits: Value) -> Answer {
        self.ask("admin", Method::PATCH, &format!("/v1/users/{user}/limits"), limits).await
    }

    /// Produces `count` messages in one batch, to partition 0.
    async fn batch(&self, user: &str, topic: &str, count: usize) -> Answer {
        let messages = vec![json!({"payload": "ten bytes", "partition": 0}); count];
        let path = format!("/v1/topics/{topic}/produce/batch");
        self.ask(user, Method::POST, &path, json!({"messages": messages})).await
    }

    async fn take(&self, user: &str, topic: &str, max: usize) -> Answer {
        let path = format!("/v1/topics/{topic}/consume?wait=5s&max={max}");
        self.ask(user, Method::GET, &path, Value::Null).await
    }

    /// Waits until the topic has `count` messages in partition 0. Fails if it has more.
    async fn has(&self, topic: &str, count: u64) {
        loop {
            let path = format!("/v1/topics/{topic}?partition=0");
            let topic = self.ask("admin", Method::GET, &path, Value::Null).await.is(200).json();
            let found = topic["partition_stats"][0]["high_watermark"].as_u64().unwrap();
            assert!(found <= count, "{found} instead of {count}");
            if found == count {
                return;
            }
            tokio::task::yield_now().await;
        }
    }

    async fn refused(&self, topic: &str, reason: &str) -> Option<u64> {
        let metrics = self.ask("admin", Method::GET, "/metrics", Value::Null).await.is(200).text;
        let series = format!("narad_produce_rejections_total{{topic=\"{topic}\",reason=\"{reason}\"}} ");
        metrics.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok())
    }
}

/// Returns the seconds after which the client may try again, and the error.
#[track_caller]
fn too_much(answer: &Answer) -> (u64, String) {
    let error = answer.error(429);
    (answer.headers["retry-after"].to_str().unwrap().parse().unwrap(), error)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_accepts_so_many_messages_a_second_and_nothing_of_a_refused_batch() {
    let bed = Bed::new().await;
    bed.create("ann", json!({"name": "t", "max_messages_per_second": 10})).await;

    bed.batch("ann", "t", 10).await.is(202);
    let expected = (1, "topic t: max_messages_per_second is 10; try again in 1 s".to_owned());
    assert_eq!(too_much(&bed.batch("ann", "t", 3).await), expected);
    assert_eq!(too_much(&bed.batch("bob", "t", 1).await), expected, "producers share it");
    bed.clock.advance(Duration::from_secs(1));
    bed.batch("bob", "t", 100).await.is(202);
    assert_eq!(too_much(&bed.batch("ann", "t", 1).await).0, 10, "a large batch passes and is paid back");
    bed.clock.advance(Duration::from_secs(10));
    bed.batch("ann", "t", 1).await.is(202);

    bed.has("t", 111).await;
    assert_eq!(bed.refused("t", "topic_rate").await, Some(5));
    bed.batch("ann", "t", 1000).await.is(202);
    let more = json!({"max_messages_per_second": 20});
    bed.ask("ann", Method::PATCH, "/v1/topics/t", more).await.is(200);
    bed.batch("ann", "t", 1).await.is(202);
    bed.narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bytes_a_second_count_keys_payloads_and_headers() {
    let bed = Bed::new().await;
    bed.create("ann", json!({"name": "t", "max_bytes_per_second": 1000})).await;
    let message =
        json!({"payload": "x".repeat(500), "key": "k".repeat(400), "headers": {"h": "v".repeat(200)}});

    bed.ask("ann", Method::POST, "/v1/topics/t/produce/batch", json!({"messages": [message]})).await.is(202);

    let (_, error) = too_much(&bed.batch("ann", "t", 1).await);
    assert_eq!(error, "topic t: max_bytes_per_second is 1000; try again in 1 s");
    bed.narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_has_its_rates_over_all_topics_in_each_direction() {
    let bed = Bed::new().await;
    for topic in ["one", "two"] {
        bed.create("ann", json!({"name": topic})).await;
    }
    let limited = bed.limit("ann", json!({"max_messages_per_second": 5})).await.is(200).json();
    assert_eq!(limited["limits"], json!({"max_messages_per_second": 5}));

    bed.batch("ann", "one", 5).await.is(202);
    let (wait, error) = too_much(&bed.batch("ann", "two", 1).await);
    assert_eq!((wait, &*error), (1, "user ann: max_messages_per_second is 5; try again in 1 s"));
    assert_eq!(bed.refused("two", "user_rate").await, Some(1));
    bed.batch("bob", "one", 10).await.is(202);
    bed.has("one", 15).await;

    let taken = bed.take("ann", "one", 15).await.is(200).json();
    assert_eq!(taken["messages"].as_array().unwrap().len(), 15, "what was produced does not count here");
    assert_eq!(too_much(&bed.take("ann", "one", 1).await).0, 3);
    let replay = "/v1/topics/one/consume?partition=0&offset=0";
    too_much(&bed.ask("ann", Method::GET, replay, Value::Null).await);
    bed.ask("bob", Method::GET, replay, Value::Null).await.is(200);

    bed.limit("ann", json!({"max_messages_per_second": 0})).await.is(200);
    bed.batch("ann", "two", 1).await.is(202);
    bed.ask("ann", Method::GET, replay, Value::Null).await.is(200);
    bed.narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_topic_refuses_new_messages_and_still_gets_copies() {
    let bed = Bed::new().await;
    bed.create("ann", json!({"name": "parent"})).await;
    bed.create("ann", json!({"name": "full", "parent": "parent", "max_bytes": 2000})).await;

    bed.batch("ann", "full", 100).await.is(202);
    bed.has("full", 100).await;
    let (wait, error) = too_much(&bed.batch("ann", "full", 100).await);
    assert!(
        wait == 60 && error.starts_with("topic full: max_bytes is 2000, and 1100 are stored; "),
        "{error}"
    );
    assert_eq!(bed.refused("full", "topic_storage").await, Some(100));
    bed.batch("ann", "parent", 100).await.is(202);
    bed.has("full", 200).await;
    bed.clock.advance(Duration::from_secs(1));
    let (_, error) = too_much(&bed.batch("ann", "full", 1).await);
    let stored = error.split(' ').nth(6).unwrap().parse::<u64>().unwrap();
    assert!(stored > 2200, "the files count: {error}");
    bed.narad.0.ready().await;
    let ready = bed.ask("ann", Method::GET, "/readyz", Value::Null).await;
    assert!(ready.text.contains("full: refused messages"), "{ready:?}");

    bed.ask("ann", Method::PATCH, "/v1/topics/full", json!({"max_bytes": 100_000})).await.is(200);
    bed.batch("ann", "full", 1).await.is(202);
    assert!(!bed.narad.0.get("/readyz").await.text.contains("refused messages"));
    bed.narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_topics_of_a_user_store_so_much_together_also_after_a_restart() {
    let bed = Bed::new().await;
    bed.limit("ann", json!({"max_bytes": 3000})).await.is(200);
    for topic in ["one", "two"] {
        bed.create("ann", json!({"name": topic})).await;
    }
    bed.create("bob", json!({"name": "other"})).await;

    bed.batch("ann", "one", 100).await.is(202);
    bed.batch("bob", "two", 100).await.is(202);
    let (_, error) = too_much(&bed.batch("bob", "two", 100).await);
    assert!(error.starts_with("user ann: max_bytes is 3000, and 2200 are stored; "), "{error}");
    assert_eq!(bed.refused("two", "user_storage").await, Some(100));
    bed.batch("ann", "other", 1000).await.is(202);

    let narad = Secured::start_in(bed.narad.stop().await, |_| ()).await;
    narad.0.ready().await;
    let bed = Bed { narad, clock: bed.clock };
    too_much(&bed.batch("ann", "one", 100).await);
    bed.ask("ann", Method::DELETE, "/v1/topics/two", Value::Null).await.is(204);
    bed.limit("ann", json!({"max_bytes": 0})).await.is(200);
    bed.batch("ann", "one", 100).await.is(202);
    bed.narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_owns_so_many_topics() {
    let bed = Bed::new().await;
    bed.limit("ann", json!({"max_topics": 2})).await.is(200);
    bed.create("ann", json!({"name": "one"})).await;
    bed.create("ann", json!({"name": "two", "parent": "one"})).await;

    let refused = bed.ask("ann", Method::POST, "/v1/topics", json!({"name": "three"})).await;
    assert_eq!(
        refused.error(403),
        "user ann: max_topics is 2; delete a topic, or ask an admin to raise the limit"
    );
    bed.create("bob", json!({"name": "three"})).await;
    bed.ask("ann", Method::DELETE, "/v1/topics/one", Value::Null).await.is(204);
    bed.create("ann", json!({"name": "one"})).await;
    bed.narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_admins_limit_users_and_what_is_wrong_is_named() {
    let bed = Bed::new().await;
    let path = "/v1/users/ann/limits";
    bed.ask("ann", Method::PATCH, path, json!({"max_topics": 0})).await.error(403);
    assert_eq!(bed.limit("admin", json!({"max_topics": 1})).await.error(403), "root has no limits");
    bed.limit("nobody", json!({"max_topics": 1})).await.error(404);
    for (limits, named) in [
        (json!({}), "nothing to change"),
        (json!({"max_topic": 1}), "max_topic"),
        (json!({"max_topics": -1}), "max_topics"),
        (json!({"max_bytes": (1_u64 << 53) + 1}), "max_bytes"),
    ] {
        let error = bed.limit("ann", limits).await.error(400);
        assert!(error.contains(named), "{error}");
    }
    let limits = json!({"max_topics": 1, "max_bytes": 5});
    let new = json!({"username": "eve", "password": PASSWORD, "limits": limits});
    assert_eq!(bed.ask("admin", Method::POST, "/v1/users", new).await.is(201).json()["limits"], limits);
    let changed = bed.limit("eve", json!({"max_bytes": 0})).await.is(200).json();
    assert_eq!(changed["limits"], json!({"max_topics": 1}), "what is not given stays");
    bed.narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redrive_to_another_topic_counts_like_a_produce() {
    let bed = Bed::new().await;
    bed.create("bob", json!({"name": "from"})).await;
    bed.create("bob", json!({"name": "to", "max_bytes": 1})).await;
    bed.batch("bob", "from", 3).await.is(202);
    bed.has("from", 3).await;

    let moved = bed.ask("ann", Method::POST, "/v1/topics/from/redrive", json!({"to": "to"})).await;

    assert!(moved.error(429).contains("max_bytes"));
    bed.has("to", 0).await;
    bed.narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_admin_moves_dead_letters_back_to_a_full_topic() {
    let bed = Bed::new().await;
    bed.create("ann", json!({"name": "dead", "partitions": 1})).await;
    bed.create("ann", json!({"name": "full", "max_bytes": 15, "dead_letter": "dead"})).await;
    bed.batch("ann", "full", 1).await.is(202);
    let message = bed.ask("ann", Method::GET, "/v1/topics/full/consume?wait=10s", Value::Null).await.json();
    let handle = message["receipt_handle"].as_str().unwrap();
    let reject = format!("/v1/topics/full/ack?reject=true&receipt_handle={handle}");
    bed.ask("ann", Method::POST, &reject, Value::Null).await.is(204);
    bed.has("dead", 1).await;

    let by_user = bed.ask("ann", Method::POST, "/v1/topics/dead/redrive", json!({})).await;
    let by_admin = bed.ask("admin", Method::POST, "/v1/topics/dead/redrive", json!({})).await;

    assert!(by_user.error(429).contains("max_bytes"));
    assert_eq!(by_admin.is(200).json()["moved"], 1);
    bed.narad.stop().await;
}
