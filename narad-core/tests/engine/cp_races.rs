//! A pass beside commits, reads, retention and a close. Each test holds one disk call at a gate.

use std::{
    sync::Arc,
    thread::{self, JoinHandle},
    time::Duration,
};

use narad_compaction::ByKey;
use narad_core::{
    Error, Result,
    format::Offset,
    internal::testkit::{CallKind, Failure, Fault, Gate},
    log::{Compacted, Log},
    plugin::{RetentionDecision, RetentionPolicy, RetentionView},
};

use crate::{
    common::{codecs, offset},
    disk::{Rig, zstd},
    keyed::{commit_each, latest, names, shown},
};

/// A log of two sealed segments, which a pass joins.
fn log() -> (Rig, Log) {
    let rig = Rig::new();
    let log = rig.open_with(latest());
    commit_each(&log, "a=1 a=2 b=1 a=3 a=4 a=5");
    (rig, log)
}

/// Runs `work` in a thread, up to the first call of `kind` on `name`.
fn held<T: Send + 'static>(
    (rig, log): (&Rig, &Log),
    (kind, name): (CallKind, &str),
    work: fn(&Log) -> T,
) -> (Gate, JoinHandle<T>) {
    let gate = Gate::new();
    rig.disk.inject(Fault::hold(kind, &gate).named(name));
    let log = log.clone();
    let running = thread::spawn(move || work(&log));
    gate.wait_for(1);
    (gate, running)
}

fn held_pass(rig: &Rig, log: &Log) -> (Gate, JoinHandle<Result<Compacted>>) {
    held((rig, log), (CallKind::SyncData, "*.tmp.log"), Log::compact)
}

#[test]
fn cp_32_commits_and_reads_do_not_wait_for_a_pass() {
    let (rig, log) = log();
    let (gate, pass) = held_pass(&rig, &log);

    commit_each(&log, "b=2 c=1 c=2 c=3");
    assert_eq!(log.compact().unwrap(), Compacted::default(), "one pass at a time");
    assert_eq!(log.read(offset(0)).unwrap().payload, "1");
    gate.open();

    assert_eq!(pass.join().unwrap().unwrap().removed_records, 4);
    assert_eq!(shown(&log), "2:b=1 5:a=5 6:b=2 7:c=1 8:c=2 9:c=3");
}

#[test]
fn cp_12_a_read_whose_file_is_replaced_under_it_finds_no_damage() {
    let (rig, log) = log();
    log.close().unwrap();
    let log = rig.open_with(latest());
    log.segments();
    let (gate, read) = held((&rig, &log), (CallKind::Open, "*0.log"), |log| log.read(offset(2)));

    log.compact().unwrap();
    gate.open();

    assert_eq!(read.join().unwrap().unwrap().payload, "1");
}

#[test]
fn cp_11_a_slow_read_of_the_old_file_does_not_bring_a_value_back() {
    let (rig, log) = log();
    log.close().unwrap();
    let log = rig.open_with(latest());
    log.segments();
    let (gate, read) = held((&rig, &log), (CallKind::Read, "*0.log"), |log| log.read(offset(0)));

    log.compact().unwrap();
    gate.open();
    _ = read.join().unwrap();

    assert!(matches!(log.read(offset(0)), Err(Error::Removed { .. })));
}

#[test]
fn cp_11_an_iterator_does_not_go_on_in_a_frame_that_was_replaced() {
    let rig = Rig::new();
    let log = rig.open_with(latest());
    log.commit(crate::keyed::batch("a=1 a=2 a=3")).unwrap();
    let mut records = log.records(Offset::ZERO);
    records.next();

    log.compact_all().unwrap();

    assert_eq!(records.next().unwrap().unwrap().payload, "3");
}

#[test]
fn cp_32_a_trim_wins_a_race_with_a_pass() {
    for (kind, name) in [(CallKind::SyncData, "*.tmp.log"), (CallKind::Open, "*0.log")] {
        let (rig, log) = log();
        let (gate, pass) = held((&rig, &log), (kind, name), Log::compact);

        log.trim(offset(3)).unwrap();
        gate.open();

        assert_eq!(pass.join().unwrap().unwrap(), Compacted::default());
        assert_eq!(names(&rig, ".log"), ["3.log", "6.log"]);
        assert_eq!(rig.disk.count_on(CallKind::Rename, "*.log"), 0);
    }
}

/// Expires the oldest segment, and does `0` while it decides.
struct Meanwhile(Box<dyn Fn() + Send + Sync>);

impl std::fmt::Debug for Meanwhile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Meanwhile")
    }
}

impl RetentionPolicy for Meanwhile {
    fn name(&self) -> &str {
        "meanwhile"
    }
    fn roll_age(&self) -> Option<Duration> {
        None
    }
    fn decide(&self, _: &RetentionView<'_>) -> RetentionDecision {
        (self.0)();
        RetentionDecision::expire(1, "test")
    }
}

#[test]
fn cp_32_retention_spares_an_expired_segment_that_was_joined_while_it_decided() {
    let (_rig, log) = log();
    let same = log.clone();
    log.set_retention(Arc::new(Meanwhile(Box::new(move || _ = same.compact().unwrap()))));

    assert_eq!(log.sweep(None).unwrap().segments, 0);

    assert_eq!(shown(&log), "2:b=1 5:a=5");
}

#[test]
fn cp_23_a_new_file_that_retention_overtakes_during_its_rename_is_removed_first() {
    let (rig, log) = log();
    log.set_retention(Arc::new(Meanwhile(Box::new(|| ()))));
    let (gate, pass) = held((&rig, &log), (CallKind::Rename, "*.log"), Log::compact);
    let same = log.clone();
    let sweep = thread::spawn(move || same.sweep(None));
    while log.oldest_offset() == Offset::ZERO {
        thread::yield_now();
    }

    gate.open();
    pass.join().unwrap().unwrap();
    sweep.join().unwrap().unwrap();

    let calls = rig.disk.calls();
    let first = calls.iter().find(|call| call.kind == CallKind::Remove && !call.is_on("*.tmp.log"));
    assert!(first.unwrap().is_on("*-00000000000000000001.log"));
    assert_eq!(names(&rig, ".log"), ["3.log", "6.log"]);
}

#[test]
fn cp_23_a_reopen_does_not_take_a_file_that_waits_to_be_unlinked() {
    let (rig, log) = log();
    rig.disk.inject(Fault::fail(CallKind::SyncDir, Failure::Io));
    log.compact().unwrap_err();
    rig.disk.inject(Fault::fail(CallKind::SyncData, Failure::Io).named("*6.log"));
    log.commit(crate::keyed::batch("c=1")).unwrap_err();

    log.reopen().unwrap();
    log.sweep(None).unwrap();

    assert_eq!(shown(&log), "0:a=1 1:a=2 2:b=1 3:a=3 4:a=4 5:a=5");
    assert_eq!(names(&rig, "-"), [""; 0]);
}

#[test]
fn cp_32_a_close_a_new_policy_or_a_new_codec_ends_a_pass_before_it_replaces_anything() {
    let changes: [fn(&Log); 3] = [
        |log| log.close().unwrap(),
        |log| log.set_compaction(Some(Arc::new(ByKey::tombstones()))).unwrap(),
        |log| log.set_codec(zstd(), codecs()).unwrap(),
    ];
    for change in changes {
        let (rig, log) = log();
        let (gate, pass) = held_pass(&rig, &log);

        change(&log);
        gate.open();

        assert!(matches!(
            pass.join().unwrap(),
            Err(Error::Closed) | Ok(Compacted { removed_records: 0, .. })
        ));
        drop(log);
        assert_eq!(shown(&rig.open()), "0:a=1 1:a=2 2:b=1 3:a=3 4:a=4 5:a=5");
        assert_eq!(names(&rig, "-"), [""; 0]);
    }
}
