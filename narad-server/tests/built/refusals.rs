//! The log of the built binary has each refusal of `/v1`, at a bounded rate.

use std::path::Path;

use reqwest::Method;
use serde_json::{Value, json};
use test_support::{clean_env, real_broker::Broker};

const PASSWORD: &str = "a password that no line has";

async fn start(dir: &Path) -> Broker {
    let mut command = clean_env::narad();
    command.args(["serve", "--addr", "127.0.0.1:0", "--data-dir"]).arg(dir);
    command.env("NARAD_ADMIN_PASSWORD", PASSWORD).env("NARAD_LOG_FORMAT", "json");
    Broker::start_with(command).await
}

async fn status(broker: &Broker, user: &str, method: Method, path: &str, body: impl ToString) -> u16 {
    let request = clean_env::client().request(method, format!("{}/v1{path}", broker.url()));
    request.basic_auth(user, Some(PASSWORD)).body(body.to_string()).send().await.unwrap().status().as_u16()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_refusal_leaves_a_line_and_a_noisy_user_hides_none() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let post =
        async |user: &str, path: &str, body: Value| status(&broker, user, Method::POST, path, body).await;
    for name in ["ann", "bob"] {
        let grants = json!([{"action": "produce", "patterns": ["small"]}]);
        assert_eq!(
            post("admin", "/users", json!({"username": name, "password": PASSWORD, "grants": grants})).await,
            201
        );
    }
    assert_eq!(post("admin", "/topics", json!({"name": "small", "max_bytes": 1})).await, 201);
    assert_eq!(post("admin", "/topics", json!({"name": "hidden", "ordered": true})).await, 201);

    for _ in 0..50 {
        assert_eq!(post("ann", "/topics/hidden/produce", json!("x")).await, 403);
    }
    assert_eq!(post("bob", "/topics/hidden/produce", json!("x")).await, 403);
    assert_eq!(post("ann", "/topics/a%0Ab/produce", json!("x")).await, 403);
    assert_eq!(post("ann", "/topics/small/produce", json!("a payload")).await, 429);
    assert_eq!(post("ann", "/topics/small/produce", json!("x".repeat(1 << 20))).await, 413);
    let messages = vec![json!({"payload": 1}); 1001];
    assert_eq!(post("ann", "/topics/small/produce/batch", json!({"messages": messages})).await, 400);
    assert_eq!(post("admin", "/topics/hidden/produce?key=a-secret-key", json!(1)).await, 202);
    let mut refused = 0;
    for partition in 0..3 {
        let path = format!("/topics/hidden/produce?key=a-secret-key&partition={partition}");
        refused += usize::from(post("admin", &path, json!(1)).await == 400);
    }
    assert_eq!(refused, 2);
    assert_eq!(post("admin", "/topics/hidden/produce?deliver_after=900d", json!(1)).await, 400);
    assert_eq!(status(&broker, "ann", Method::GET, "/users", "").await, 403);
    for list in ["/topics", "/cluster/members"] {
        assert_eq!(status(&broker, "bob", Method::GET, list, "").await, 200);
    }
    assert_eq!(status(&broker, "a-password-as-name", Method::GET, "/topics", "").await, 401);

    broker.until_said("the password is wrong").await;
    let said = broker.said();
    let lines = said.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let lines = Vec::from_iter(lines.filter(|line| line["message"] == "a request was refused"));
    let expected = [
        (Some("ann"), "grant", "no grant to produce hidden"),
        (Some("bob"), "grant", "no grant to produce hidden"),
        (Some("ann"), "grant", "no grant to produce a\nb"),
        (Some("ann"), "topic_storage", "max_bytes is 1"),
        (Some("ann"), "size", "more than 1048576 bytes"),
        (Some("ann"), "message", "not 1001"),
        (Some("admin"), "message", "partitioner=murmur2_random"),
        (Some("admin"), "message", "partitioner=murmur2_random"),
        (Some("admin"), "timestamp", "at most a year ahead"),
        (Some("ann"), "admin", "the grant admin"),
        (None, "login", "the password is wrong"),
    ];
    // After a minute, the noisy user gets another line.
    let lines = Vec::from_iter(lines.iter().filter(|line| line["repeated"].is_null()));
    assert_eq!(lines.len(), expected.len(), "{said}");
    for (line, (user, refusal, cause)) in lines.into_iter().zip(expected) {
        assert_eq!((line["user"].as_str(), line["refusal"].as_str()), (user, Some(refusal)), "{line}");
        assert!(line["cause"].as_str().unwrap().contains(cause) && line["address"] == "127.0.0.1", "{line}");
    }
    for secret in [PASSWORD, "a-password-as-name", "a payload", "a-secret-key"] {
        assert!(!said.contains(secret), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redrive_without_the_grant_for_the_origin_leaves_a_line() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let post = async |path: &str, body: Value| status(&broker, "admin", Method::POST, path, body).await;
    let take = async |topic: &str| {
        let request = clean_env::client().get(format!("{}/v1/topics/{topic}/consume?wait=10s", broker.url()));
        let answer = request.basic_auth("admin", Some(PASSWORD)).send().await.unwrap();
        let message: Value = serde_json::from_str(&answer.text().await.unwrap()).unwrap();
        format!("receipt_handle={}", message["receipt_handle"].as_str().unwrap())
    };
    let grants = json!([{"action": "consume", "patterns": ["dead"]}]);
    assert_eq!(post("/users", json!({"username": "ann", "password": PASSWORD, "grants": grants})).await, 201);
    assert_eq!(post("/topics", json!({"name": "dead"})).await, 201);
    assert_eq!(post("/topics", json!({"name": "jobs", "dead_letter": "dead"})).await, 201);
    assert_eq!(post("/topics/jobs/produce", json!("x")).await, 202);
    let reject = format!("/topics/jobs/ack?reject=true&{}", take("jobs").await);
    assert_eq!(status(&broker, "admin", Method::POST, &reject, "").await, 204);

    assert_eq!(status(&broker, "ann", Method::POST, "/topics/dead/redrive", "{}").await, 200);

    let cause = "user ann has no grant to produce jobs";
    broker.until_said(cause).await;
    let said = broker.said();
    let line: Value = serde_json::from_str(said.lines().find(|line| line.contains(cause)).unwrap()).unwrap();
    assert_eq!((line["user"].as_str(), line["refusal"].as_str()), (Some("ann"), Some("grant")), "{line}");
}
