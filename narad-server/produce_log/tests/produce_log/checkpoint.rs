//! The checkpoint: where a restart resumes, whatever the file contains, and which segments are deleted.

use narad_core::{
    internal::{
        encode_watermark,
        testkit::{Call, CallKind, seed},
    },
    testkit::{SimDisk, Survival},
};

use crate::support::{BOUND, CHECKPOINT, ID, PRODUCE_LOG, message, open, quick, texts, until};

/// Returns a disk on which 10 messages were dispatched and the produce log was closed.
async fn used() -> SimDisk {
    let disk = SimDisk::new(seed());
    let (produce_log, _fake) = open(&disk, quick()).await;
    produce_log.produce((0..10).map(|n| message(0, n.to_string())).collect()).await.unwrap();
    produce_log.close(BOUND).await;
    disk
}

/// Returns what the partition has received after a restart, its backlog, and one new message.
async fn after_a_start(disk: &SimDisk) -> Vec<String> {
    let (produce_log, fake) = open(disk, quick()).await;
    produce_log.produce(vec![message(0, "new")]).await.unwrap();
    produce_log.close(BOUND).await;
    fake.payloads("orders", ID, 0)
}

fn once_and_new() -> Vec<String> {
    (0..10).map(|n| n.to_string()).chain(["new".to_owned()]).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_close_nothing_is_dispatched_twice_even_if_the_power_goes() {
    let disk = used().await;
    assert_eq!(disk.contents(CHECKPOINT).unwrap(), encode_watermark(10.into()));
    disk.power_loss_keeping(Survival::Nothing);
    assert_eq!(after_a_start(&disk).await, once_and_new());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_file_is_there_for_good_before_anything_is_accepted() {
    let disk = SimDisk::new(seed());
    let (_produce_log, _fake) = open(&disk, quick()).await;
    disk.power_loss_keeping(Survival::Nothing);
    assert_eq!(disk.contents(CHECKPOINT).unwrap(), encode_watermark(0.into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_that_says_nothing_means_the_start_of_the_log() {
    type Damage = fn(&mut Vec<u8>);
    let broken: [(&str, Damage); 5] = [
        ("empty", Vec::clear),
        ("short", |bytes| bytes.truncate(7)),
        ("long", |bytes| bytes.push(0)),
        ("zeros", |bytes| bytes.fill(0)),
        ("negative", |bytes| bytes.fill(0xFF)),
    ];
    for (what, damage) in broken {
        let disk = used().await;
        disk.crash_process();
        disk.alter(CHECKPOINT, damage);
        let received = after_a_start(&disk).await;
        let twice: Vec<String> = (0..10).map(|n| n.to_string()).chain(once_and_new()).collect();
        assert_eq!(received, twice, "{what}: at worst duplicates");
        assert_eq!(disk.contents(CHECKPOINT).unwrap(), encode_watermark(11.into()), "{what}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_beyond_the_end_skips_no_message_that_waits() {
    let disk = SimDisk::new(seed());
    let (produce_log, fake) = open(&disk, quick()).await;
    fake.set_unavailable(0, true);
    produce_log.produce(vec![message(0, "waits")]).await.unwrap();
    disk.crash_process();

    disk.alter(CHECKPOINT, |bytes| bytes[3] ^= 1);

    assert_eq!(after_a_start(&disk).await, ["waits", "new"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_in_place_of_the_checkpoint_keeps_nothing_from_working() {
    let disk = SimDisk::new(seed());
    disk.plant_dir(CHECKPOINT);
    assert_eq!(after_a_start(&disk).await, ["new"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn segments_behind_the_checkpoint_are_deleted_and_others_are_not() {
    let disk = SimDisk::new(seed());
    let mut options = quick();
    options.segment_bytes = 1000;
    options.park_after = BOUND * 10;
    let segments = || {
        let paths = disk.paths();
        paths
            .iter()
            .filter(|path| path.starts_with(PRODUCE_LOG) && path.extension().is_some_and(|e| e == "log"))
            .count()
    };
    let (produce_log, fake) = open(&disk, options.clone()).await;
    fake.set_unavailable(1, true);
    for n in 0..20 {
        produce_log.produce(vec![message(0, format!("{n}-{}", "x".repeat(300)))]).await.unwrap();
    }
    fake.wait_for("orders", ID, 0, 20).await;
    until("the deletion", || segments() <= 2).await;
    produce_log.produce(vec![message(1, "stuck")]).await.unwrap();
    for n in 0..20 {
        produce_log.produce(vec![message(0, format!("{n}-{}", "x".repeat(300)))]).await.unwrap();
    }
    fake.wait_for("orders", ID, 0, 40).await;
    assert!(!produce_log.sync_checkpoint().await.unwrap());
    assert!(segments() > 5, "the message that is not done holds them: {}", segments());
    disk.crash_process();
    let (produce_log, fake) = open(&disk, options).await;
    assert_eq!(texts(&fake.wait_for("orders", ID, 1, 1).await), ["stuck"]);
    produce_log.close(BOUND).await;
    assert!(segments() <= 2, "{}", segments());
    let calls = disk.calls();
    let is_segment = |call: &Call| call.kind == CallKind::Remove && call.is_on("*.log");
    for removal in calls.iter().enumerate().filter(|(_, call)| is_segment(call)).map(|(at, _)| at) {
        let before = calls[..removal].iter().rev().find(|call| call.is_on("checkpoint"));
        assert_eq!(before.map(|call| call.kind), Some(CallKind::SyncData), "durable before anything goes");
    }
}
