//! How messages get into their lanes, and how long they stay there.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use narad_core::{
    identity::Incarnation,
    internal::{
        encode_watermark,
        testkit::{CallKind, Failure, Fault, Gate, seed},
    },
    plugin::{CommitWait, NextCommit, SyncDecision, SyncPolicy, Unsynced},
    testkit::SimDisk,
};
use narad_produce_log::Staged;
use parking_lot::Mutex;

use crate::support::{BOUND, ID, PRODUCE_LOG, SEGMENT, message, open, quick, spawn, texts, until};

const LOG_SEGMENT: &str = "produce/*.log";

#[tokio::test(flavor = "multi_thread")]
async fn the_produce_log_is_not_read_while_there_is_room() {
    let disk = SimDisk::new(seed());
    let (produce_log, fake) = open(&disk, quick()).await;
    let gate = Gate::new();
    disk.inject(Fault::hold(CallKind::SyncData, &gate).named(SEGMENT).at(1));
    for n in 0..20 {
        produce_log.produce(vec![message(0, n.to_string())]).await.unwrap();
    }

    disk.inject(Fault::fail(CallKind::Read, Failure::Io).named(LOG_SEGMENT).onwards());
    gate.open();

    assert_eq!(fake.wait_for("orders", ID, 0, 20).await.len(), 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_message_keeps_nothing_of_its_request() {
    let disk = SimDisk::new(seed());
    let (produce_log, _fake) = open(&disk, quick()).await;
    let gate = Gate::new();
    disk.inject(Fault::hold(CallKind::SyncData, &gate).named(SEGMENT).at(1));
    let body = Bytes::from(vec![b'x'; 1 << 20]);

    produce_log.produce(vec![Staged { payload: body.slice(..10), ..message(0, "") }]).await.unwrap();

    until("the end of the body", || body.is_unique()).await;
    assert_eq!(produce_log.backlog(), 1);
    gate.open();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_enters_its_lane_although_its_producer_has_gone() {
    let disk = SimDisk::new(seed());
    let (produce_log, fake) = open(&disk, quick()).await;
    let gate = Gate::new();
    disk.inject(Fault::hold(CallKind::SyncData, &gate).named(LOG_SEGMENT).at(1));
    let producer = spawn(&produce_log, vec![message(0, "gone")]);
    until("the held fsync", || gate.arrived() == 1).await;

    producer.abort();
    assert!(producer.await.unwrap_err().is_cancelled());
    gate.open();

    assert_eq!(texts(&fake.wait_for("orders", ID, 0, 1).await), ["gone"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_comes_while_all_memory_is_full_follows_in_order_and_nothing_overtakes_it() {
    let (disk, mut options) = (SimDisk::new(seed()), quick());
    (options.memory_records, options.parallel_commits) = (16, 1);
    let (produce_log, fake) = open(&disk, options).await;
    let gate = Gate::new();
    disk.inject(Fault::hold(CallKind::SyncData, &gate).named(SEGMENT).at(1));
    produce_log.produce(vec![message(0, "holds the only slot")]).await.unwrap();
    until("the held fsync", || gate.arrived() == 1).await;
    for n in 0..10 {
        produce_log
            .produce((1..=20).map(|partition| message(partition, n.to_string())).collect())
            .await
            .unwrap();
    }
    // This partition's lane is still empty.
    produce_log.produce(vec![message(21, "first")]).await.unwrap();
    fake.answers_at_once();
    produce_log.produce(vec![message(21, "x".repeat(100_000))]).await.unwrap();
    assert_eq!(produce_log.backlog(), 203);
    assert!(!produce_log.is_clear_of(ID));

    gate.open();
    produce_log.clear_of(ID).await;

    for partition in 1..=20 {
        assert_eq!(fake.payloads("orders", ID, partition).concat(), "0123456789");
    }
    produce_log.close(BOUND).await;
    assert_eq!(fake.payloads("orders", ID, 21)[0], "first");
    assert_eq!(disk.contents(format!("{PRODUCE_LOG}/checkpoint")).unwrap(), encode_watermark(203.into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_does_not_wait_behind_all_partitions_of_another() {
    let (disk, mut options) = (SimDisk::new(seed()), quick());
    options.parallel_commits = 1;
    let (produce_log, fake) = open(&disk, options).await;
    let (first, later, other) = (Gate::new(), Gate::new(), Incarnation::new(99));
    disk.inject(Fault::hold(CallKind::SyncData, &first).named("p00*/*.log").at(1));
    disk.inject(Fault::hold(CallKind::SyncData, &later).named("p00*/*.log").at(100));
    produce_log.produce((0..200).map(|partition| message(partition, "wide")).collect()).await.unwrap();
    until("the held fsync", || first.arrived() == 1).await;

    produce_log.produce(vec![Staged { topic: "other".into(), id: other, ..message(0, "x") }]).await.unwrap();
    // Longer than its lane gathers.
    tokio::time::sleep(Duration::from_millis(50)).await;
    first.open();

    until("the later fsync", || later.arrived() == 1).await;
    let arrived = produce_log.is_clear_of(other);
    later.open();
    assert!(arrived);
    assert_eq!(fake.payloads("other", other, 0), ["x"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_whose_partitions_hang_leaves_a_slot_to_another() {
    let (disk, mut options) = (SimDisk::new(seed()), quick());
    options.parallel_commits = 2;
    let ((produce_log, fake), gate, other) = (open(&disk, options).await, Gate::new(), Incarnation::new(99));
    disk.inject(Fault::hold(CallKind::SyncData, &gate).named("p0001*/*.log").onwards());
    produce_log.produce((10..20).map(|partition| message(partition, "wide")).collect()).await.unwrap();
    until("the held fsync", || gate.arrived() > 0).await;

    produce_log.produce(vec![Staged { topic: "other".into(), id: other, ..message(0, "x") }]).await.unwrap();

    assert_eq!(texts(&fake.wait_for("other", other, 0, 1).await), ["x"]);
    gate.open();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_partition_does_not_wait_for_others_to_open() {
    let (disk, mut options) = (SimDisk::new(seed()), quick());
    (options.parallel_commits, options.direct) = (2, false);
    let (produce_log, fake) = open(&disk, options).await;
    fake.answers_at_once();
    fake.never_opens(1);
    let cold = |id| Staged { topic: "cold".into(), id: Incarnation::new(id), ..message(1, "waits") };
    produce_log.produce((90..99).map(cold).collect()).await.unwrap();
    fake.wait_for_lookups(1, 2).await;

    produce_log.produce(vec![message(0, "x")]).await.unwrap();

    assert_eq!(texts(&fake.wait_for("orders", ID, 0, 1).await), ["x"]);
    assert_eq!(fake.lookups(1), 2, "the opens have a limit too");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_produce_log_that_cannot_be_read_loses_nothing() {
    let disk = SimDisk::new(seed());
    let (produce_log, fake) = open(&disk, quick()).await;
    fake.set_unavailable(0, true);
    // The first read checks the commit.
    let unreadable = disk.inject(Fault::fail(CallKind::Read, Failure::Io).named(LOG_SEGMENT).at(2).onwards());
    produce_log.produce(vec![message(0, "spilled")]).await.unwrap();
    until("the failure", || !produce_log.failing().is_empty()).await;
    fake.set_unavailable(0, false);
    until("a few tries", || disk.fired(unreadable) > 2).await;

    disk.remove_fault(unreadable);

    assert_eq!(texts(&fake.wait_for("orders", ID, 0, 1).await), ["spilled"]);
}

/// Makes every copy wait as long as it can.
#[derive(Debug, Default)]
struct Patient(Mutex<Vec<bool>>);

impl SyncPolicy for Patient {
    fn name(&self) -> &str {
        "patient"
    }

    fn decide(&self, _: &Unsynced) -> SyncDecision {
        SyncDecision::Now
    }

    fn commit_wait(&self, commit: &NextCommit) -> CommitWait {
        self.0.lock().push(commit.is_copy);
        CommitWait::of(if commit.is_copy { Duration::MAX } else { Duration::ZERO })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sync_policy_delays_a_copy_and_cannot_prevent_it() {
    let (policy, mut options) = (Arc::new(Patient::default()), quick());
    options.sync = Some(policy.clone());
    let (produce_log, fake) = open(&SimDisk::new(seed()), options).await;
    let began = tokio::time::Instant::now();

    produce_log.produce(vec![message(0, "late")]).await.unwrap();

    fake.wait_for("orders", ID, 0, 1).await;
    assert!(began.elapsed() >= CommitWait::LONGEST);
    assert_eq!(*policy.0.lock(), [false, true], "asked for the produce log, then for the lane");
}
