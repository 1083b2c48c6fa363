//! Tests API tokens: what they allow, what they do not, and when they stop being valid.

use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use test_support::{
    http_support::{Answer, answer},
    secured::Secured,
};

use crate::http::auth::by_hand;

const PASSWORD: &str = "correct horse";

async fn with_token(narad: &Secured, token: &str, method: Method, path: &str, body: &Value) -> Answer {
    answer(narad.request(method, path, body).bearer_auth(token)).await
}

async fn create(narad: &Secured, user: &str, body: Value) -> (String, String) {
    let path = format!("/v1/users/{user}/tokens");
    let token = narad.root(Method::POST, &path, &body).await.is(201).json();
    (token["token"].as_str().unwrap().to_owned(), token["id"].as_str().unwrap().to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_has_the_rights_of_its_user_until_it_is_deleted() {
    let narad = Secured::start().await;
    narad.user("ann", PASSWORD, json!([{"action": "create", "patterns": ["a-*"]}])).await;
    let (token, id) = create(&narad, "ann", json!({"description": "the build"})).await;

    let new = |name: &str| json!({ "name": name });
    with_token(&narad, &token, Method::POST, "/v1/topics", &new("a-1")).await.is(201);
    with_token(&narad, &token, Method::POST, "/v1/topics", &new("b")).await.error(403);
    let hashes = narad.server().broker().password_hashes();
    with_token(&narad, &token, Method::GET, "/v1/topics", &Value::Null).await.is(200);
    assert_eq!(narad.server().broker().password_hashes(), hashes, "a token needs no slow hash");

    let listed = narad.root(Method::GET, "/v1/users/ann/tokens", &Value::Null).await.is(200);
    assert!(!listed.text.contains(&token), "{listed:?}");
    assert_eq!(
        (&listed.json()[0]["id"], &listed.json()[0]["description"]),
        (&json!(id), &json!("the build"))
    );

    let path = format!("/v1/users/ann/tokens/{id}");
    narad.root(Method::DELETE, &path, &Value::Null).await.is(204);
    let refused = with_token(&narad, &token, Method::GET, "/v1/topics", &Value::Null).await;
    assert!(refused.error(401).contains("token"));
    assert!(refused.headers["www-authenticate"].to_str().unwrap().starts_with("Bearer"), "{refused:?}");
    assert!(narad.root(Method::DELETE, &path, &Value::Null).await.error(404).contains(&id));
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_expires_and_goes_with_the_next_new_one() {
    let (narad, clock) = by_hand().await;
    narad.user("ann", PASSWORD, json!([])).await;
    let (short, _) = create(&narad, "ann", json!({"expires_in_ms": 60_000})).await;
    let (long, long_id) = create(&narad, "ann", json!({})).await;

    clock.advance(Duration::from_secs(59));
    with_token(&narad, &short, Method::GET, "/v1/topics", &Value::Null).await.is(200);
    clock.advance(Duration::from_secs(1));
    with_token(&narad, &short, Method::GET, "/v1/topics", &Value::Null).await.error(401);
    with_token(&narad, &long, Method::GET, "/v1/topics", &Value::Null).await.is(200);

    let tokens = || narad.root(Method::GET, "/v1/users/ann/tokens", &Value::Null);
    assert_eq!(tokens().await.json().as_array().unwrap().len(), 2);
    let (_, new_id) = create(&narad, "ann", json!({})).await;
    let left = tokens().await.json();
    let ids: Vec<&str> = left.as_array().unwrap().iter().map(|token| token["id"].as_str().unwrap()).collect();
    assert_eq!(ids, [&long_id, &new_id]);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_survive_a_restart_and_a_new_password_but_not_their_user() {
    let narad = Secured::start().await;
    narad.user("ann", PASSWORD, json!([])).await;
    let (token, _) = create(&narad, "ann", json!({})).await;
    narad.root(Method::PUT, "/v1/users/ann/password", &json!({"new_password": "other"})).await.is(204);

    let dir = narad.stop().await;
    let narad = Secured::start_in(dir, |_| ()).await;
    with_token(&narad, &token, Method::GET, "/v1/topics", &Value::Null).await.is(200);

    narad.root(Method::DELETE, "/v1/users/ann", &Value::Null).await.is(204);
    with_token(&narad, &token, Method::GET, "/v1/topics", &Value::Null).await.error(401);
    narad.user("ann", PASSWORD, json!([])).await;
    with_token(&narad, &token, Method::GET, "/v1/topics", &Value::Null).await.error(401);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leaked_token_gives_no_other_way_in() {
    let narad = Secured::start().await;
    narad.user("ann", PASSWORD, json!([])).await;
    narad.user("boss", PASSWORD, json!([{"action": "admin"}])).await;
    narad.user("chief", PASSWORD, json!([{"action": "admin"}])).await;
    let (of_ann, ann_id) = create(&narad, "ann", json!({})).await;
    let (of_boss, _) = create(&narad, "boss", json!({})).await;

    let new_password = json!({"new_password": "x"});
    for (token, method, path, body) in [
        (&of_ann, Method::POST, "/v1/users/ann/tokens", json!({})),
        (&of_ann, Method::POST, "/v1/users/boss/tokens", json!({})),
        (&of_ann, Method::GET, "/v1/users/boss/tokens", Value::Null),
        (&of_ann, Method::PUT, "/v1/users/ann/password", new_password.clone()),
        (&of_boss, Method::POST, "/v1/users/boss/tokens", json!({})),
        (&of_boss, Method::POST, "/v1/users/chief/tokens", json!({})),
        (&of_boss, Method::PUT, "/v1/users/chief/password", new_password.clone()),
        (&of_boss, Method::POST, "/v1/users/admin/tokens", json!({})),
        (&of_boss, Method::GET, "/v1/users/admin/tokens", Value::Null),
        (&of_boss, Method::PUT, "/v1/users/boss/password", new_password.clone()),
    ] {
        with_token(&narad, token, method.clone(), path, &body).await.error(403);
    }

    // It can delete itself, and an admin can manage the tokens of others.
    with_token(&narad, &of_boss, Method::POST, "/v1/users/ann/tokens", &json!({})).await.is(201);
    let own = format!("/v1/users/ann/tokens/{ann_id}");
    with_token(&narad, &of_ann, Method::DELETE, &own, &Value::Null).await.is(204);
    narad.ask("ann", PASSWORD, Method::POST, "/v1/users/ann/tokens", &json!({})).await.is(201);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_requests_for_tokens_are_refused_and_named() {
    let narad = Secured::start().await;
    narad.user("ann", PASSWORD, json!([])).await;
    for (body, named) in [
        (json!({"description": "x".repeat(201)}), "description"),
        (json!({"expires_in_ms": -1}), "expires_in_ms"),
        (json!({"expires_in_ms": 0}), "expires_in_ms"),
        (json!({"expires": "90d"}), "expires"),
    ] {
        let error = narad.root(Method::POST, "/v1/users/ann/tokens", &body).await.error(400);
        assert!(error.contains(named), "{body}: {error}");
    }
    narad.root(Method::POST, "/v1/users/missing/tokens", &json!({})).await.error(404);
    for _ in 0..100 {
        create(&narad, "ann", json!({})).await;
    }
    assert!(narad.root(Method::POST, "/v1/users/ann/tokens", &json!({})).await.error(409).contains("100"));
    for wrong in ["", "narad_", "narad_x.ann", "narad_x.missing", "%%%"] {
        with_token(&narad, wrong, Method::GET, "/v1/topics", &Value::Null).await.error(401);
    }
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_given_instead_of_its_id_is_deleted_and_never_repeated() {
    let narad = Secured::start().await;
    let (token, id) = create(&narad, "admin", json!({})).await;
    let path = format!("/v1/users/admin/tokens/{token}");

    narad.root(Method::DELETE, &path, &Value::Null).await.is(204);
    let again = narad.root(Method::DELETE, &path, &Value::Null).await;

    assert_eq!(again.error(404), format!("user admin has no token {id}"));
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_at_the_same_time_get_no_more_than_a_hundred_tokens() {
    let (narad, body) = (Secured::start().await, json!({}));
    create(&narad, "admin", json!({})).await;

    let requests = (0..110).map(|_| narad.root(Method::POST, "/v1/users/admin/tokens", &body));
    let answers = futures_util::future::join_all(requests).await;

    assert_eq!(answers.iter().filter(|answer| answer.status == 201).count(), 99);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn me_names_the_user_of_a_password_or_a_token_with_its_grants() {
    let narad = Secured::start().await;
    let grants = json!([{"action": "consume", "patterns": ["a-*"]}]);
    narad.user("ann", PASSWORD, grants.clone()).await;
    let (token, _) = create(&narad, "ann", json!({})).await;

    let by_token = with_token(&narad, &token, Method::GET, "/v1/me", &Value::Null).await.is(200).json();
    let root = narad.root(Method::GET, "/v1/me", &Value::Null).await.is(200).json();

    assert_eq!(
        by_token,
        json!({"username": "ann", "admin": false, "root": false, "token": true, "grants": grants})
    );
    assert_eq!(
        json!([root["username"], root["admin"], root["root"], root["token"]]),
        json!(["admin", true, true, false])
    );
    narad.open(Method::GET, "/v1/me", &Value::Null).await.error(401);
    narad.stop().await;
}
