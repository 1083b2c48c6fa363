//! Faults of the checkpoint file: ahead of the log, before its start, damaged, unreadable, or not a file. The broker
//! skips no message. At worst, some messages come twice. The fault is logged and counted.

use std::path::Path;

use narad_core::{
    disk::Disk,
    format::Offset,
    internal::{
        encode_watermark,
        testkit::{CallKind, Failure, Fault, seed},
    },
    testkit::{SimDisk, Survival},
};
use narad_produce_log::ProduceLog;

use crate::support::{
    BOUND, CHECKPOINT, Fake, ID, PRODUCE_LOG, message, open, open_with, quick, runtime, until,
};

const SENT: u64 = 10;

/// Returns a disk on which ten messages were dispatched and the first segments deleted.
async fn used() -> SimDisk {
    let disk = SimDisk::new(seed());
    let runtime = runtime(&disk);
    let fake = Fake::new(&runtime);
    let mut options = quick();
    // Every message fills a segment.
    options.segment_bytes = 1;
    let produce_log = open_with(&runtime, &fake, options).await;
    for n in 0..SENT {
        produce_log.produce(vec![message(0, n.to_string())]).await.unwrap();
    }
    produce_log.close(BOUND).await;
    drop((produce_log, fake, runtime));
    disk.crash_process();
    disk
}

/// Restarts, sends one more message, and returns the partition's content and how often the checkpoint was found faulty.
async fn after_a_start(disk: &SimDisk) -> (Vec<String>, u64) {
    let runtime = runtime(disk);
    let fake = Fake::new(&runtime);
    let produce_log = open_with(&runtime, &fake, quick()).await;
    produce_log.produce(vec![message(0, "new")]).await.unwrap();
    produce_log.close(BOUND).await;
    (fake.payloads("orders", ID, 0), runtime.metrics().error_count("ingress", "checkpoint"))
}

/// Asserts that all ten messages came once, then possibly some repeats in order, then the new one.
fn assert_nothing_skipped(received: &[String], why: &str) {
    let first: Vec<String> = (0..SENT).map(|n| n.to_string()).collect();
    assert!(received.starts_with(&first), "{why}: {received:?}");
    assert_eq!(received.iter().filter(|message| *message == "new").count(), 1, "{why}: {received:?}");
    assert_eq!(received.last().map(String::as_str), Some("new"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_outside_the_log_is_counted_and_skips_no_new_message() {
    for (stated, counted) in [(SENT, 0), (SENT + 1, 1), (1_000_000, 1), (i64::MAX as u64, 1)] {
        let disk = used().await;
        disk.alter(CHECKPOINT, |bytes| *bytes = stated.to_be_bytes().to_vec());
        let (received, doubted) = after_a_start(&disk).await;
        assert_nothing_skipped(&received, &stated.to_string());
        assert_eq!(received.len() as u64, SENT + 1, "{stated}: the log keeps nothing to repeat");
        assert_eq!(doubted, counted, "{stated}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_with_a_flipped_bit_skips_no_message_that_waits() {
    let disk = used().await;
    let (produce_log, fake) = open(&disk, quick()).await;
    fake.set_unavailable(0, true);
    produce_log.produce(vec![message(0, "waits")]).await.unwrap();
    disk.power_loss_keeping(Survival::Nothing);

    // That makes it one more, which is the end of the log.
    disk.alter(CHECKPOINT, |bytes| bytes[7] ^= 1);

    let (received, doubted) = after_a_start(&disk).await;
    assert_eq!(received[SENT as usize..], ["waits", "new"]);
    assert_eq!(doubted, 1);
}

/// Accepts a message that stays in the produce log, and cuts the power. Asserts that the next start delivers it.
async fn assert_a_waiting_message_survives(disk: &SimDisk) {
    let (produce_log, fake) = open(disk, quick()).await;
    fake.set_unavailable(0, true);
    produce_log.produce(vec![message(0, "waits")]).await.unwrap();
    disk.power_loss_keeping(Survival::Nothing);
    assert_eq!(after_a_start(disk).await.0[SENT as usize..], ["waits", "new"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_beyond_the_end_does_not_come_back_with_a_power_loss() {
    let disk = used().await;
    disk.plant(CHECKPOINT, (SENT + 1).to_be_bytes());
    assert_a_waiting_message_survives(&disk).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_beyond_the_end_that_cannot_be_replaced_ends_the_start() {
    for call in [CallKind::Write, CallKind::SetLen, CallKind::SyncData] {
        let disk = used().await;
        disk.plant(CHECKPOINT, (SENT + 1).to_be_bytes());
        disk.inject(Fault::fail(call, Failure::Io).named("checkpoint").onwards());
        let runtime = runtime(&disk);

        let refused = ProduceLog::open(&runtime, PRODUCE_LOG.into(), Fake::new(&runtime), quick()).await;

        assert!(refused.unwrap_err().to_string().contains(CHECKPOINT), "{call:?}");
        disk.clear_faults();
        disk.crash_process();
        assert_a_waiting_message_survives(&disk).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_before_the_logs_start_resumes_at_its_start_and_is_counted() {
    let disk = used().await;
    let segments: Vec<_> = disk.paths().into_iter().filter(|path| path.starts_with(PRODUCE_LOG)).collect();
    let first = format!("{PRODUCE_LOG}/{:020}.log", 0);
    assert!(
        !segments.iter().any(|path| path == Path::new(&first)),
        "the first segments are gone: {segments:?}"
    );
    disk.alter(CHECKPOINT, |bytes| *bytes = 1u64.to_be_bytes().to_vec());
    let (received, doubted) = after_a_start(&disk).await;
    assert_nothing_skipped(&received, "before the start");
    assert_eq!(doubted, 1);
    assert_eq!(disk.contents(CHECKPOINT).unwrap(), encode_watermark(Offset::new(SENT + 1).unwrap()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_that_is_damaged_or_no_file_is_counted_and_skips_nothing() {
    type Harm = fn(&SimDisk);
    let harms: [(&str, Harm); 7] = [
        ("empty", |disk| disk.alter(CHECKPOINT, Vec::clear)),
        ("short", |disk| disk.alter(CHECKPOINT, |bytes| bytes.truncate(5))),
        ("trailing bytes", |disk| disk.alter(CHECKPOINT, |bytes| bytes.push(7))),
        ("negative", |disk| disk.alter(CHECKPOINT, |bytes| bytes.fill(0xFF))),
        ("missing", |disk| disk.remove_file(CHECKPOINT.as_ref()).unwrap()),
        ("a directory", |disk| {
            disk.remove_file(CHECKPOINT.as_ref()).unwrap();
            disk.plant_dir(CHECKPOINT);
        }),
        ("a fifo or link", |disk| {
            disk.remove_file(CHECKPOINT.as_ref()).unwrap();
            disk.plant_other(CHECKPOINT);
        }),
    ];
    for (what, harm) in harms {
        let disk = used().await;
        harm(&disk);
        let (received, doubted) = after_a_start(&disk).await;
        assert_nothing_skipped(&received, what);
        // An empty log has no history that a missing file could have lost.
        assert_eq!(doubted, u64::from(what != "missing"), "{what}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_that_cannot_be_read_keeps_nothing_from_working_and_is_counted() {
    for failure in [Failure::AccessDenied, Failure::Io, Failure::TooManyFiles] {
        let disk = used().await;
        disk.inject(Fault::fail(CallKind::Open, failure).named("checkpoint").onwards());
        let (received, doubted) = after_a_start(&disk).await;
        assert_nothing_skipped(&received, &format!("{failure:?}"));
        assert_eq!(doubted, 1, "{failure:?}");
        disk.clear_faults();
        disk.crash_process();
        let (again, _) = after_a_start(&disk).await;
        assert!(again.starts_with(&received), "{failure:?}: at worst some come again: {again:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_whose_sync_failed_is_written_again_and_no_segment_goes_before() {
    let disk = SimDisk::new(seed());
    let runtime = runtime(&disk);
    let fake = Fake::new(&runtime);
    let mut options = quick();
    options.segment_bytes = 1;
    let produce_log = open_with(&runtime, &fake, options).await;
    let failing = disk.inject(Fault::fail(CallKind::SyncData, Failure::Io).named("checkpoint").onwards());
    for n in 0..SENT {
        produce_log.produce(vec![message(0, n.to_string())]).await.unwrap();
    }
    until("a failed sync", || disk.fired(failing) > 2).await;
    let first = format!("{PRODUCE_LOG}/{:020}.log", 0);
    assert!(disk.contents(&first).is_some(), "a segment went behind a checkpoint that is not durable");
    disk.remove_fault(failing);
    produce_log.close(BOUND).await;
    drop((produce_log, fake, runtime));
    disk.power_loss_keeping(Survival::Nothing);
    assert_eq!(
        disk.contents(CHECKPOINT).unwrap(),
        encode_watermark(Offset::new(SENT).unwrap()),
        "the later sync had something to write"
    );
    let (received, _) = after_a_start(&disk).await;
    assert_nothing_skipped(&received, "after a power loss");
}
