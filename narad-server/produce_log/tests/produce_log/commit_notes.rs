//! Tests that no message is dispatched twice after a crash with a bucket, which restores all files to the same instant.

use std::{collections::HashMap, time::Duration};

use narad_core::{
    format::Batch,
    internal::testkit::{CallKind, Failure, Fault, Gate, seed},
    testkit::SimDisk,
};
use narad_produce_log::ProduceLogOptions;

use crate::support::{BOUND, Fake, ID, PRODUCE_LOG, SEGMENT, message, open, quick, spawn, until};

const PARTITIONS: u32 = 3;

fn noting() -> ProduceLogOptions {
    let mut options = quick();
    options.note_commits = true;
    options
}

/// Counts each message in the partitions.
fn counts(fake: &Fake) -> HashMap<String, u32> {
    let mut counts = HashMap::new();
    for text in (0..PARTITIONS).flat_map(|partition| fake.payloads("orders", ID, partition)) {
        *counts.entry(text).or_default() += 1;
    }
    counts
}

/// Starts on the disk, dispatches everything, and counts each message.
async fn counts_after_a_start(disk: &SimDisk) -> HashMap<String, u32> {
    let (produce_log, fake) = open(disk, noting()).await;
    produce_log.close(BOUND).await;
    counts(&fake)
}

#[tokio::test(flavor = "multi_thread")]
async fn sh_02_after_a_crash_every_message_is_there_once() {
    let disk = SimDisk::new(seed());
    let (produce_log, fake) = open(&disk, noting()).await;
    fake.set_count(PARTITIONS);
    let (mut acknowledged, mut crashes) = (Vec::new(), Vec::new());
    for round in 0..30u32 {
        // Its messages go to another partition after a while.
        fake.set_unavailable(1, round % 10 > 5);
        let texts = (0..40).map(|n| format!("{round}-{n}"));
        let answers: Vec<_> = texts
            .zip(0u32..)
            .map(|(text, n)| (text.clone(), spawn(&produce_log, vec![message(n % PARTITIONS, text)])))
            .collect();
        for _ in 0..4 {
            crashes.push((acknowledged.len(), disk.fork()));
            tokio::time::sleep(Duration::from_micros(700)).await;
        }
        for (text, answer) in answers {
            answer.await.unwrap().unwrap();
            acknowledged.push(text);
        }
    }
    let mut without_notes = 0;
    for (known, disk) in crashes {
        let (produce_log, fake) = open(&disk.fork(), quick()).await;
        produce_log.close(BOUND).await;
        without_notes += counts(&fake).values().filter(|count| **count > 1).count();
        // The second crash comes soon after the start.
        let restarted = open(&disk, noting()).await;
        let second = disk.fork();
        drop(restarted);
        let counts = counts_after_a_start(&second).await;
        for text in &acknowledged[..known] {
            assert!(counts.contains_key(text), "{text} is lost");
        }
        let repeated: Vec<_> = counts.iter().filter(|(_, count)| **count > 1).collect();
        assert!(repeated.is_empty(), "twice: {repeated:?}");
    }
    assert!(without_notes > 0, "no crash came between a commit and its checkpoint");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_place_that_another_message_got_after_a_failure_proves_nothing() {
    let disk = SimDisk::new(seed());
    let mut options = noting();
    options.retry = BOUND;
    let (produce_log, fake) = open(&disk, options).await;
    disk.inject(Fault::fail(CallKind::Write, Failure::Io).named(SEGMENT));
    produce_log.produce(vec![message(0, "refused at first")]).await.unwrap();
    until("the failure", || !produce_log.failing().is_empty()).await;
    fake.log("orders", ID, 0).commit(Batch::of(b"k", b"from elsewhere")).unwrap();

    let counts = counts_after_a_start(&disk.fork()).await;

    assert_eq!(counts.get("refused at first"), Some(&1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_place_that_was_noted_before_a_crash_proves_nothing() {
    let disk = SimDisk::new(seed());
    let (produce_log, _fake) = open(&disk, noting()).await;
    let gate = Gate::new();
    disk.inject(Fault::hold(CallKind::Write, &gate).named(SEGMENT));
    produce_log.produce(vec![message(0, "not written")]).await.unwrap();
    let notes = format!("{PRODUCE_LOG}/committed-0");
    until("the note", || disk.contents(&notes).is_some_and(|notes| !notes.is_empty())).await;
    let disk = disk.fork();
    gate.open();
    disk.inject(Fault::fail(CallKind::Write, Failure::Io).named(SEGMENT));
    let mut options = noting();
    options.retry = BOUND;
    let (produce_log, fake) = open(&disk, options).await;
    until("the failure", || !produce_log.failing().is_empty()).await;
    fake.log("orders", ID, 0).commit(Batch::of(b"k", b"from elsewhere")).unwrap();

    let counts = counts_after_a_start(&disk.fork()).await;

    assert_eq!(counts.get("not written"), Some(&1));
}

/// Returns a disk after a crash, and the path of its notes. One message waits, and the next is in its partition.
async fn with_a_note() -> (SimDisk, String) {
    let disk = SimDisk::new(seed());
    let (produce_log, fake) = open(&disk, noting()).await;
    fake.set_unavailable(0, true);
    produce_log.produce(vec![message(0, "waits"), message(1, "noted")]).await.unwrap();
    fake.wait_for("orders", ID, 1, 1).await;
    (disk.fork(), format!("{PRODUCE_LOG}/committed-0"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_in_a_note_loses_no_message() {
    let (disk, notes) = with_a_note().await;
    for at in 0..disk.contents(&notes).unwrap().len() {
        let disk = disk.fork();
        disk.alter(&notes, |bytes| bytes[at] ^= 1);

        assert_eq!(counts_after_a_start(&disk).await.get("waits"), Some(&1), "byte {at}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_note_without_a_checksum_counts() {
    let (disk, notes) = with_a_note().await;
    disk.plant(notes, "[\"orders\",161,1,0,[[1,1]]]\n");

    assert_eq!(counts_after_a_start(&disk).await, [("waits".into(), 1), ("noted".into(), 1)].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn notes_of_another_run_of_the_machine_do_not_count() {
    let disk = SimDisk::new(seed());
    let of_run = |run: Option<&str>| {
        let mut options = noting();
        options.boot = run.map(Into::into);
        options
    };
    let notes = || disk.contents(format!("{PRODUCE_LOG}/committed-0")).is_some();
    let mut seen = Vec::new();
    for run in [Some("first"), Some("first"), Some("second"), None, None, Some("second")] {
        let (produce_log, _fake) = open(&disk, of_run(run)).await;
        seen.push(notes());
        produce_log.produce(vec![message(0, "a"), message(1, "b")]).await.unwrap();
        until("the notes", notes).await;
        produce_log.close(BOUND).await;
    }
    assert_eq!(seen, [false, true, false, false, true, false]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_direct_commit_is_not_repeated() {
    let disk = SimDisk::new(seed());
    let (produce_log, fake) = open(&disk, noting()).await;
    fake.answers_at_once();
    let gate = Gate::new();
    disk.inject(Fault::hold(CallKind::SyncData, &gate).named(SEGMENT));
    produce_log.produce(vec![message(0, "slow")]).await.unwrap();

    let counts = counts_after_a_start(&disk.fork()).await;

    gate.open();
    assert_eq!(counts.get("slow"), Some(&1));
}

#[tokio::test(flavor = "multi_thread")]
async fn sh_02_a_crash_in_the_first_commit_after_a_start_repeats_no_message() {
    let disk = SimDisk::new(seed());
    let (produce_log, fake) = open(&disk, noting()).await;
    produce_log.produce(vec![message(0, "before")]).await.unwrap();
    produce_log.close(BOUND).await;
    fake.log("orders", ID, 0).close().unwrap();
    let kinds = [CallKind::Write, CallKind::SyncData, CallKind::SetLen, CallKind::Read];
    for (kind, name) in kinds.into_iter().flat_map(|kind| [(kind, SEGMENT), (kind, "p00000/hwm")]) {
        let disk = disk.fork();
        let (produce_log, fake) = open(&disk, noting()).await;
        fake.log("orders", ID, 0);
        let gate = Gate::new();
        let held = disk.inject(Fault::hold(kind, &gate).named(name));
        produce_log.produce(vec![message(0, "first")]).await.unwrap();
        let is_over = || fake.log("orders", ID, 0).high_watermark() > 1u32.into();
        until("the call", || disk.fired(held) > 0 || is_over()).await;

        let counts = counts_after_a_start(&disk.fork()).await;

        gate.open();
        assert_eq!((counts.get("before"), counts.get("first")), (Some(&1), Some(&1)), "{kind:?} {name}");
    }
}
