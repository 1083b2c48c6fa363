//! The produce log fails or the disk is full: producers get an error, no unsynced message is acknowledged, and the log
//! recovers.

use std::time::Duration;

use narad_core::{
    internal::{
        encode_watermark,
        testkit::{CallKind, Failure, Fault, Gate, seed},
    },
    testkit::SimDisk,
};
use narad_produce_log::ProduceLogError;

use crate::support::{BOUND, ID, PRODUCE_LOG, message, open, quick, texts, until};

#[tokio::test(flavor = "multi_thread")]
async fn po_03_a_failed_fsync_refuses_what_is_queued_and_the_produce_log_heals() {
    let disk = SimDisk::new(seed());
    let (produce_log, fake) = open(&disk, quick()).await;
    produce_log.produce(vec![message(0, "before")]).await.unwrap();
    fake.wait_for("orders", ID, 0, 1).await;
    disk.inject(Fault::fail(CallKind::SyncData, Failure::Io).named("*.log"));
    // Reopening fails as well until this fault is removed.
    let broken = disk.inject(Fault::fail(CallKind::SetLen, Failure::Io).named("*.log").onwards());
    assert!(matches!(produce_log.produce(vec![message(0, "lost")]).await, Err(ProduceLogError::Failed(_))));
    assert!(produce_log.failure().is_some());
    assert!(matches!(produce_log.produce(vec![message(0, "too")]).await, Err(ProduceLogError::Failed(_))));
    disk.remove_fault(broken);
    until("the reopen", || produce_log.failure().is_none()).await;
    produce_log.produce(vec![message(0, "after")]).await.unwrap();
    assert_eq!(texts(&fake.wait_for("orders", ID, 0, 2).await), ["before", "after"]);
    produce_log.close(BOUND).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn while_the_disk_is_full_producers_are_told_so_and_once_it_is_not_they_succeed() {
    let disk = SimDisk::new(seed());
    let (produce_log, fake) = open(&disk, quick()).await;
    produce_log.produce(vec![message(0, "before")]).await.unwrap();
    fake.wait_for("orders", ID, 0, 1).await;
    let full = disk.inject(Fault::fail(CallKind::Write, Failure::NoSpace).onwards());
    for _ in 0..3 {
        assert!(matches!(
            produce_log.produce(vec![message(0, "no")]).await,
            Err(ProduceLogError::DiskFull(_))
        ));
    }
    assert!(produce_log.failure().is_some_and(|error| error.is_disk_full()));
    disk.remove_fault(full);
    produce_log.produce(vec![message(0, "yes")]).await.unwrap();
    assert!(produce_log.failure().is_none());
    assert_eq!(texts(&fake.wait_for("orders", ID, 0, 2).await), ["before", "yes"]);
    produce_log.close(BOUND).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_hangs_fills_the_queue_and_the_rest_is_refused() {
    let disk = SimDisk::new(seed());
    let mut options = quick();
    (options.pending_bytes, options.produce_wait) = (1000, Duration::from_millis(50));
    let (produce_log, fake) = open(&disk, options).await;
    produce_log.produce(vec![message(0, "before")]).await.unwrap();
    fake.wait_for("orders", ID, 0, 1).await;
    fake.set_unavailable(0, true);
    let gate = Gate::new();
    let held = disk.inject(Fault::hold(CallKind::SyncData, &gate).named("*.log"));
    let large = message(0, "x".repeat(5000));
    let waiting = {
        let produce_log = produce_log.clone();
        // This message is larger than the limit, so it takes all of it.
        tokio::spawn(async move { produce_log.produce(vec![large]).await })
    };
    until("the held fsync", || gate.arrived() == 1).await;
    assert!(matches!(produce_log.produce(vec![message(0, "y")]).await, Err(ProduceLogError::Full)));
    disk.remove_fault(held);
    gate.open();
    waiting.await.unwrap().unwrap();
    produce_log.produce(vec![message(0, "y")]).await.unwrap();
    produce_log.close(Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_produce_log_opens_on_a_full_disk_and_a_later_checkpoint_is_written() {
    let disk = SimDisk::new(seed());
    let (produce_log, _) = open(&disk, quick()).await;
    produce_log.close(BOUND).await;
    disk.crash_process();
    let full = disk.inject(Fault::fail(CallKind::Write, Failure::NoSpace).onwards());
    let (produce_log, fake) = open(&disk, quick()).await;
    disk.remove_fault(full);
    produce_log.produce(vec![message(0, "a")]).await.unwrap();
    fake.wait_for("orders", ID, 0, 1).await;
    produce_log.close(BOUND).await;
    assert_eq!(disk.contents(format!("{PRODUCE_LOG}/checkpoint")).unwrap(), encode_watermark(1.into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_for_the_working_partitions_ends_while_another_fails() {
    let (produce_log, fake) = open(&SimDisk::new(seed()), quick()).await;
    fake.set_unavailable(0, true);
    let mut stuck = message(0, "stuck");
    stuck.pinned = true;
    produce_log.produce(vec![stuck]).await.unwrap();
    until("the failure", || !produce_log.failing().is_empty()).await;
    produce_log.produce(vec![message(1, "arrives")]).await.unwrap();

    tokio::time::timeout(BOUND, produce_log.clear_of_working(ID)).await.unwrap();

    assert_eq!(fake.payloads("orders", ID, 1), ["arrives"]);
    assert!(!produce_log.is_clear_of(ID));
}
