//! Signatures and grants. The requests are signed by the client of the crate object_store.

use std::{
    net::SocketAddr,
    sync::Mutex,
    time::{SystemTime, UNIX_EPOCH},
};

use narad_server::{
    broker::{
        Action, Broker, Grant, NewToken, NewUser, Secret, Session,
        front_end::{
            Address, FrontEnd, Listener, Stop,
            conformance::{self, Client, Failure, Login},
        },
    },
    http::Api,
    security::{Access, access_key_id},
};
use object_store::aws::{AwsAuthorizer, AwsCredential};
use serde_json::{Value, json};

use crate::sqs::support::{Bed, Refused, config, front_end, outcome, redrive};

type Key = (String, Secret);

/// Returns a broker with security on, and with the time of this machine.
async fn secured() -> Bed {
    let bed = Bed::start_with(Access::Users).await;
    bed.clock.set_unix_ms(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64);
    bed
}

async fn user(bed: &Bed, name: &str, actions: &[Action]) -> Key {
    user_of(&bed.session, name, actions).await
}

/// Creates a user with these grants for all topics, and returns a key of it.
pub(crate) async fn user_of(session: &Session, name: &str, actions: &[Action]) -> Key {
    user_for(session, name, actions, "*").await
}

async fn user_for(session: &Session, name: &str, actions: &[Action], pattern: &str) -> Key {
    let grants = actions.iter().map(|&action| Grant { action, patterns: vec![pattern.into()] }).collect();
    session
        .create_user(NewUser {
            name: name.into(),
            password: "password".into(),
            grants,
            limits: <_>::default(),
        })
        .await
        .unwrap();
    let (secret, record) = session.create_access_key(name, NewToken::default()).await.unwrap();
    (access_key_id(name, &record), secret)
}

fn signed(addr: SocketAddr, key: Option<&Key>, action: &str, parameters: &Value) -> reqwest::RequestBuilder {
    let (url, body) = (format!("http://{addr}/"), parameters.to_string());
    let request = axum::http::Request::post(&url).header("x-amz-target", format!("AmazonSQS.{action}"));
    let mut request = request.body(body.clone().into()).unwrap();
    if let Some((id, secret)) = key {
        let credential = AwsCredential {
            key_id: id.clone(),
            secret_key: secret.expose_text().unwrap().into(),
            token: None,
        };
        AwsAuthorizer::new(&credential, "sqs", "eu-north-1").try_authorize(&mut request, None).unwrap();
    }
    test_support::clean_env::client().post(url).headers(request.headers().clone()).body(body)
}

pub(crate) async fn call(
    addr: SocketAddr,
    key: Option<&Key>,
    action: &str,
    parameters: Value,
) -> Result<Value, Refused> {
    outcome(signed(addr, key, action, &parameters).send().await.unwrap()).await
}

#[tokio::test]
async fn sq_02_only_a_request_that_is_as_it_was_signed_gets_in() {
    let bed = secured().await;
    let key = user(&bed, "ann", &[Action::Create]).await;
    let create = |key| signed(bed.addr, key, "CreateQueue", &json!({ "QueueName": "q" }));
    let code = async |request: reqwest::RequestBuilder| {
        outcome(request.send().await.unwrap()).await.unwrap_err().code
    };
    let (wrong, unknown) = ((key.0.clone(), "other".into()), (key.0.replace(".ann", ".bob"), key.1.clone()));
    let other_action = [("x-amz-target".parse().unwrap(), "AmazonSQS.GetQueueUrl".parse().unwrap())];

    assert_eq!(code(create(None)).await, "MissingAuthenticationToken");
    assert_eq!(code(create(Some(&wrong))).await, "SignatureDoesNotMatch");
    assert_eq!(code(create(Some(&unknown))).await, "InvalidClientTokenId");
    assert_eq!(code(create(Some(&key)).body(r#"{"QueueName":"r"}"#)).await, "SignatureDoesNotMatch");
    assert_eq!(
        code(create(Some(&key)).headers(other_action.into_iter().collect())).await,
        "SignatureDoesNotMatch"
    );
    assert!(bed.session.topics(None, 9).await.unwrap().topics.is_empty());

    assert_eq!(create(Some(&key)).send().await.unwrap().status(), 200);
    bed.pass(20 * 60);
    assert_eq!(code(create(Some(&key))).await, "SignatureDoesNotMatch");
}

#[tokio::test]
async fn sq_02_a_key_is_no_token_survives_a_restart_and_ends_when_it_is_deleted() {
    let bed = secured().await;
    let key = user(&bed, "ann", &[]).await;
    let as_token = format!("narad_{}.ann", key.1.expose_text().unwrap());

    let bed = bed.restart().await;

    assert_eq!(call(bed.addr, Some(&key), "ListQueues", json!({})).await, Ok(json!({})));
    assert!(bed.broker.authenticate_token(&as_token.into()).await.unwrap().is_none());
    assert!(bed.session.tokens("ann").await.unwrap().is_empty());
    assert!(!format!("{:?}", bed.session.user("ann").await.unwrap()).contains(key.1.expose_text().unwrap()));
    bed.session.delete_access_key("ann", &key.0).await.unwrap();
    assert_eq!(
        call(bed.addr, Some(&key), "ListQueues", json!({})).await.unwrap_err().code,
        "InvalidClientTokenId"
    );
}

#[tokio::test]
async fn a_redrive_policy_names_its_queue_only_to_a_user_with_a_grant_for_it() {
    let bed = secured().await;
    let owner = user(&bed, "owner", &[Action::Create]).await;
    let worker = user_for(&bed.session, "worker", &[Action::Consume], "q").await;
    let operator = user(&bed, "operator", &[Action::Create, Action::Produce]).await;
    call(bed.addr, Some(&owner), "CreateQueue", json!({"QueueName": "takeover"})).await.unwrap();
    let queue = json!({"QueueName": "q", "Attributes": {"RedrivePolicy": redrive("takeover", 3)}});
    call(bed.addr, Some(&operator), "CreateQueue", queue).await.unwrap();

    for (key, name) in [(&worker, ":********"), (&owner, ":takeover")] {
        let asked = json!({"QueueUrl": "q", "AttributeNames": ["RedrivePolicy"]});
        let answer = call(bed.addr, Some(key), "GetQueueAttributes", asked).await.unwrap();

        assert!(answer["Attributes"]["RedrivePolicy"].as_str().unwrap().contains(name), "{answer}");
    }
}

#[tokio::test]
async fn sq_02_each_action_needs_its_grant() {
    let bed = secured().await;
    let owner = user(&bed, "owner", &[Action::Create]).await;
    let (producer, consumer) =
        (user(&bed, "producer", &[Action::Produce]).await, user(&bed, "consumer", &[Action::Consume]).await);
    let parameters = json!({
        "QueueName": "q", "QueueUrl": "q", "MessageBody": "x", "Tags": { "a": "1" }, "Attributes": { "DelaySeconds": "0" },
    });

    for (action, allowed) in [
        ("CreateQueue", &owner),
        ("SendMessage", &producer),
        ("ReceiveMessage", &consumer),
        ("PurgeQueue", &consumer),
        ("TagQueue", &owner),
        ("SetQueueAttributes", &owner),
        ("DeleteQueue", &owner),
    ] {
        for key in [&owner, &producer, &consumer].into_iter().filter(|key| key.0 != allowed.0) {
            let refused = call(bed.addr, Some(key), action, parameters.clone()).await.unwrap_err();
            assert_eq!(refused.code, "AccessDenied", "{action} by {}", key.0);
        }
        call(bed.addr, Some(allowed), action, parameters.clone()).await.unwrap();
    }
}

#[tokio::test]
async fn a_worker_declares_its_queue_without_a_grant_for_the_dead_letter_queue() {
    let bed = secured().await;
    let admin = user(&bed, "ann", &[Action::Create, Action::Produce]).await;
    let worker = user_for(&bed.session, "worker", &[Action::Create, Action::Consume], "jobs*").await;
    let declare = async |key: &Key, name: &str, count| {
        let queue = json!({ "QueueName": name, "Attributes": { "RedrivePolicy": redrive("dead", count) } });
        call(bed.addr, Some(key), "CreateQueue", queue).await.map(drop).map_err(|refused| refused.code)
    };
    call(bed.addr, Some(&admin), "CreateQueue", json!({ "QueueName": "dead" })).await.unwrap();
    declare(&admin, "jobs", 5).await.unwrap();

    assert_eq!(declare(&worker, "jobs", 5).await, Ok(()));
    assert_eq!(declare(&worker, "jobs", 6).await.unwrap_err(), "QueueAlreadyExists");
    assert_eq!(declare(&worker, "jobs-new", 5).await.unwrap_err(), "AccessDenied");
    call(bed.addr, Some(&admin), "DeleteQueue", json!({ "QueueUrl": "dead" })).await.unwrap();
    assert_eq!(declare(&worker, "jobs", 5).await, Ok(()));
}

/// Returns what this thread logs while `work` runs. The runtime of a test has one thread, so the front end logs here.
async fn log_of(work: impl Future<Output = ()>) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    let log =
        tracing_subscriber::fmt().with_ansi(false).with_writer(Mutex::new(file.reopen().unwrap())).finish();
    // With only one subscriber, tracing lets another test's thread turn a line off for all threads.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    let _logging = tracing::subscriber::set_default(log);
    work.await;
    std::fs::read_to_string(file.path()).unwrap()
}

#[tokio::test]
async fn a_refusal_by_a_right_or_a_limit_leaves_a_line_in_the_log() {
    let bed = secured().await;
    let key = user(&bed, "ann", &[Action::Create, Action::Produce]).await;
    let ask = async |action: &str, parameters: Value| call(bed.addr, Some(&key), action, parameters).await;
    let queue = json!({ "QueueName": "q", "Attributes": { "MaximumMessageSize": "1024" } });
    ask("CreateQueue", queue).await.unwrap();
    let entry = |id: u32, bytes| json!({ "Id": id.to_string(), "MessageBody": "x".repeat(bytes) });
    let batch = |entries: Vec<Value>| json!({ "QueueUrl": "q", "Entries": entries });

    let text = log_of(Box::pin(async {
        ask("ReceiveMessage", json!({ "QueueUrl": "q" })).await.unwrap_err();
        ask("SendMessage", json!({ "QueueUrl": "q", "MessageBody": "x".repeat(2000) })).await.unwrap_err();
        ask("SendMessageBatch", batch(vec![entry(0, 1), entry(1, 2000)])).await.unwrap();
        ask("SendMessageBatch", batch((0..11).map(|id| entry(id, 1)).collect())).await.unwrap_err();
        bed.limit_bytes("q", 1).await;
        ask("SendMessage", json!({ "QueueUrl": "q", "MessageBody": "xx" })).await.unwrap_err();
    }))
    .await;

    let lines = Vec::from_iter(text.lines().filter(|line| line.contains("a request was refused")));
    let causes = [
        "no grant to consume q",
        "shorter than 1024",
        "shorter than 1024",
        "You have sent 11",
        "max_bytes is 1",
    ];
    assert_eq!(lines.len(), causes.len(), "{text}");
    for (line, cause) in lines.into_iter().zip(causes) {
        assert!(line.contains(r#"user="ann""#) && line.contains(cause), "{line}");
    }
}

#[tokio::test]
async fn a_wrong_key_leaves_a_line_in_the_log_and_no_secret() {
    let bed = secured().await;
    let key = user(&bed, "ann", &[]).await;
    let secret = key.1.expose_text().unwrap();

    let text = log_of(Box::pin(async {
        for id in [&*key.0, "AKIAIOSFODNN7EXAMPLE", secret] {
            let wrong = (id.to_owned(), "wrong".into());
            call(bed.addr, Some(&wrong), "ListQueues", json!({})).await.unwrap_err();
        }
        call(bed.addr, Some(&key), "ListQueues", json!({})).await.unwrap();
    }))
    .await;

    let lines =
        Vec::from_iter(text.lines().filter(|line| line.contains("WARN") && line.contains("an SQS request")));
    assert_eq!(lines.len(), 3, "{text}");
    assert!([&*key.0, "127.0.0.1", "wrong signature"].iter().all(|part| lines[0].contains(part)), "{text}");
    assert!(lines[1].contains("AKIAIOSFODNN7EXAMPLE") && lines[1].contains("unknown access key"), "{text}");
    assert!(!text.contains(secret));
}

struct SqsClient;

impl Client for SqsClient {
    async fn produce(
        &self,
        addr: SocketAddr,
        login: Option<&Login>,
        topic: &str,
        text: &str,
    ) -> Result<(), Failure> {
        let sent = call(
            addr,
            login.map(|login| &login.access_key),
            "SendMessage",
            json!({ "QueueUrl": topic, "MessageBody": text }),
        );
        Ok(sent.await.map(drop).map_err(|refused| refused.message)?)
    }

    async fn consume(&self, addr: SocketAddr, login: Option<&Login>, topic: &str) -> Result<String, Failure> {
        let call = async |action, parameters| {
            call(addr, login.map(|login| &login.access_key), action, parameters)
                .await
                .map_err(|refused| refused.message)
        };
        let message = call("ReceiveMessage", json!({ "QueueUrl": topic })).await?["Messages"][0].take();
        call("DeleteMessage", json!({ "QueueUrl": topic, "ReceiptHandle": message["ReceiptHandle"] }))
            .await?;
        Ok(message["Body"].as_str().unwrap().to_owned())
    }
}

struct HttpClient;

impl HttpClient {
    fn request(
        method: reqwest::Method,
        addr: SocketAddr,
        login: Option<&Login>,
        path: &str,
    ) -> reqwest::RequestBuilder {
        let request =
            test_support::clean_env::client().request(method, format!("http://{addr}/v1/topics/{path}"));
        login
            .into_iter()
            .fold(request, |request, login| request.bearer_auth(login.token.expose_text().unwrap()))
    }
}

impl Client for HttpClient {
    async fn produce(
        &self,
        addr: SocketAddr,
        login: Option<&Login>,
        topic: &str,
        text: &str,
    ) -> Result<(), Failure> {
        let request = Self::request(reqwest::Method::POST, addr, login, &format!("{topic}/produce"));
        Ok(request.body(text.to_owned()).send().await?.error_for_status().map(drop)?)
    }

    async fn consume(&self, addr: SocketAddr, login: Option<&Login>, topic: &str) -> Result<String, Failure> {
        let request = Self::request(reqwest::Method::GET, addr, login, &format!("{topic}/consume?wait=10s"));
        let message: Value = request.send().await?.error_for_status()?.json().await?;
        let path = format!("{topic}/ack?receipt_handle={}", message["receipt_handle"].as_str().unwrap());
        Self::request(reqwest::Method::POST, addr, login, &path).send().await?.error_for_status()?;
        Ok(message["payload"].as_str().unwrap().to_owned())
    }
}

/// Closes each connection at once.
struct Deaf(Address);

impl FrontEnd for Deaf {
    fn name(&self) -> &str {
        "deaf"
    }

    fn addr(&self) -> &Address {
        &self.0
    }

    async fn serve(self, listener: Listener, _: Broker, stop: Stop) {
        listener.serve(&stop, |_, _| async {}).await;
    }
}

/// Takes the silence of the front end for a success.
struct Trusting;

impl Client for Trusting {
    async fn produce(&self, _: SocketAddr, _: Option<&Login>, _: &str, _: &str) -> Result<(), Failure> {
        Ok(())
    }

    async fn consume(&self, _: SocketAddr, _: Option<&Login>, _: &str) -> Result<String, Failure> {
        Ok(String::new())
    }
}

#[tokio::test]
async fn both_stock_front_ends_pass_the_conformance_suite_and_one_that_loses_messages_does_not() {
    conformance::check(&secured().await.broker, front_end(), SqsClient).await.unwrap();
    conformance::check(&secured().await.broker, Api::new(config().http).unwrap(), HttpClient).await.unwrap();

    let broken = conformance::check(&secured().await.broker, Deaf(Address::loopback(0)), Trusting).await;

    assert!(broken.unwrap_err().to_string().starts_with("rule 1"));
}
