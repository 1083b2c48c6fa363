//! Reports name topics and groups only to users with a grant, and backups give no access key away.

use reqwest::Method;
use serde_json::{Value, json};
use test_support::secured::Secured;

const PASSWORD: &str = "a password";

async fn add_user(narad: &Secured, name: &str, action: &str, pattern: &str) {
    narad.user(name, PASSWORD, json!([{"action": action, "patterns": [pattern]}])).await;
}

async fn get(narad: &Secured, user: &str, path: &str) -> String {
    narad.ask(user, PASSWORD, Method::GET, path, &Value::Null).await.is(200).text
}

/// Starts a broker whose topic `takeover` has the group `bankers`, and a dead-letter topic that is gone.
async fn with_a_problem() -> Secured {
    let narad = Secured::start().await;
    narad.0.ready().await;
    for topic in [json!({"name": "gone"}), json!({"name": "takeover", "dead_letter": "gone"})] {
        narad.root(Method::POST, "/v1/topics", &topic).await.is(201);
    }
    narad
        .root(Method::PUT, "/v1/topics/takeover/groups/bankers", &json!({"start": "earliest"}))
        .await
        .is(201);
    narad.root(Method::DELETE, "/v1/topics/gone", &Value::Null).await.is(204);
    add_user(&narad, "stranger", "consume", "other").await;
    add_user(&narad, "writer", "produce", "takeover").await;
    add_user(&narad, "watcher", "monitor", "*").await;
    narad
}

#[tokio::test(flavor = "multi_thread")]
async fn readyz_shows_everyone_that_there_is_a_problem_and_its_topic_only_with_a_grant() {
    let narad = with_a_problem().await;

    let without_login = narad.open(Method::GET, "/readyz", &Value::Null).await.is(200).text;
    let wrong_password = narad.ask("admin", "wrong", Method::GET, "/readyz", &Value::Null).await.is(200).text;

    for text in [without_login, wrong_password, get(&narad, "stranger", "/readyz").await] {
        assert!(text.contains("degraded") && !text.contains("takeover") && !text.contains("gone"), "{text}");
    }
    assert!(get(&narad, "watcher", "/readyz").await.contains("takeover: "));
    assert!(narad.root(Method::GET, "/readyz", &Value::Null).await.text.contains("takeover: "));
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_dead_letter_topic_is_named_only_with_a_grant_for_its_name() {
    let narad = with_a_problem().await;
    add_user(&narad, "worker", "consume", "takeover").await;
    narad.root(Method::POST, "/v1/topics/takeover/produce", &json!(1)).await.is(202);
    let message: Value =
        serde_json::from_str(&get(&narad, "worker", "/v1/topics/takeover/consume?wait=10s").await).unwrap();
    let handle = message["receipt_handle"].as_str().unwrap();

    let reject = format!("/v1/topics/takeover/ack?reject=true&receipt_handle={handle}");
    let refusal = narad.ask("worker", PASSWORD, Method::POST, &reject, &Value::Null).await.error(409);

    for text in [refusal, get(&narad, "worker", "/readyz").await] {
        assert!(text.contains("does not exist") && !text.contains("gone"), "{text}");
    }
    assert!(get(&narad, "watcher", "/readyz").await.contains("topic gone"));
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_have_a_topic_for_any_grant_and_its_groups_for_consume_and_monitor() {
    let narad = with_a_problem().await;

    for (user, expected) in
        [("stranger", [false, false]), ("writer", [true, false]), ("watcher", [true, true])]
    {
        let text = get(&narad, user, "/metrics").await;

        assert_eq!([text.contains("takeover"), text.contains("bankers")], expected, "{user}");
        assert!(text.contains("narad_http_requests_total"), "{text}");
    }
    narad.ask("watcher", PASSWORD, Method::GET, "/v1/topics/takeover/consume", &Value::Null).await.error(403);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn links_and_their_refusals_name_no_topic_of_others() {
    let narad = Secured::start().await;
    add_user(&narad, "ann", "create", "ann-*").await;
    add_user(&narad, "bob", "consume", "orders").await;
    add_user(&narad, "cy", "consume", "takeover").await;
    narad.ask("ann", PASSWORD, Method::POST, "/v1/topics", &json!({"name": "ann-dead"})).await.is(201);
    for topic in [
        json!({"name": "orders"}),
        json!({"name": "takeover", "parent": "orders", "dead_letter": "ann-dead"}),
    ] {
        narad.root(Method::POST, "/v1/topics", &topic).await.is(201);
    }

    let latest = json!({"compaction": "latest"});
    let refusal = narad.ask("ann", PASSWORD, Method::PATCH, "/v1/topics/ann-dead", &latest).await.error(400);

    assert!(refusal.contains("dead letters") && !refusal.contains("takeover"), "{refusal}");
    for path in ["/v1/topics", "/v1/topics/orders", "/v1/topics/orders/children"] {
        assert!(!get(&narad, "bob", path).await.contains("takeover"), "{path}");
    }
    for path in ["/v1/topics", "/v1/topics/takeover"] {
        let text = get(&narad, "cy", path).await;
        assert!(!text.contains("orders") && text.contains(r#""dead_letter":"********""#), "{text}");
    }
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_secret_of_its_own_the_broker_makes_no_access_key() {
    let narad = Secured::start().await;
    let refusal = narad.root(Method::POST, "/v1/users/admin/keys", &json!({})).await.error(409);
    let dir = narad.stop().await;

    let narad =
        Secured::start_in(dir, |config| config.access_key_secret = Some("sixteen bytes or more".into()))
            .await;

    assert!(refusal.contains("NARAD_ACCESS_KEY_SECRET"), "{refusal}");
    assert_eq!(narad.root(Method::GET, "/v1/users/admin/keys", &Value::Null).await.json(), json!([]));
    narad.root(Method::POST, "/v1/users/admin/keys", &json!({})).await.is(201);
    narad.stop().await;
}
