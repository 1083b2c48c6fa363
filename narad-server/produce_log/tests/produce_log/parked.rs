//! Messages whose partition is stuck are parked. They hold up nothing else, and arrive later, once and in order.

use std::time::Duration;

use narad_core::{
    format::{Headers, Offset},
    identity::PartitionId,
    internal::{
        encode_watermark,
        testkit::{CallKind, Failure, Fault, Gate, seed},
    },
    testkit::{SimDisk, Survival},
};
use narad_produce_log::{ProduceLog, ProduceLogError, ProduceLogOptions, Staged, Waiting, count_waiting};

use crate::support::{
    BOUND, CHECKPOINT, Fake, ID, PRODUCE_LOG, SEGMENT, message, open, open_with, produce_log_bytes, quick,
    runtime, texts, until,
};

const STUCK: u32 = 0;
const SOUND: u32 = 1;
const PARKED_SEGMENT: &str = "parked/*.log";

fn parking() -> ProduceLogOptions {
    let mut options = quick();
    options.park_after = Duration::from_millis(20);
    options.segment_bytes = 1000;
    options.prepare_segments = false;
    options
}

/// Opens the produce log while the partition `STUCK` fails.
async fn open_broken(disk: &SimDisk, options: ProduceLogOptions) -> (ProduceLog, std::sync::Arc<Fake>) {
    let runtime = runtime(disk);
    let fake = Fake::new(&runtime);
    fake.set_unavailable(STUCK, true);
    (open_with(&runtime, &fake, options).await, fake)
}

async fn checkpoint_reaches(disk: &SimDisk, offset: u64) {
    until("the checkpoint", || {
        disk.contents(CHECKPOINT).unwrap() == encode_watermark(Offset::new(offset).unwrap())
    })
    .await;
}

/// Starts again with all partitions sound, and returns what `STUCK` and `SOUND` have in the end.
async fn after_a_repair(disk: &SimDisk) -> [Vec<String>; 2] {
    let (produce_log, fake) = open(disk, parking()).await;
    produce_log.close(BOUND).await;
    assert!(produce_log.is_drained().await.unwrap());
    [STUCK, SOUND].map(|partition| fake.payloads("orders", ID, partition))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stuck_message_makes_no_other_repeat_after_a_close_and_a_reboot() {
    let disk = SimDisk::new(seed());
    for round in ["a", "b"] {
        let (produce_log, _fake) = open_broken(&disk, quick()).await;
        produce_log.produce(vec![message(STUCK, round), message(SOUND, round)]).await.unwrap();
        produce_log.close(BOUND).await;
        assert!(!produce_log.is_drained().await.unwrap());
        disk.power_loss_keeping(Survival::Nothing);
    }

    assert_eq!(after_a_repair(&disk).await, [["a", "b"], ["a", "b"]]);
    disk.power_loss_keeping(Survival::Nothing);
    assert_eq!(after_a_repair(&disk).await, [["a", "b"], ["a", "b"]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_disk_use_is_bounded_while_a_partition_fails_or_hangs() {
    for hangs in [false, true] {
        let (disk, gate) = (SimDisk::new(seed()), Gate::new());
        let (produce_log, fake) = open(&disk, parking()).await;
        fake.set_unavailable(STUCK, !hangs);
        disk.inject(Fault::hold(CallKind::SyncData, &gate).named(SEGMENT));
        let headers = Headers::new([("name", Some(&b"value"[..]))]).unwrap();

        for n in 0..3 {
            let stuck = Staged { headers: headers.clone(), ..message(STUCK, n.to_string()) };
            produce_log.produce(vec![stuck]).await.unwrap();
            for _ in 0..10 {
                produce_log.produce(vec![message(SOUND, "x".repeat(1000))]).await.unwrap();
            }
            // The active segment stays. If a slow commit got its message parked too, up to two segments of copies stay.
            until("the deletion", || produce_log_bytes(&disk) < 5000).await;
        }

        gate.open();
        fake.set_unavailable(STUCK, false);
        produce_log.produce(vec![message(STUCK, "new")]).await.unwrap();
        let arrived = fake.wait_for("orders", ID, STUCK, 4).await;
        assert_eq!(texts(&arrived), ["0", "1", "2", "new"]);
        assert_eq!((&*arrived[2].key, &arrived[2].headers), (&b"k"[..], &headers));
        produce_log.close(BOUND).await;
        assert_eq!(after_a_repair(&disk).await[0].len(), 4);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_stays_parked_does_not_keep_those_that_have_arrived() {
    let disk = SimDisk::new(seed());
    let (produce_log, fake) = open_broken(&disk, parking()).await;
    produce_log.produce(vec![message(STUCK, "stays")]).await.unwrap();

    for round in 1..=3 {
        fake.set_unavailable(SOUND, true);
        produce_log.produce(vec![message(SOUND, "x".repeat(1000)); 10]).await.unwrap();
        checkpoint_reaches(&disk, 1 + 10 * round).await;
        fake.set_unavailable(SOUND, false);
        fake.wait_for("orders", ID, SOUND, 10 * round).await;
        // The produce log keeps its last segment.
        until("the deletion", || produce_log_bytes(&disk) < 14_000).await;
    }

    produce_log.close(BOUND).await;
    let [stuck, sound] = after_a_repair(&disk).await;
    assert_eq!((stuck, sound.len()), (vec!["stays".to_owned()], 30));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_between_the_copy_and_the_checkpoint_repeats_no_parked_message() {
    let disk = SimDisk::new(seed());
    let (produce_log, _fake) = open_broken(&disk, quick()).await;
    produce_log.produce(vec![message(STUCK, "a"), message(STUCK, "b")]).await.unwrap();
    produce_log.close(BOUND).await;
    disk.crash_process();

    disk.alter(CHECKPOINT, |bytes| *bytes = 1u64.to_be_bytes().to_vec());

    assert_eq!(after_a_repair(&disk).await[0], ["a", "b"]);
    assert_eq!(after_a_repair(&disk).await[0], ["a", "b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_note_stands_in_for_a_release_that_was_not_written() {
    let (disk, mut options) = (SimDisk::new(seed()), parking());
    options.note_commits = true;
    let (produce_log, fake) = open_broken(&disk, options.clone()).await;
    produce_log.produce(vec![message(STUCK, "once")]).await.unwrap();
    checkpoint_reaches(&disk, 1).await;
    disk.inject(Fault::fail(CallKind::Write, Failure::Io).named(PARKED_SEGMENT).onwards());
    fake.set_unavailable(STUCK, false);
    fake.wait_for("orders", ID, STUCK, 1).await;

    disk.crash_process();
    disk.clear_faults();
    let (produce_log, fake) = open(&disk, options).await;
    produce_log.close(BOUND).await;

    assert_eq!(fake.payloads("orders", ID, STUCK), ["once"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_checkpoint_stays_while_the_copy_fails() {
    let disk = SimDisk::new(seed());
    let fault = disk.inject(Fault::fail(CallKind::SyncData, Failure::Io).named(PARKED_SEGMENT).onwards());
    let (produce_log, _fake) = open_broken(&disk, parking()).await;

    produce_log.produce(vec![message(STUCK, "kept"), message(SOUND, "x")]).await.unwrap();

    until("a second try", || disk.fired(fault) >= 2).await;
    assert_eq!(disk.contents(CHECKPOINT).unwrap(), encode_watermark(0.into()));
    disk.remove_fault(fault);
    checkpoint_reaches(&disk, 2).await;
    disk.power_loss();
    assert_eq!(after_a_repair(&disk).await[0], ["kept"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn parked_messages_survive_the_loss_of_the_produce_log_and_new_ones_get_their_offsets() {
    let disk = SimDisk::new(seed());
    let (produce_log, _fake) = open_broken(&disk, quick()).await;
    produce_log.produce(vec![message(STUCK, "old")]).await.unwrap();
    produce_log.close(BOUND).await;
    disk.alter(format!("{PRODUCE_LOG}/00000000000000000000.log"), Vec::clear);

    let (produce_log, _fake) = open_broken(&disk, quick()).await;
    produce_log.produce(vec![message(STUCK, "new")]).await.unwrap();
    disk.crash_process();

    assert_eq!(after_a_repair(&disk).await[0], ["old", "new"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_backlog_of_parked_messages_refuses_only_their_partition() {
    let (disk, mut options) = (SimDisk::new(seed()), parking());
    (options.backlog_records, options.produce_wait) = (10, Duration::from_millis(50));
    let (produce_log, _fake) = open_broken(&disk, options).await;

    produce_log.produce(vec![message(STUCK, "x"); 10]).await.unwrap();
    checkpoint_reaches(&disk, 10).await;

    assert!(matches!(produce_log.produce(vec![message(STUCK, "x")]).await, Err(ProduceLogError::Full)));
    produce_log.produce(vec![message(SOUND, "x")]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_messages_are_counted_wherever_they_are() {
    let (disk, mut options) = (SimDisk::new(seed()), quick());
    // Two messages fill the memory, so later ones enter their lanes from the produce log.
    options.memory_records = 2;
    let count = |produce_log: &ProduceLog| {
        let mut waiting = Waiting::default();
        count_waiting(produce_log, Some(ID), &mut waiting);
        waiting.of(ID, PartitionId(STUCK))
    };
    for round in 0..4 {
        let (produce_log, _fake) = open_broken(&disk, options.clone()).await;
        assert_eq!(count(&produce_log), round * 10);

        for n in 1..=10 {
            let batch = vec![message(STUCK, "x"), message(SOUND, "x"), message(2, "x"), message(3, "x")];
            produce_log.produce(batch).await.unwrap();
            assert_eq!(count(&produce_log), round * 10 + n);
        }

        if round % 2 == 0 {
            produce_log.close(BOUND).await;
        }
        disk.crash_process();
    }
}
