//! The ways to the front end: URLs of queues behind proxies, and health checks.

use std::sync::Arc;

use narad_core::{
    internal::testkit::{CallKind, Fault, Gate, seed},
    runtime::{Runtime, RuntimeOptions},
    testkit::SimDisk,
};
use narad_server::{
    broker::{Broker, Message, NewTopic, PartitionId, default_plugins, settings::BrokerSettings},
    security::{Access, Caller},
};
use serde_json::json;

use crate::sqs::support::{Bed, PATIENCE, Sqs, config, front_end_at, outcome, until};

/// Returns what comes before the account in the URL of the queue `q`.
async fn endpoint(sqs: &Sqs, path: &str, headers: &str) -> String {
    let mut request = sqs.http.post(sqs.url(path)).header("x-amz-target", "AmazonSQS.GetQueueUrl");
    for (name, value) in headers.split(" | ").filter_map(|header| header.split_once(": ")) {
        request = request.header(name, value);
    }
    let answer = outcome(request.body(r#"{"QueueName":"q"}"#).send().await.unwrap()).await.unwrap();
    answer["QueueUrl"].as_str().unwrap().strip_suffix("/000000000000/q").unwrap().to_owned()
}

#[tokio::test]
async fn sq_03_a_url_has_the_scheme_host_port_and_path_that_the_client_used() {
    let bed = Bed::start().await;
    bed.create("q", json!({})).await;

    for (path, headers, expected) in [
        ("/", "host: 127.0.0.1", "http://127.0.0.1:PORT"),
        ("//", "host: localhost", "http://localhost:PORT"),
        ("/", "host: localhost | x-forwarded-for: 127.0.0.1", "http://localhost"),
        ("/", "host: a.example", "http://a.example"),
        ("/sqs/", "host: a.example:81", "http://a.example:81/sqs"),
        ("/sqs/123456789012/other", "host: [::1]:81", "http://[::1]:81/sqs"),
        ("/", "host: a.example | x-forwarded-port: 81", "http://a.example:81"),
        ("/", "host: a.example:81 | x-forwarded-port: 80", "http://a.example:81"),
        (
            "/",
            "host: a.example | x-forwarded-port: 443 | x-forwarded-proto: https, http",
            "https://a.example",
        ),
        ("/", "x-forwarded-host: a.example:81 | x-forwarded-prefix: /sqs/", "http://a.example:81/sqs"),
        ("/sqs", "x-forwarded-host: a.example | x-forwarded-prefix: /sqs", "http://a.example/sqs"),
        ("/", "forwarded: for=_a;Host=\"a.example:81\";proto=https, host=b", "https://a.example:81"),
    ] {
        let expected = expected.replace("PORT", &bed.addr.port().to_string());
        assert_eq!(endpoint(&bed, path, headers).await, expected, "{path} with {headers}");
    }
}

#[tokio::test]
async fn sq_03_a_setting_names_another_endpoint() {
    let bed = Bed::start().await;
    bed.create("q", json!({})).await;

    let sqs = Sqs::serve(&bed.broker, front_end_at("https://a.example:8443/sqs/").unwrap()).await;

    assert_eq!(endpoint(&sqs, "/sqs", "x-forwarded-host: b.example").await, "https://a.example:8443/sqs");
    for bad in [
        "a.example",
        "ftp://a.example",
        "http://u:p@a.example",
        "http://a.example?x",
        "http://a:99999",
        "http://:1",
    ] {
        assert!(front_end_at(bad).is_none(), "{bad}");
    }
}

#[tokio::test]
async fn a_health_check_needs_no_key_and_follows_the_readiness_of_the_broker() {
    let (disk, gate) = (SimDisk::new(seed()), Gate::new());
    let open = async || {
        let (mut options, mut settings) = (RuntimeOptions::default(), BrokerSettings::from(&config()));
        (options.disk, settings.access) = (Arc::new(disk.process()), Access::Users);
        Broker::open(Runtime::new(options), default_plugins().unwrap(), settings).await.unwrap()
    };
    let first = open().await;
    let session = first.session(Caller::anybody());
    session.create_topic(NewTopic { name: "q".into(), ..NewTopic::default() }).await.unwrap();
    let message = Message { payload: "x".into(), ..Message::default() };
    session.producer("q").unwrap().append(PartitionId(0), vec![message]).await.unwrap();
    first.close(PATIENCE).await.unwrap();
    disk.inject(Fault::hold(CallKind::Read, &gate).named("00000000000000000000.log").onwards());
    let broker = open().await;
    let sqs = Sqs::on(&broker).await;
    let status = async |path: &str| sqs.http.get(sqs.url(path)).send().await.unwrap().status().as_u16();

    let starting = [status("/healthz").await, status("/readyz").await, status("/health").await];
    gate.open();
    until(async || status("/readyz").await == 200).await;

    assert_eq!(starting, [200, 503, 503]);
    assert_eq!(status("/health").await, 200);
    assert_eq!(status("/health?Action=ReceiveMessage").await, 403);
}
