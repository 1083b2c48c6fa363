//! CP-41: in a compacted topic, no power loss puts an old value behind a newer one.

use std::{
    path::Path,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use narad_core::{
    format::{Batch, Offset},
    internal::{
        encode_watermark,
        testkit::{CallKind, Failure, Fault, Gate, seed},
    },
    log::{Log, LogOptions},
    testkit::{SimDisk, Survival},
};
use narad_produce_log::{ProduceLog, ProduceLogError, Staged};

use crate::support::{BOUND, CHECKPOINT, Fake, ID, message, open, open_with, quick, runtime, until};

const PARKED: &str = "parked/*.log";

fn pinned(partition: u32, payload: &str) -> Staged {
    Staged { pinned: true, ..message(partition, payload) }
}

/// Opens a produce log that syncs its checkpoint only when it must.
async fn start(disk: &SimDisk, is_compacted: bool) -> (ProduceLog, Arc<Fake>) {
    let mut options = quick();
    options.checkpoint_sync = Duration::from_secs(3600);
    options.direct_patience = Duration::from_secs(3600);
    options.park_after = Duration::from_millis(10);
    let (log, fake) = open(disk, options).await;
    fake.is_compacted.store(is_compacted, Ordering::SeqCst);
    fake.answers_at_once();
    (log, fake)
}

async fn produce_old_values(log: &ProduceLog) {
    log.produce(vec![pinned(0, "oldest"), pinned(0, "old")]).await.unwrap();
    log.clear_of(ID).await;
}

async fn last_after_power_loss(disk: &SimDisk, log: ProduceLog) -> String {
    disk.power_loss_keeping(Survival::Nothing);
    drop(log);
    let (log, fake) = start(disk, true).await;
    log.clear_of(ID).await;
    fake.payloads("orders", ID, 0).pop().unwrap()
}

#[tokio::test]
async fn cp_41_a_lone_message_and_a_large_one_stay_the_newest() {
    for newest in ["new".to_owned(), "n".repeat(100 << 10)] {
        let disk = SimDisk::new(seed());
        let (log, _) = start(&disk, true).await;
        produce_old_values(&log).await;

        log.produce(vec![pinned(0, &newest)]).await.unwrap();

        assert!(last_after_power_loss(&disk, log).await == newest);
    }
}

#[tokio::test]
async fn cp_41_an_append_stays_the_newest_only_in_a_compacted_topic() {
    for (is_compacted, last) in [(true, "new"), (false, "old")] {
        let disk = SimDisk::new(seed());
        let (log, _) = start(&disk, is_compacted).await;
        produce_old_values(&log).await;

        log.append(vec![pinned(0, "new")]).await.unwrap();

        assert_eq!(last_after_power_loss(&disk, log).await, last);
    }
}

#[tokio::test]
async fn cp_41_an_append_waits_for_the_messages_of_an_earlier_process() {
    let disk = SimDisk::new(seed());
    let (log, _) = start(&disk, true).await;
    produce_old_values(&log).await;
    disk.power_loss_keeping(Survival::Nothing);
    drop(log);
    let (log, _) = start(&disk, true).await;

    log.append(vec![pinned(0, "new")]).await.unwrap();

    assert_eq!(last_after_power_loss(&disk, log).await, "new");
}

#[tokio::test]
async fn cp_41_a_stuck_partition_holds_an_append_up_only_until_it_is_parked() {
    let disk = SimDisk::new(seed());
    let (log, fake) = start(&disk, true).await;
    fake.set_unavailable(1, true);
    log.produce(vec![pinned(1, "stuck"), pinned(0, "old")]).await.unwrap();

    log.append(vec![pinned(0, "new")]).await.unwrap();

    assert_eq!(last_after_power_loss(&disk, log).await, "new");
}

#[tokio::test]
async fn cp_41_an_append_needs_the_checkpoint_only_after_a_produce_to_its_partition() {
    let disk = SimDisk::new(seed());
    let (log, fake) = start(&disk, true).await;
    produce_old_values(&log).await;
    log.append(vec![pinned(0, "new")]).await.unwrap();
    disk.inject(Fault::fail(CallKind::SyncData, Failure::Io).named("checkpoint").onwards());
    log.produce(vec![pinned(1, "other")]).await.unwrap();
    until("the other partition has its message", || log.backlog() == 0).await;

    log.append(vec![pinned(0, "newer")]).await.unwrap();
    let refused = log.append(vec![pinned(1, "refused")]).await;

    assert!(matches!(refused, Err(ProduceLogError::Failed(_))), "{refused:?}");
    assert_eq!(fake.payloads("orders", ID, 1), ["other"]);
}

#[tokio::test]
async fn cp_41_an_append_waits_for_the_messages_from_before_the_policy() {
    let disk = SimDisk::new(seed());
    let (log, fake) = start(&disk, false).await;
    log.produce(vec![message(0, "oldest"), message(0, "old")]).await.unwrap();
    log.clear_of(ID).await;
    fake.is_compacted.store(true, Ordering::SeqCst);

    log.append(vec![pinned(0, "new")]).await.unwrap();

    assert_eq!(last_after_power_loss(&disk, log).await, "new");
}

async fn checkpoint_reaches(disk: &SimDisk, offset: u64) {
    until("the checkpoint", || {
        disk.contents(CHECKPOINT).unwrap() == encode_watermark(Offset::new(offset).unwrap())
    })
    .await;
}

#[tokio::test]
async fn cp_41_the_checkpoint_stays_behind_a_release_that_cannot_be_written() {
    for failure in [Failure::Io, Failure::NoSpace] {
        let disk = SimDisk::new(seed());
        let (log, fake) = start(&disk, true).await;
        fake.set_unavailable(0, true);
        log.produce(vec![pinned(0, "old")]).await.unwrap();
        checkpoint_reaches(&disk, 1).await;
        disk.inject(Fault::fail(CallKind::Write, failure).named(PARKED).onwards());
        disk.inject(Fault::fail(CallKind::Create, failure).named(PARKED).onwards());
        fake.set_unavailable(0, false);
        log.produce(vec![pinned(0, "new")]).await.unwrap();

        // A close syncs the checkpoint if it may.
        log.close(BOUND).await;
        assert!(!log.is_drained().await.unwrap());
        disk.clear_faults();

        assert_eq!(last_after_power_loss(&disk, log).await, "new");
    }
}

#[tokio::test]
async fn cp_41_a_refused_release_does_not_move_the_checkpoint_of_an_earlier_process_back() {
    let disk = SimDisk::new(seed());
    let (log, fake) = start(&disk, true).await;
    fake.set_unavailable(0, true);
    log.produce(vec![pinned(0, "parked")]).await.unwrap();
    checkpoint_reaches(&disk, 1).await;
    log.close(BOUND).await;
    drop((log, fake));
    let full = disk.inject(Fault::fail(CallKind::Write, Failure::NoSpace).named(PARKED).onwards());
    let (log, _fake) = start(&disk, true).await;

    log.close(BOUND).await;

    assert!(disk.fired(full) > 0);
    assert_eq!(disk.contents(CHECKPOINT).unwrap(), encode_watermark(1.into()));
}

#[tokio::test]
async fn cp_41_the_checkpoint_waits_for_a_copy_whose_message_has_arrived_meanwhile() {
    let (disk, gate) = (SimDisk::new(seed()), Gate::new());
    let (log, fake) = start(&disk, true).await;
    disk.inject(Fault::hold(CallKind::SyncData, &gate).named(PARKED));
    fake.set_unavailable(0, true);
    log.produce(vec![pinned(0, "old")]).await.unwrap();
    until("the copy is written", || gate.arrived() > 0).await;
    fake.set_unavailable(0, false);
    log.produce(vec![pinned(0, "new")]).await.unwrap();
    log.clear_of(ID).await;

    // If the checkpoint does not wait, it is durable long before this ends.
    _ = tokio::time::timeout(Duration::from_millis(100), log.sync_checkpoint()).await;
    disk.crash_process();
    gate.open();
    drop(log);

    let (log, fake) = start(&disk, true).await;
    log.clear_of(ID).await;
    assert_eq!(fake.payloads("orders", ID, 0).pop().unwrap(), "new");
}

#[tokio::test]
async fn cp_41_a_sweep_keeps_the_later_copies_while_an_earlier_one_lies_behind_them() {
    let (disk, mut options) = (SimDisk::new(seed()), quick());
    (options.park_after, options.segment_bytes) = (Duration::from_millis(10), 1000);
    let (log, fake) = open(&disk, options.clone()).await;
    let (old, new) = ("o".repeat(1000), "n".repeat(1000));
    (0..2).for_each(|partition| fake.set_unavailable(partition, true));
    log.produce(vec![pinned(1, "stays"), pinned(0, &old), pinned(0, &new)]).await.unwrap();
    checkpoint_reaches(&disk, 3).await;
    log.close(BOUND).await;
    drop((log, fake));
    // As if copying all again had ended before the last message.
    let mut of_log = LogOptions::new("parked", Arc::new(narad_codecs::None));
    of_log.segment_bytes = 1000;
    let runtime = runtime(&disk);
    let parked = Log::open(&runtime, &Path::new(CHECKPOINT).with_file_name("parked"), of_log).unwrap();
    let mut again = Batch::default();
    for copy in parked.records(parked.oldest_offset()).map(Result::unwrap).filter(|one| one.payload != new) {
        again.push(&copy.key, &copy.payload);
    }
    parked.commit(again).unwrap();
    parked.close().unwrap();

    let full = disk.inject(Fault::fail(CallKind::Write, Failure::NoSpace).named(PARKED).onwards());
    let fake = Fake::new(&runtime);
    fake.set_unavailable(1, true);
    let log = open_with(&runtime, &fake, options).await;
    fake.wait_for("orders", ID, 0, 2).await;
    let tries = disk.fired(full);
    until("several sweeps", || disk.fired(full) > tries + 20).await;
    disk.clear_faults();

    assert!(last_after_power_loss(&disk, log).await == new);
}
