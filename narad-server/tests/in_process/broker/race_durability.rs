//! The bucket keeps a topic exactly if its record says `shared`, whatever else happens to its name at the same time.

use std::{path::Path, sync::Arc, time::Duration};

use narad_bucket::{
    BucketDisk, Local, Options,
    testkit::{Faults, SimBucket},
};
use narad_core::{
    internal::testkit::{CallKind, Failure, Fault, seed},
    runtime::{Runtime, RuntimeOptions},
    testkit::SimDisk,
};
use narad_server::broker::{
    Broker, BrokerError, Consume, NewTopic, PartitionId, Readiness, Topic, TopicEdit, default_plugins,
};
use serde_json::{from_value, json};
use test_support::http_support::config;

use crate::broker::{
    session,
    simulated::{PATIENCE, hold, message, text, until, while_held},
};

struct Machine {
    bucket: SimBucket,
    disk: SimDisk,
    runtime: Runtime,
    broker: Broker,
}

impl Machine {
    async fn new() -> Self {
        Self::open(SimBucket::new(seed(), Faults::default()), SimDisk::new(seed())).await.ready().await
    }

    async fn open(bucket: SimBucket, disk: SimDisk) -> Self {
        let local = Local { disk: Arc::new(disk.process()), dir: "/data".into() };
        let mut options = Options::default();
        options.write_interval = Duration::ZERO;
        let copy = BucketDisk::open(local, Arc::new(bucket.clone()), &"narad".into(), options).await.unwrap();
        let mut options = RuntimeOptions::default();
        options.disk = Arc::new(copy);
        let runtime = Runtime::new(options);
        let broker = Broker::open(runtime.clone(), default_plugins().unwrap(), &config(Path::new("/data")))
            .await
            .unwrap();
        Self { bucket, disk, runtime, broker }
    }

    async fn ready(self) -> Self {
        until(async || matches!(self.broker.readiness().await, Readiness::Ready { .. })).await;
        self
    }

    async fn stop(self) -> (SimBucket, SimDisk) {
        self.broker.close(PATIENCE).await.unwrap();
        self.runtime.disk().replica().unwrap().settled().await.unwrap();
        self.disk.crash_process();
        (self.bucket, self.disk)
    }

    async fn create(&self, name: &str, durability: &str) -> Result<Topic, BrokerError> {
        let settings = from_value(json!({"partitions": 1, "durability": durability})).unwrap();
        session(&self.broker)
            .create_topic(NewTopic { name: name.to_owned(), settings, ..NewTopic::default() })
            .await
    }

    async fn put(&self, payload: &str) {
        session(&self.broker)
            .producer("t")
            .unwrap()
            .append(PartitionId(0), vec![message(payload)])
            .await
            .unwrap();
    }

    /// Adds a message to `t`, and returns what a broker on another machine then delivers.
    async fn survivors(self) -> Result<Vec<String>, BrokerError> {
        self.put("new").await;
        let next = Self::open(self.stop().await.0, SimDisk::new(seed())).await.ready().await;
        let request = Consume { max: 10, max_bytes: 1000, ..Consume::default() };
        let leased = session(&next.broker).consumer("t").unwrap().consume(request).await;
        next.stop().await;
        Ok(leased?.iter().map(text).collect())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_is_created_beside_a_delete_does_not_inherit_its_place() {
    let narad = Machine::new().await;
    let (old, admin) = (narad.create("t", "local").await.unwrap(), session(&narad.broker));

    let gate = hold(&narad.disk, CallKind::Write, "meta.redb");
    let (deleted, created) =
        tokio::join!(admin.delete_topic(&old), while_held(&gate, narad.create("t", "shared")));
    deleted.unwrap();
    if let Err(BrokerError::TopicExists { .. }) = created {
        narad.create("t", "shared").await.unwrap();
    }

    assert_eq!(narad.survivors().await.unwrap(), ["new"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unconfirmed_creation_keeps_others_from_its_name() {
    let narad = Machine::new().await;
    let gate = hold(&narad.disk, CallKind::Write, "meta.redb");
    let first = narad.create("t", "shared").await;

    let second = while_held(&gate, narad.create("t", "local")).await;

    assert!(matches!(first, Err(BrokerError::Unconfirmed)), "{first:?}");
    assert!(matches!(second, Err(BrokerError::TopicExists { .. })), "{second:?}");
    assert_eq!(narad.survivors().await.unwrap(), ["new"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_does_not_undo_a_move_to_the_bucket() {
    let narad = Machine::new().await;
    // The start comes to `t` after all these.
    for number in 0..60 {
        narad.create(&format!("a{number}"), "local").await.unwrap();
    }
    let topic = narad.create("t", "local").await.unwrap();
    let (bucket, disk) = narad.stop().await;
    let edit =
        TopicEdit { settings: from_value(json!({"durability": "shared"})).unwrap(), ..TopicEdit::default() };

    let narad = Machine::open(bucket, disk).await;
    session(&narad.broker).update_topic(&topic, edit).await.unwrap();

    assert_eq!(narad.ready().await.survivors().await.unwrap(), ["new"]);
}

/// Leaves the shared topic `t` outside the bucket. Returns its disk, and a broker on another machine.
async fn left_outside() -> (SimDisk, Machine) {
    let narad = Machine::new().await;
    narad.create("t", "shared").await.unwrap();
    narad.runtime.disk().replica().unwrap().exclude(Path::new("/data/topics/t")).unwrap();
    narad.put("old").await;
    let (bucket, disk) = narad.stop().await;
    (disk, Machine::open(bucket, SimDisk::new(seed())).await.ready().await)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_copies_a_shared_topic_that_lies_outside_the_bucket() {
    let (disk, elsewhere) = left_outside().await;

    let narad = Machine::open(elsewhere.stop().await.0, disk).await.ready().await;

    assert_eq!(narad.survivors().await.unwrap(), ["old", "new"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn such_a_topic_is_in_the_bucket_after_its_loss_was_accepted() {
    let (_, narad) = left_outside().await;
    let admin = session(&narad.broker);

    admin.accept_loss(&admin.topic("t").await.unwrap()).await.unwrap();

    assert_eq!(narad.survivors().await.unwrap(), ["new"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_local_topic_stays_local_in_the_place_of_one_whose_delete_was_interrupted() {
    for before in ["local", "shared"] {
        let narad = Machine::new().await;
        let old = narad.create("t", before).await.unwrap();
        narad.put("old").await;
        narad.disk.inject(Fault::fail(CallKind::Rename, Failure::Io).named("t.*"));
        session(&narad.broker).delete_topic(&old).await.unwrap_err();
        let (bucket, disk) = narad.stop().await;
        let narad = Machine::open(bucket, disk).await.ready().await;

        narad.create("t", "local").await.unwrap();

        let elsewhere = narad.survivors().await;
        assert!(matches!(elsewhere, Err(BrokerError::Missing(_))), "{before}: {elsewhere:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_after_a_delete_does_not_bring_its_directory_back() {
    let narad = Machine::new().await;
    let old = narad.create("t", "shared").await.unwrap();
    narad.put("old").await;

    session(&narad.broker).delete_topic(&old).await.unwrap();
    narad.disk.crash_process();

    let next = Machine::open(narad.bucket.clone(), SimDisk::new(seed())).await.ready().await;
    let found = next.runtime.disk().metadata(Path::new("/data/topics/t"));
    next.stop().await;
    assert!(found.is_err());
}

/// On a disk that ignores case, that directory would be the other topic's.
#[tokio::test(flavor = "multi_thread")]
async fn a_name_that_differs_only_in_case_is_refused_before_its_directory_is_moved() {
    let narad = Machine::new().await;
    let old = narad.create("t", "local").await.unwrap();
    narad.put("old").await;
    narad.disk.inject(Fault::fail(CallKind::Rename, Failure::Io).named("t.*"));
    session(&narad.broker).delete_topic(&old).await.unwrap_err();
    narad.create("T", "local").await.unwrap();

    let refusal = narad.create("t", "local").await.unwrap_err().to_string();

    let found = narad.runtime.disk().metadata(Path::new("/data/topics/t/p00000"));
    narad.stop().await;
    assert!(refusal.contains("letter case") && found.is_ok(), "{refusal}: {found:?}");
}
