//! The journals of a broker with a bucket.

use std::{path::Path, sync::Arc, time::Duration};

use narad_bucket::{
    BucketDisk, Local, Options,
    testkit::{Faults, SimBucket},
};
use narad_core::{
    disk::Disk,
    internal::testkit::seed,
    testkit::{ManualClock, SimDisk},
};
use narad_server::broker::{Readiness, TopicEdit};
use serde_json::json;
use test_support::http_support::config;

use crate::broker::{
    journal::has,
    simulated::{Simulated, message, open_broker, until},
};

/// A broker with a bucket, on the system's clock.
struct Machine {
    narad: Simulated,
    copy: Arc<BucketDisk>,
    bucket: SimBucket,
}

impl Machine {
    async fn start(bucket: SimBucket, disk: SimDisk) -> Self {
        let local = Local { disk: Arc::new(disk.process()), dir: "/data".into() };
        let mut options = Options::default();
        options.write_interval = Duration::ZERO;
        let copy = BucketDisk::open(local, Arc::new(bucket.clone()), &"narad".into(), options).await;
        let copy = Arc::new(copy.unwrap());
        let broker = open_broker(Arc::<BucketDisk>::clone(&copy), &config(Path::new("/data"))).await;
        until(async || matches!(broker.readiness().await, Readiness::Ready { .. })).await;
        let narad =
            Simulated { disk, clock: ManualClock::new(), session: crate::broker::session(&broker), broker };
        Self { narad, copy, bucket }
    }

    async fn with_topic(durability: &str) -> Self {
        let machine = Self::start(SimBucket::new(seed(), Faults::default()), SimDisk::new(seed())).await;
        machine.narad.create("t", json!({"codec": "none", "durability": durability})).await;
        machine
    }

    /// Cuts the power, and starts another broker with the same disk or a new one.
    async fn crash(self, keeps_disk: bool) -> Self {
        self.copy.abandon();
        let (disk, _) = self.narad.cut_power();
        Self::start(self.bucket, if keeps_disk { disk } else { SimDisk::new(seed()) }).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_with_a_bucket_removes_the_marks_that_it_does_not_keep() {
    let marks = Path::new("/data/reached");
    let narad = Simulated::start().await;
    narad.create("t", json!({})).await;
    narad.put("t", message("before")).await;
    let (disk, _) = narad.stop().await;
    disk.metadata(marks).unwrap();

    let machine = Machine::start(SimBucket::new(seed(), Faults::default()), disk).await;

    assert!(machine.narad.disk.metadata(marks).is_err());
    assert_eq!(machine.narad.replayed("t").await, ["=before"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_46_each_answered_message_is_in_the_bucket_with_its_offset() {
    let mut machine = Machine::with_topic("shared").await;
    let mut sent = Vec::new();

    for payload in ["small".to_owned(), "large".repeat(20_000), "small again".to_owned()] {
        machine.narad.put("t", message(&payload)).await;
        machine = machine.crash(false).await;

        sent.push(format!("={payload}"));
        assert!(machine.narad.replayed("t").await == sent, "after message {}", sent.len());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_47_a_local_topic_has_a_journal_of_its_own_until_it_is_shared() {
    let machine = Machine::with_topic("local").await;
    machine.narad.put("t", message("replayed")).await;
    assert!(has(&machine.narad.disk, "/data/journal-local", "replayed"));
    assert!(!has(&machine.narad.disk, "/data/journal", "replayed"));
    let machine = machine.crash(true).await;
    let narad = &machine.narad;
    narad.put("t", message("in a tail")).await;

    let settings = serde_json::from_value(json!({"durability": "shared"})).unwrap();
    let topic = narad.session.topic("t").await.unwrap();
    narad.session.update_topic(&topic, TopicEdit { settings, ..TopicEdit::default() }).await.unwrap();
    narad.put("t", message("afterwards")).await;

    assert!(has(&narad.disk, "/data/journal", "afterwards"));
    assert!(!has(&narad.disk, "/data/journal-local", "afterwards"));
    let mut machine = machine;
    for keeps_disk in [true, false] {
        machine = machine.crash(keeps_disk).await;
        assert_eq!(machine.narad.replayed("t").await, ["=replayed", "=in a tail", "=afterwards"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_05_the_bucket_keeps_the_new_life_of_a_directory_that_is_adopted_after_its_delete() {
    let mut machine = Machine::with_topic("shared").await;
    machine.narad.put("t", message("saved")).await;
    machine.narad.broker.close(Duration::from_secs(30)).await.unwrap();
    let paths = machine.narad.disk.paths().into_iter().filter(|path| path.starts_with("/data/topics/t"));
    let saved: Vec<_> = paths.filter_map(|path| Some((machine.narad.disk.contents(&path)?, path))).collect();
    machine = machine.crash(true).await;
    let narad = &machine.narad;
    narad.put("t", message("deleted")).await;
    narad.session.delete_topic(&narad.session.topic("t").await.unwrap()).await.unwrap();
    until(async || !narad.disk.paths().iter().any(|path| path.starts_with("/data/topics/t"))).await;
    for (bytes, path) in saved {
        narad.disk.plant(path, bytes);
    }

    narad.session.adopt_topic("t", Default::default()).await.unwrap();
    narad.put("t", message("new")).await;

    for keeps_disk in [true, false] {
        machine = machine.crash(keeps_disk).await;
        assert_eq!(machine.narad.replayed("t").await, ["=saved", "=new"]);
    }
}
