//! The audit topic: which changes it gets, and with which details.

use reqwest::Method;
use serde_json::{Value, json};
use test_support::secured::Secured;

const PASSWORD: &str = "a password";

#[tokio::test(flavor = "multi_thread")]
async fn the_audit_topic_gets_each_change_with_its_caller_and_outcome() {
    let narad = Secured::start_with(|config| config.security.audit_topic = Some("audit".to_owned())).await;
    // The topic does not exist yet, and the change is made anyway.
    narad.user("ann", PASSWORD, json!([{"action": "consume", "patterns": ["*"]}])).await;
    narad.root(Method::POST, "/v1/topics", &json!({"name": "audit", "partitions": 1})).await.is(201);
    narad.ask("ann", PASSWORD, Method::DELETE, "/v1/topics/audit", &Value::Null).await.error(403);
    narad.root(Method::DELETE, "/v1/users/ann", &Value::Null).await.is(204);

    let mut lines = Vec::new();
    while lines.len() < 3 {
        let answer = narad.root(Method::GET, "/v1/topics/audit/consume?wait=5s", &Value::Null).await;
        lines.push(answer.is(200).json()["payload"].clone());
    }

    let known = |line: &Value| {
        [&line["action"], &line["name"], &line["user"], &line["address"]].map(Value::to_string)
    };
    assert_eq!(known(&lines[0]), [r#""topic.create""#, r#""audit""#, r#""admin""#, r#""127.0.0.1""#]);
    assert_eq!(known(&lines[1]), [r#""topic.change""#, r#""audit""#, r#""ann""#, r#""127.0.0.1""#]);
    assert!(lines[1]["error"].as_str().unwrap().contains("belongs to another user"), "{}", lines[1]);
    assert_eq!((&lines[2]["action"], lines[2].get("error")), (&json!("user.delete"), None));
    assert!(lines[2]["time"].as_i64().unwrap() > 1_600_000_000_000);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_audit_says_what_was_changed_and_names_plugins_without_their_options() {
    let narad = Secured::start_with(|config| config.security.audit_topic = Some("audit".to_owned())).await;
    let grants = json!([{"action": "consume", "patterns": ["*"]}]);
    let codec = json!({"codec": {"name": "zstd", "level": 3}});

    narad.root(Method::POST, "/v1/topics", &json!({"name": "audit", "partitions": 1})).await.is(201);
    narad.root(Method::PATCH, "/v1/topics/audit", &codec).await.is(200);
    narad.user("ann", PASSWORD, grants.clone()).await;
    narad.ask("ann", PASSWORD, Method::POST, "/v1/topics", &json!({"name": "mine"})).await.error(403);
    narad.root(Method::DELETE, "/v1/topics/audit/groups/billing", &Value::Null).await.error(404);

    for (action, details) in [
        ("topic.create", json!({"partitions": 1})),
        ("topic.update", json!({"codec": "zstd"})),
        ("user.create", json!({"grants": grants})),
        ("topic.create", Value::Null),
        ("topic.delete_group", json!({"group": "billing"})),
    ] {
        let answer = narad.root(Method::GET, "/v1/topics/audit/consume?wait=10s", &Value::Null).await;
        let line = &answer.is(200).json()["payload"];
        assert_eq!((&line["action"], &line["details"]), (&json!(action), &details));
    }
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_of_refused_changes_does_not_fill_the_audit_topic() {
    let narad = Secured::start_with(|config| config.security.audit_topic = Some("audit".to_owned())).await;
    narad.user("ann", PASSWORD, json!([])).await;
    narad.root(Method::POST, "/v1/topics", &json!({"name": "audit", "partitions": 1})).await.is(201);
    let begun = std::time::Instant::now();

    for _ in 0..100 {
        narad
            .ask("ann", PASSWORD, Method::DELETE, "/v1/users/ann/tokens/none", &Value::Null)
            .await
            .error(404);
        narad.ask("ann", PASSWORD, Method::DELETE, "/v1/users/admin", &Value::Null).await.error(403);
    }
    let most = 10 * (begun.elapsed().as_secs() + 2);
    let token = narad.root(Method::POST, "/v1/users/ann/tokens", &json!({})).await.is(201).json();

    let mut refusals = 0;
    let last = loop {
        let answer = narad.root(Method::GET, "/v1/topics/audit/consume?wait=10s", &Value::Null).await;
        let line = answer.is(200).json()["payload"].clone();
        if line["action"] == "user.create_token" {
            break line;
        }
        refusals += u64::from(line["error"].is_string());
    };
    assert!((10..=most).contains(&refusals), "{refusals} of at most {most}");
    assert_eq!(last["details"]["id"], token["id"]);
    narad.stop().await;
}
