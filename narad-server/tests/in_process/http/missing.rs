//! SH-03: a topic or partition whose directory is missing at the start answers 503, until it is back or its loss is
//! accepted.

use std::{
    fs,
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime},
};

use narad_core::{
    disk::{Disk, OsDisk},
    identity::Incarnation,
};
use narad_meta::{MetaStore, RedbMetaStore, Topic, TopicName, TopicSettings};
use serde_json::{Value, json};
use test_support::http_support::{Answer, Narad};

/// The first offset after one accepted loss.
const SECOND_START: u64 = 1 << 32;

#[easy_ext::ext]
impl Narad {
    /// Stops the broker, renames `from` to `to` below the data directory, and starts it again.
    async fn restart_without(self, from: &str, to: &str) -> Self {
        let dir = self.stop().await;
        fs::rename(dir.path().join(from), dir.path().join(to)).unwrap();
        let narad = Self::start_in(dir, |_| ()).await;
        narad.ready().await;
        narad
    }

    fn path(&self, below: &str) -> PathBuf {
        self.dir.path().join(below)
    }

    async fn degraded(&self) -> Vec<String> {
        let ready = self.get("/readyz").await.is(200).json();
        let entries = ready["degraded"].as_array().cloned().unwrap_or_default();
        entries.iter().map(|entry| entry.as_str().unwrap().to_owned()).collect()
    }

    async fn send_to(&self, topic: &str, partition: u32, payload: &str) -> Answer {
        self.post(&format!("/v1/topics/{topic}/produce?partition={partition}"), payload.to_owned()).await
    }

    async fn next(&self, topic: &str, partition: u32) -> Value {
        let path = format!("/v1/topics/{topic}/consume?wait=10s&partition={partition}");
        self.get(&path).await.is(200).json()
    }

    async fn partition(&self, topic: &str, partition: u32) -> Value {
        let path = format!("/v1/topics/{topic}?partition={partition}");
        self.get(&path).await.is(200).json()["partition_stats"][0].clone()
    }
}

#[track_caller]
fn assert_waits(answer: &Answer) {
    assert!(answer.headers.contains_key("retry-after"), "{answer:?}");
    assert!(answer.error(503).contains("narad topic accept-loss orders"), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn sh_03_a_topic_whose_directory_is_missing_is_served_again_once_it_is_back() {
    let narad = Narad::start().await;
    narad.create("orders").await;
    narad.create("unused").await;
    narad.send_to("orders", 1, "first").await.is(202);

    let narad = narad.restart_without("topics/orders", "elsewhere").await;

    let degraded = narad.degraded().await;
    assert!(degraded.iter().any(|entry| entry.starts_with("orders/1: ")), "{degraded:?}");
    assert!(degraded.iter().all(|entry| entry.starts_with("orders/")), "{degraded:?}");
    assert_waits(&narad.post("/v1/topics/orders/produce", "lost?").await);
    assert_waits(&narad.post("/v1/topics/orders/produce/batch", r#"{"messages":[{"payload":1}]}"#).await);
    for query in ["", "?partition=1", "?partition=1&offset=0", "?wait=10s"] {
        assert_waits(&narad.get(&format!("/v1/topics/orders/consume{query}")).await);
    }
    let stats = narad.partition("orders", 1).await;
    assert_eq!(stats["status"], "unavailable");
    assert!(stats["reason"].as_str().unwrap().contains("accept-loss"), "{stats}");
    assert!(!narad.path("topics/orders").exists(), "it would be in the way");
    narad.send_to("unused", 0, "it never had a message").await.is(202);

    fs::rename(narad.path("elsewhere"), narad.path("topics/orders")).unwrap();

    assert_eq!(narad.next("orders", 1).await["payload"], "first");
    assert_eq!(narad.degraded().await, [""; 0]);
    narad.post("/v1/topics/orders/produce", "and on").await.is(202);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sh_03_a_partition_whose_directory_is_missing_waits_alone() {
    let narad = Narad::start().await;
    narad.create("orders").await;
    for partition in [0, 1] {
        narad.send_to("orders", partition, "first").await.is(202);
    }

    let narad = narad.restart_without("topics/orders/p00000", "elsewhere").await;

    let degraded = narad.degraded().await;
    assert!(matches!(&*degraded, [only] if only.starts_with("orders/0: ")), "{degraded:?}");
    assert_waits(&narad.send_to("orders", 0, "to it").await);
    assert_waits(&narad.get("/v1/topics/orders/consume?partition=0").await);
    assert_eq!(narad.next("orders", 1).await["payload"], "first");
    narad.send_to("orders", 2, "it never had a message").await.is(202);

    fs::rename(narad.path("elsewhere"), narad.path("topics/orders/p00000")).unwrap();

    narad.send_to("orders", 0, "second").await.is(202);
    assert_eq!(narad.next("orders", 0).await["payload"], "first");
    assert_eq!(narad.next("orders", 0).await["payload"], "second");
    assert_eq!(narad.degraded().await, [""; 0]);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sh_03_after_an_accepted_loss_messages_get_offsets_that_none_had() {
    let narad = Narad::start().await;
    narad.create("orders").await;
    narad.create("copies").await;
    narad.post("/v1/topics/orders/children", r#"{"child":"copies"}"#).await.is(200);
    narad.send_to("orders", 0, "lost").await.is(202);
    assert_eq!(narad.next("copies", 0).await["payload"], "lost");
    let mut narad = narad.restart_without("topics/orders", "elsewhere").await;

    // The second call changes nothing.
    for _ in 0..2 {
        let accepted = narad.post("/v1/topics/orders/accept-loss", "").await.is(200).json();
        assert_eq!(accepted["name"], "orders");
    }

    assert_eq!(narad.degraded().await, [""; 0]);
    narad.send_to("orders", 0, "new").await.is(202);
    for _ in 0..2 {
        let message = narad.next("orders", 0).await;
        assert_eq!((&message["payload"], &message["offset"]), (&json!("new"), &json!(SECOND_START)));
        let stats = narad.partition("orders", 0).await;
        assert_eq!((&stats["lag_messages"], &stats["oldest_offset"]), (&json!(1), &json!(SECOND_START)));
        let metrics =
            narad.until("/metrics", |answer| answer.text.contains("narad_fanout_committed_total")).await;
        let counted = |name: &str| {
            let lines = metrics.text.lines().filter(|line| line.starts_with(name));
            lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum::<f64>()
        };
        for gap in ["narad_fanout_child_dropped_messages", "narad_consumer_dropped_messages"] {
            assert_eq!(counted(gap), 0.0, "{gap}");
        }
        narad.settle("orders", &message, "extend=0").await.is(204);
        let dir = narad.stop().await;
        narad = Narad::start_in(dir, |_| ()).await;
        narad.ready().await;
    }
    let copy =
        narad.until("/v1/topics/copies/consume?partition=0&offset=1", |answer| answer.status == 200).await;
    assert_eq!(copy.json()["payload"], "new");
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sh_03_a_consumer_that_knew_the_lost_messages_goes_on_behind_the_gap() {
    let narad = Narad::start().await;
    narad.create("orders").await;
    narad.send_to("orders", 0, "lost").await.is(202);
    // After a stop, the journal no longer has the message.
    let narad = Narad::start_in(narad.stop().await, |_| ()).await;
    narad.ready().await;
    narad.next("orders", 0).await;
    // Taken away while it is in use: the broker may write a file between two steps.
    while narad.path("topics/orders").exists() {
        let _ = fs::remove_dir_all(narad.path("topics/orders"));
    }

    narad.post("/v1/topics/orders/accept-loss", "").await.is(200);

    narad.send_to("orders", 0, "new").await.is(202);
    let message = narad.next("orders", 0).await;
    assert_eq!((&message["payload"], &message["offset"]), (&json!("new"), &json!(SECOND_START)));
    let metrics = narad.get("/metrics").await.text;
    let dropped = metrics.lines().filter(|line| line.starts_with("narad_consumer_dropped_messages"));
    assert!(dropped.into_iter().all(|line| line.ends_with(" 0")), "{metrics}");
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sh_03_an_adopted_topic_without_its_directory_has_lost_it() {
    let narad = Narad::start().await;
    narad.ready().await;
    fs::create_dir_all(narad.path("topics/orders/p00000")).unwrap();
    narad.post("/v1/directories/orders/adopt", r#"{"partitions":3,"retention_ms":3600000}"#).await.is(201);

    let narad = narad.restart_without("topics/orders", "elsewhere").await;

    assert_waits(&narad.post("/v1/topics/orders/produce", "x").await);
    narad.stop().await;
}

/// Creates a metastore with a topic whose record is from before histories were kept.
async fn with_an_old_record(dir: &tempfile::TempDir, created_at_ms: i64) {
    let disk: Arc<dyn Disk> = Arc::new(OsDisk);
    let meta = RedbMetaStore::open(disk, &dir.path().join("meta")).unwrap();
    let mut topic = Topic::new(
        TopicName::new("orders").unwrap(),
        Incarnation::new(7),
        TopicSettings::default(),
        created_at_ms,
    );
    topic.history = None;
    meta.create_topic(topic).await.unwrap();
    meta.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sh_03_the_first_start_after_an_upgrade_learns_which_partitions_have_messages() {
    let dir = tempfile::tempdir().unwrap();
    with_an_old_record(&dir, 0).await;
    fs::create_dir_all(dir.path().join("topics/orders/p00000")).unwrap();
    let narad = Narad::start_in(dir, |_| ()).await;
    narad.ready().await;
    assert_eq!(narad.degraded().await, [""; 0]);
    narad.send_to("orders", 0, "first").await.is(202);

    let narad = narad.restart_without("topics/orders/p00000", "elsewhere").await;

    assert_waits(&narad.get("/v1/topics/orders/consume?partition=0").await);
    narad.send_to("orders", 1, "it never had a message").await.is(202);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sh_03_a_topic_of_an_earlier_version_without_any_directory_has_lost_it() {
    let dir = tempfile::tempdir().unwrap();
    with_an_old_record(&dir, 0).await;

    let narad = Narad::start_in(dir, |_| ()).await;
    narad.ready().await;

    assert_eq!(narad.degraded().await.len(), 3);
    assert_waits(&narad.post("/v1/topics/orders/produce", "x").await);
    narad.post("/v1/topics/orders/accept-loss", "").await.is(200);
    narad.send_to("orders", 0, "new").await.is(202);
    assert_eq!(narad.next("orders", 0).await["offset"], json!(SECOND_START));
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sh_03_a_record_without_a_history_from_the_last_run_of_a_later_release_was_adopted() {
    // The last run began at 2 s. An older record is from 4db3d01.
    for (created_at_ms, status) in [(1500, 202), (2500, 503)] {
        let narad = Narad::start().await;
        narad.create("with-a-history").await;
        let dir = narad.stop().await;
        with_an_old_record(&dir, created_at_ms).await;
        fs::create_dir(dir.path().join("ingress/old-1")).unwrap();
        fs::write(dir.path().join("ingress/old-1/checkpoint"), [0; 8]).unwrap();
        for (name, second) in [("ingress", 1), ("LOCK", 2)] {
            let time = SystemTime::UNIX_EPOCH + Duration::from_secs(second);
            fs::File::open(dir.path().join(name)).unwrap().set_modified(time).unwrap();
        }

        let narad = Narad::start_in(dir, |_| ()).await;
        narad.ready().await;

        narad.send_to("orders", 0, "new").await.is(status);
        narad.stop().await;
    }
}
