//! The authenticator of a custom broker lets in users that the broker does not store.

use std::sync::Arc;

use narad_core::plugin::PluginError;
use narad_server::{
    broker::{
        Action, BrokerError, GivenSettings, Grant, NewTopic, NewUser,
        hooks::{Authenticate, Credentials, ExternalUser},
        internal::set_authenticator,
    },
    serve::Builder,
};
use parking_lot::Mutex;
use reqwest::Method;
use serde_json::{Value, json};
use test_support::{
    http_support::{Answer, Narad, answer, config},
    secured::{Secured, secure},
};

use crate::broker::simulated::{SECOND, Simulated};

/// Decides by the secret.
#[derive(Clone, Default)]
struct BySecret {
    asked: Arc<Mutex<Vec<String>>>,
    /// Takes the place of each secret.
    instead: Arc<Mutex<Option<&'static str>>>,
}

impl Authenticate for BySecret {
    async fn authenticate(&self, credentials: Credentials<'_>) -> Result<Option<ExternalUser>, PluginError> {
        let (name, secret) = match credentials {
            Credentials::Password { name, password } => (name, password),
            Credentials::Token(token) => ("ann", token),
            _ => return Ok(None),
        };
        let secret = self.instead.lock().unwrap_or(secret.expose_text().unwrap());
        self.asked.lock().push(secret.to_owned());
        let grant = |action, pattern: &str| vec![Grant { action, patterns: vec![pattern.to_owned()] }];
        let mut user =
            ExternalUser::new(name, [grant(Action::Create, "a-*"), grant(Action::Produce, "a-*")].concat());
        match secret {
            "right" => {}
            "chief" => user.grants = grant(Action::Admin, "*"),
            "chief-once" => {
                user.grants = grant(Action::Admin, "*");
                *self.instead.lock() = Some("revoked");
            }
            "one-topic" => user.max_topics = 1,
            "one-message" => user.max_messages_per_second = 1,
            "one-byte" => user.max_bytes_per_second = 1,
            "other" => user.name = "bob".to_owned(),
            "no-name" => user.name.clear(),
            "two-lines" => user.name = "a\nb".to_owned(),
            "bad-grant" => user.grants = grant(Action::Produce, "a*b"),
            "away" => return Err("an internal address".into()),
            "panic" => panic!("as the test wants"),
            "hang" => std::future::pending().await,
            _ => return Ok(None),
        }
        Ok(Some(user))
    }
}

async fn serve() -> (Secured, BySecret) {
    let (dir, authenticator) = (tempfile::tempdir().unwrap(), BySecret::default());
    let mut config = config(dir.path());
    secure(&mut config);
    config.security.audit_topic = Some("audit".to_owned());
    // The clock stands still, so no login gets old and no quota recovers.
    let builder = Builder::new()
        .unwrap()
        .runtime(|runtime| runtime.clock = Arc::new(narad_core::testkit::ManualClock::new()));
    let server = builder.authenticator(authenticator.clone()).start(config).await.unwrap();
    (Secured(Narad { server, client: test_support::clean_env::client(), dir }), authenticator)
}

async fn simulate() -> (Simulated, BySecret) {
    let (narad, authenticator) = (Simulated::start().await, BySecret::default());
    set_authenticator(&narad.broker, authenticator.clone());
    (narad, authenticator)
}

async fn post(narad: &Secured, token: &str, path: &str, body: Value) -> Answer {
    answer(narad.request(Method::POST, path, &body).bearer_auth(token)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_external_user_has_its_grants_its_topics_and_its_name_in_the_audit_log() {
    let (narad, _) = serve().await;
    narad.root(Method::POST, "/v1/topics", &json!({"name": "audit", "partitions": 1})).await.is(201);

    let made =
        narad.ask("ann@example.org", "right", Method::POST, "/v1/topics", &json!({"name": "a-1"})).await;

    assert_eq!(made.is(201).json()["owner"], "external:ann@example.org");
    post(&narad, "right", "/v1/topics/a-1/produce", json!(1)).await.is(202);
    assert!(
        post(&narad, "right", "/v1/topics", json!({"name": "b"})).await.error(403).contains("external:ann")
    );
    narad.ask("bob", "right", Method::DELETE, "/v1/topics/a-1", &Value::Null).await.error(403);
    narad.ask("ann@example.org", "right", Method::DELETE, "/v1/topics/a-1", &Value::Null).await.is(204);
    let second = narad.0.server.broker().session(narad_server::security::Caller::anybody());
    let audit = second.consumer("audit").unwrap();
    crate::broker::simulated::until(async || {
        let lines = audit.consume(Default::default()).await.unwrap();
        lines
            .iter()
            .any(|line| crate::broker::simulated::text(line).contains(r#""user":"external:ann@example.org""#))
    })
    .await;
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_users_stay_apart() {
    let (narad, authenticator) = serve().await;
    narad.user("ann", "her own", json!([{"action": "create", "patterns": ["*"]}])).await;
    narad.ask("ann", "her own", Method::POST, "/v1/topics", &json!({"name": "a-1"})).await.is(201);
    let token = narad.root(Method::POST, "/v1/users/ann/tokens", &json!({})).await.is(201).json();

    post(&narad, token["token"].as_str().unwrap(), "/v1/topics", json!({"name": "b"})).await.is(201);
    post(&narad, "narad_cut", "/v1/topics", json!({"name": "c"})).await.error(401);
    narad.ask("ann", "right", Method::GET, "/v1/topics", &Value::Null).await.error(401);

    assert!(authenticator.asked.lock().is_empty());
    post(&narad, "right", "/v1/users/ann/tokens", json!({})).await.error(403);
    answer(narad.request(Method::DELETE, "/v1/topics/a-1", &Value::Null).bearer_auth("right"))
        .await
        .error(403);
    narad.user("boss", "his own", json!([{"action": "admin"}])).await;
    assert!(
        post(&narad, "chief", "/v1/users/boss/tokens", json!({})).await.error(403).contains("not a token")
    );
    narad.ask("cy", "chief", Method::POST, "/v1/users/boss/tokens", &json!({})).await.is(201);
    narad.ask("cy", "chief", Method::POST, "/v1/users/admin/tokens", &json!({})).await.error(403);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_request_asks_once_and_a_failure_is_503() {
    let (narad, authenticator) = serve().await;
    post(&narad, "right", "/v1/topics", json!({"name": "a-1"})).await.is(201);
    let produce = async || post(&narad, "right", "/v1/topics/a-1/produce", json!(1)).await;
    for _ in 0..4 {
        produce().await.is(202);
    }
    assert_eq!(authenticator.asked.lock().len(), 5);

    for failure in ["away", "panic", "no-name", "two-lines", "bad-grant"] {
        *authenticator.instead.lock() = Some(failure);
        let failed = produce().await;

        assert_eq!(failed.error(503), "the credentials cannot be checked now; the broker's log says why");
        assert!(failed.headers.contains_key("retry-after"));
        narad.root(Method::GET, "/v1/topics", &Value::Null).await.is(200);
    }
    *authenticator.instead.lock() = Some("revoked");
    produce().await.error(401);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_limits_of_an_external_user_hold() {
    let (narad, _) = serve().await;

    post(&narad, "one-topic", "/v1/topics", json!({"name": "a-1"})).await.is(201);
    post(&narad, "one-topic", "/v1/topics", json!({"name": "a-2"})).await.error(403);

    for limit in ["one-message", "one-byte"] {
        let mut statuses = Vec::new();
        for _ in 0..3 {
            statuses.push(
                narad.ask(limit, limit, Method::POST, "/v1/topics/a-1/produce", &json!(1)).await.status,
            );
        }
        assert_eq!([statuses[0], statuses[2]], [202, 429], "{limit}");
    }
    narad.stop().await;
}

#[tokio::test]
async fn a_renewal_asks_again_after_a_second() {
    let (narad, authenticator) = simulate().await;
    let caller = narad.broker.authenticate("ann", &"right".into()).await.unwrap().unwrap();
    let renew = async |secret| {
        *authenticator.instead.lock() = Some(secret);
        narad.broker.renew(&caller).await
    };

    assert!(renew("revoked").await.unwrap().is_some());
    narad.clock.advance(2 * SECOND);

    assert!(renew("revoked").await.unwrap().is_none());
    assert!(renew("other").await.unwrap().is_none());
    assert!(renew("chief").await.unwrap().unwrap().is_admin());
    assert!(matches!(renew("away").await, Err(BrokerError::AuthenticatorFailed)));
    assert!(!format!("{caller:?}").contains("right"));
    narad.stop().await;
}

#[tokio::test]
async fn an_admin_whose_login_ends_while_a_password_is_hashed_creates_no_user() {
    let (narad, authenticator) = simulate().await;
    let chief =
        narad.broker.session(narad.broker.authenticate("cy", &"chief".into()).await.unwrap().unwrap());
    narad.clock.advance(2 * SECOND);
    *authenticator.instead.lock() = Some("chief-once");
    let new = NewUser {
        name: "u".to_owned(),
        password: "p".into(),
        grants: Vec::new(),
        limits: Default::default(),
    };

    assert!(matches!(chief.create_user(new).await, Err(BrokerError::Forbidden(_))));
    narad.stop().await;
}

#[tokio::test]
async fn an_authenticator_that_hangs_has_failed() {
    let (narad, _) = simulate().await;

    tokio::time::pause();
    let failed = narad.broker.authenticate_token(&"hang".into()).await;
    tokio::time::resume();

    assert!(matches!(failed, Err(BrokerError::AuthenticatorFailed)));
    narad.stop().await;
}

#[tokio::test]
async fn a_restored_topic_keeps_its_external_owner() {
    let (narad, _) = simulate().await;
    let ann = narad.broker.session(narad.broker.authenticate_token(&"right".into()).await.unwrap().unwrap());
    let topic = ann.create_topic(NewTopic { name: "a-1".to_owned(), ..NewTopic::default() }).await.unwrap();
    narad.put("a-1", crate::broker::simulated::message("kept")).await;
    let (backup, _) = narad.stop().await;
    let record = json!({
        "settings": topic.settings, "former_codecs": [], "record_version": 2, "groups": [], "owner": topic.owner,
    });
    backup.plant("/data/topics/a-1/restored.json", record.to_string());
    let narad = Simulated::start().await;
    for path in backup.paths().into_iter().filter(|path| path.starts_with("/data/topics/a-1")) {
        narad.disk.plant(&path, backup.contents(&path).unwrap());
    }

    let adopted = narad.session.adopt_topic("a-1", GivenSettings::default()).await.unwrap();

    assert_eq!(adopted.owner.as_deref(), Some("external:ann"));
    narad.stop().await;
}
