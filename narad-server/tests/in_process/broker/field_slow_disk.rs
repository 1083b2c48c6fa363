//! Fsyncs that hang must not block the whole API. Health is answered within a tenth of a second, other topics work, and
//! no unsynced message is acknowledged.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use narad_core::{
    internal::testkit::{CallKind, Fault, Gate, seed},
    testkit::SimDisk,
};
use narad_server::broker::Broker;
use reqwest::{Client, Method, Response};
use test_support::clean_env;

use crate::broker::simulated::{JOURNAL, open_broker, serve_api};

/// Longer than anything that a test waits for.
const BOUND: Duration = Duration::from_secs(30);

/// Returns a payload that is not JSON, so that it is returned as a string.
fn text(n: u32) -> String {
    format!("message {n}")
}

/// The HTTP API of a broker whose logs are on a simulated disk.
struct Api {
    disk: SimDisk,
    client: Client,
    url: String,
    broker: Broker,
    _dir: tempfile::TempDir,
}

impl Api {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        // The metadata are on a real file system.
        std::fs::create_dir(dir.path().join("meta")).unwrap();
        let config = test_support::http_support::config(dir.path());
        let disk = SimDisk::new(seed());
        let broker = open_broker(Arc::new(disk.clone()), &config).await;
        let url = serve_api(&broker, config.http).await;
        let api = Self { disk, client: clean_env::client(), url, broker, _dir: dir };
        while api.send(Method::GET, "/readyz", "").await.status() != 200 {
            tokio::task::yield_now().await;
        }
        api
    }

    async fn send(&self, method: Method, path: &str, body: impl Into<reqwest::Body>) -> Response {
        let asked = self.client.request(method, format!("{}{path}", self.url)).body(body).send();
        tokio::time::timeout(BOUND, asked).await.unwrap_or_else(|_| panic!("{path} hangs")).unwrap()
    }

    async fn expect(
        &self,
        status: u16,
        method: Method,
        path: &str,
        body: impl Into<reqwest::Body>,
    ) -> String {
        let answer = self.send(method, path, body).await;
        let found = answer.status();
        let text = answer.text().await.unwrap();
        assert_eq!(found, status, "{path}: {text}");
        text
    }

    async fn create(&self, topic: &str) {
        self.expect(201, Method::POST, "/v1/topics", format!("{{\"name\":\"{topic}\"}}")).await;
    }

    async fn produce(&self, topic: &str, partition: u32, payload: impl Into<String>) {
        let path = format!("/v1/topics/{topic}/produce?partition={partition}");
        self.expect(202, Method::POST, &path, payload.into()).await;
    }

    /// Leases and acks the next message, waiting for it if needed.
    async fn take(&self, topic: &str) -> String {
        let text = self.expect(200, Method::GET, &format!("/v1/topics/{topic}/consume?wait=10s"), "").await;
        let message: serde_json::Value = serde_json::from_str(&text).unwrap();
        let handle = message["receipt_handle"].as_str().unwrap();
        self.expect(204, Method::POST, &format!("/v1/topics/{topic}/ack?receipt_handle={handle}"), "").await;
        message["payload"].as_str().unwrap().to_owned()
    }

    /// Asserts that health is answered within a tenth of a second, in the best of a few attempts.
    async fn assert_healthy(&self) {
        let mut quickest = Duration::MAX;
        for _ in 0..5 {
            let asked = Instant::now();
            self.expect(200, Method::GET, "/healthz", "").await;
            quickest = quickest.min(asked.elapsed());
        }
        assert!(quickest < Duration::from_millis(100), "health took {quickest:?}");
    }

    /// Waits until a sync hangs at the gate.
    async fn hangs_at(&self, gate: &Gate) {
        let gate = gate.clone();
        tokio::task::spawn_blocking(move || gate.wait_for(1)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_13_a_partition_whose_fsync_hangs_holds_up_neither_health_nor_other_topics() {
    let api = Arc::new(Api::start().await);
    for topic in ["slow", "other"] {
        api.create(topic).await;
    }
    let gate = Gate::new();
    api.produce("slow", 0, "opens the partition").await;
    api.take("slow").await;
    api.disk.inject(Fault::hold(CallKind::SyncData, &gate).named("slow/p00000/*.log"));
    // A large message goes straight to its partition.
    let large = "hangs".repeat(20_000);
    let produce = tokio::spawn({
        let (api, large) = (Arc::clone(&api), large.clone());
        async move { api.produce("slow", 0, large).await }
    });
    api.hangs_at(&gate).await;
    for n in 0..5 {
        api.assert_healthy().await;
        api.produce("other", n % 3, text(n)).await;
        assert_eq!(api.take("other").await, text(n));
        // The slow topic's other partitions are not delayed.
        api.produce("slow", 1 + n % 2, format!("beside {n}")).await;
        assert_eq!(api.take("slow").await, format!("beside {n}"));
    }
    api.expect(200, Method::GET, "/metrics", "").await;
    api.expect(200, Method::GET, "/readyz", "").await;
    api.expect(200, Method::GET, "/v1/topics/slow", "").await;
    api.expect(204, Method::GET, "/v1/topics/slow/consume?partition=0&wait=0s", "").await;
    api.create("new").await;
    assert!(!produce.is_finished(), "acknowledged before the sync");
    gate.open();
    produce.await.unwrap();
    assert_eq!(api.take("slow").await, large);
    api.broker.close(BOUND).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_journal_whose_fsync_hangs_acknowledges_nothing_and_holds_up_neither_health_nor_consumes() {
    let api = Arc::new(Api::start().await);
    api.create("t").await;
    for n in 0..5 {
        api.produce("t", 0, text(n)).await;
    }
    assert_eq!(api.take("t").await, text(0));
    let gate = Gate::new();
    api.disk.inject(Fault::hold(CallKind::SyncData, &gate).named(JOURNAL));
    let produces: Vec<_> = (0..100)
        .map(|n| {
            let api = Arc::clone(&api);
            tokio::spawn(async move { api.produce("t", n % 3, format!("late {n}")).await })
        })
        .collect();
    api.hangs_at(&gate).await;
    for n in 1..5 {
        api.assert_healthy().await;
        assert_eq!(api.take("t").await, text(n));
    }
    assert!(produces.iter().all(|produce| !produce.is_finished()), "acknowledged before the sync");
    api.expect(200, Method::GET, "/v1/topics/t/consume?partition=0&offset=3", "").await;
    api.expect(200, Method::GET, "/readyz", "").await;
    gate.open();
    for produce in produces {
        produce.await.unwrap();
    }
    let mut late = Vec::new();
    for _ in 0..100 {
        late.push(api.take("t").await);
    }
    late.sort();
    late.dedup();
    assert_eq!(late.len(), 100);
    api.broker.close(BOUND).await.unwrap();
}
