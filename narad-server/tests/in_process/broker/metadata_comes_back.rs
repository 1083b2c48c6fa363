//! Tests a broker whose metastore fails: the responses to clients, the report of `/readyz`, and that no message is
//! lost.

use std::{path::PathBuf, sync::Arc, time::Duration};

use narad_core::{
    clock::{Clock, SystemClock},
    disk::Disk,
    internal::testkit::{CallKind, Failure, Fault},
    runtime::{Runtime, RuntimeOptions},
    testkit::SimDisk,
};
use narad_meta::UpTo;
use narad_server::{
    broker::{Broker, BrokerError, ChildOf, NewTopic, TopicEdit, default_plugins},
    config::{Config, Overrides, load},
};
use reqwest::{Client, Method};
use serde_json::Value;

use crate::broker::{
    session,
    simulated::{SECOND, Simulated, hold, message, serve_api, until},
};

const FILE: &str = "/data/meta/meta.redb";

fn config() -> Config {
    let data_dir = Some(PathBuf::from("/data"));
    load(&Overrides { dev: true, data_dir, ..Overrides::default() }, []).unwrap().0
}

async fn open(disk: &SimDisk) -> Result<Broker, BrokerError> {
    open_by(disk, Arc::new(SystemClock::new())).await
}

async fn open_by(disk: &SimDisk, clock: Arc<dyn Clock>) -> Result<Broker, BrokerError> {
    let mut options = RuntimeOptions::default();
    (options.disk, options.clock) = (Arc::new(disk.process()), clock);
    Broker::open(Runtime::new(options), default_plugins().unwrap(), &config()).await
}

/// The HTTP API of a broker on a simulated disk.
struct Api {
    client: Client,
    url: String,
    broker: Broker,
}

impl Api {
    async fn start(disk: &SimDisk) -> Self {
        let broker = open(disk).await.unwrap();
        let url = serve_api(&broker, config().http).await;
        let api = Self {
            client: test_support::clean_env::client_builder()
                .timeout(Duration::from_secs(30))
                .build()
                .unwrap(),
            url,
            broker,
        };
        while api.send(Method::GET, "/readyz", "").await.0 != 200 {
            tokio::task::yield_now().await;
        }
        api
    }

    /// Sends a request. Returns the status, whether `Retry-After` was given, and the body.
    async fn send(&self, method: Method, path: &str, body: &'static str) -> (u16, bool, Value) {
        let answer =
            self.client.request(method, format!("{}{path}", self.url)).body(body).send().await.unwrap();
        let (status, retry) = (answer.status().as_u16(), answer.headers().contains_key("retry-after"));
        (status, retry, serde_json::from_slice(&answer.bytes().await.unwrap()).unwrap_or_default())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_that_cannot_be_opened_again_are_503_and_said_by_readyz_until_they_can() {
    let disk = SimDisk::new(1);
    let api = Api::start(&disk).await;
    let (status, ..) = api.send(Method::POST, "/v1/topics", r#"{"name":"t"}"#).await;
    assert_eq!(status, 201);
    // The first message of a partition is noted in the metadata.
    // After that change, the next request reads the topic again.
    for payload in ["first", "second", "third"] {
        let (status, ..) = api.send(Method::POST, "/v1/topics/t/produce?partition=0", payload).await;
        assert_eq!(status, 202);
    }

    let failing = [CallKind::SyncData, CallKind::Lock]
        .map(|kind| disk.inject(Fault::fail(kind, Failure::Io).named("meta.redb").onwards()));
    let (status, _, body) = api.send(Method::POST, "/v1/topics", r#"{"name":"u"}"#).await;
    assert_eq!(status, 500, "whether it was made is not known: {body}");
    for (method, path) in [(Method::GET, "/v1/topics"), (Method::DELETE, "/v1/topics/u")] {
        let (status, retry, body) = api.send(method, path, "").await;
        assert!(status == 503 && retry, "{path}: {status}");
        assert!(body["error"].as_str().unwrap().contains(FILE), "{body}");
    }
    let (status, _, body) = api.send(Method::GET, "/readyz", "").await;
    assert_eq!(status, 200);
    assert!(body["degraded"][0].as_str().unwrap().contains("meta.redb"), "{body}");
    let (status, ..) = api.send(Method::POST, "/v1/topics/t/produce?partition=0", "x").await;
    assert_eq!(status, 202, "a partition that is known takes messages all the same");

    failing.into_iter().for_each(|fault| disk.remove_fault(fault));
    let is_ready = async {
        while api.send(Method::GET, "/readyz", "").await.2 != serde_json::json!({"status": "ready"}) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), is_ready).await.expect("nothing is degraded any more");
    let (status, ..) = api.send(Method::POST, "/v1/topics", r#"{"name":"v"}"#).await;
    assert_eq!(status, 201);
    let (status, ..) = api.send(Method::GET, "/v1/topics/t/consume?wait=10s", "").await;
    assert_eq!(status, 200);
    api.broker.close(Duration::from_secs(10)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_without_a_sound_registry_is_refused_and_removes_nothing() {
    let disk = SimDisk::new(1);
    let api = Api::start(&disk).await;
    api.send(Method::POST, "/v1/topics", r#"{"name":"t"}"#).await;
    let (status, ..) = api.send(Method::POST, "/v1/topics/t/produce?partition=0", "x").await;
    assert_eq!(status, 202);
    api.broker.close(Duration::from_secs(10)).await.unwrap();
    let good = disk.contents(FILE).unwrap();

    let half = good[..good.len() / 8 * 4].to_vec();
    for damaged in [Vec::new(), vec![0; good.len()], half, good[..good.len() - 4096].to_vec()] {
        let fork = disk.fork();
        fork.alter(FILE, |bytes| bytes.clone_from(&damaged));
        let before = fork.paths();
        let error = open(&fork).await.map(drop).unwrap_err().to_string();
        assert!(error.contains(FILE), "{} bytes: {error}", damaged.len());
        assert_eq!(fork.paths(), before, "{} bytes", damaged.len());
        fork.alter(FILE, |bytes| bytes.clone_from(&good));
        let api = Api::start(&fork).await;
        let (status, ..) = api.send(Method::GET, "/v1/topics/t/consume?wait=10s", "").await;
        assert_eq!(status, 200, "the message is still there once the file is restored");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_without_metadata_is_refused_even_if_the_journal_cannot_be_listed() {
    let narad = Simulated::start().await;
    narad.create("t", serde_json::json!({})).await;
    narad.put("t", message("x")).await;
    let (disk, _) = narad.stop().await;
    disk.remove_file(FILE.as_ref()).unwrap();

    disk.inject(Fault::fail(CallKind::List, Failure::Io).named("journal"));

    for reason in ["/data/journal", "the metadata are gone"] {
        let error = open(&disk).await.map(drop).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_22_the_use_of_a_group_is_stored_after_a_failed_attempt() {
    let narad = Simulated::start().await;
    narad.create("t", serde_json::json!({})).await;
    narad.take("t", "g").await;
    let (disk, clock) = narad.stop().await;
    let narad = Simulated::start_with(disk, clock, |settings| settings.topic.group_expiry_ms = 1000).await;
    let fault = narad.disk.inject(Fault::fail(CallKind::Write, Failure::Io).named("meta.redb"));

    narad.clock.advance(60 * SECOND);
    narad.take("t", "g").await;

    until(async || narad.disk.fired(fault) == 1).await;
    until(async || {
        let after_a_crash = Simulated::start_on(narad.disk.fork(), narad.clock.clone()).await;
        let groups = after_a_crash.consumer("t", "").groups().await.unwrap();
        after_a_crash.stop().await;
        groups[0].last_active_ms == narad.clock.unix_ms()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_22_a_group_serves_no_consumer_while_its_expiry_is_being_stored() {
    let (disk, clock) = Simulated::start().await.stop().await;
    let narad = Simulated::start_with(disk, clock, |settings| settings.topic.group_expiry_ms = 1000).await;
    narad.create("t", serde_json::json!({})).await;
    narad.take("t", "g").await;
    let gate = hold(&narad.disk, CallKind::SyncData, "meta.redb");

    narad.clock.advance(2 * SECOND);
    until(async || gate.arrived() > 0).await;
    let consumed = narad.consumer("t", "g").consume(Default::default()).await;
    gate.open();

    assert!(consumed.unwrap_err().to_string().contains("group g is expiring"));
}

/// A clock that slows down the store's threads.
#[derive(Debug, Default)]
struct SlowThreads(SystemClock);

impl Clock for SlowThreads {
    fn unix_ms(&self) -> i64 {
        self.0.unix_ms()
    }

    fn monotonic(&self) -> Duration {
        if std::thread::current().name() == Some("narad-reaper") {
            std::thread::sleep(Duration::from_millis(50));
        }
        self.0.monotonic()
    }
}

/// An immediate retry must not find the lock still held by a thread of the failed attempt.
#[tokio::test(flavor = "multi_thread")]
async fn a_start_that_fails_has_given_the_directory_back_when_it_says_so() {
    let disk = SimDisk::new(1);
    let open = || open_by(&disk, Arc::new(SlowThreads::default()));
    // First the metadata fail to open, then the journal.
    for (kind, failing) in [(CallKind::Lock, "meta.redb"), (CallKind::List, "journal")] {
        let fault = disk.inject(Fault::fail(kind, Failure::Io).named(failing).onwards());
        for attempt in 1..=2 {
            let error = open().await.map(drop).expect_err(failing);
            assert!(error.to_string().contains(failing), "{failing}, attempt {attempt}: {error}");
        }
        disk.remove_fault(fault);
        open().await.unwrap().close(Duration::from_secs(10)).await.unwrap();
    }
}

/// A broker that is closed before its partitions are open leaves nothing running.
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_is_closed_while_it_starts_is_gone() {
    let disk = SimDisk::new(1);
    let broker = open(&disk).await.unwrap();
    for name in ["t", "u"] {
        session(&broker)
            .create_topic(NewTopic { name: name.to_owned(), ..NewTopic::default() })
            .await
            .unwrap();
    }
    broker.close(Duration::from_secs(10)).await.unwrap();
    for _ in 0..20 {
        // Everything that remains of the broker holds a reference to this clock.
        let clock = Arc::new(SystemClock::new());
        let held = Arc::downgrade(&clock);
        let broker = open_by(&disk, clock).await.unwrap();
        broker.close(Duration::from_secs(10)).await.unwrap();
        drop(broker);
        // Tasks that still run after the drop end by themselves.
        let gone = async {
            while held.strong_count() > 0 {
                tokio::task::yield_now().await
            }
        };
        tokio::time::timeout(Duration::from_secs(10), gone).await.expect("it is gone");
    }
}

/// The check of a caller's rights comes before the change. In between, the name may pass to another topic.
#[tokio::test]
async fn what_was_allowed_for_a_topic_is_not_done_to_the_next_one_of_its_name() {
    let disk = SimDisk::new(1);
    let broker = open(&disk).await.unwrap();
    let new = |name: &str| NewTopic { name: name.to_owned(), ..NewTopic::default() };
    let (before, other) = (
        session(&broker).create_topic(new("t")).await.unwrap(),
        session(&broker).create_topic(new("u")).await.unwrap(),
    );
    session(&broker).delete_topic(&before).await.unwrap();
    let now = session(&broker).create_topic(new("t")).await.unwrap();

    let mut edit = TopicEdit::default();
    edit.settings.retention_ms = Some(UpTo::ZERO);
    let child = NewTopic { parent: Some(ChildOf { parent: before.clone(), delay_ms: 0 }), ..new("v") };
    let refused = [
        session(&broker).delete_topic(&before).await.err(),
        session(&broker).update_topic(&before, edit).await.err(),
        session(&broker).attach(&before, &other, 0).await.err(),
        session(&broker).attach(&other, &before, 0).await.err(),
        session(&broker).create_topic(child).await.err(),
    ];
    for (nth, error) in refused.into_iter().enumerate() {
        assert!(matches!(error, Some(BrokerError::NoTopic(name)) if name == "t"), "{nth}");
    }
    assert_eq!(session(&broker).topic("t").await.unwrap(), now);
    broker.close(Duration::ZERO).await.unwrap();
}
