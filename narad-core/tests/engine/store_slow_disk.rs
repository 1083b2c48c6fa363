//! On a slow disk, the partitions of a topic wait for their fsyncs together. Work on the whole topic still waits for each.

use std::{
    collections::BTreeSet,
    path::Path,
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};

use narad_core::{
    clock::Clock,
    format::{Batch, Offset},
    internal::testkit::{CallKind, Failure, Fault, Gate, seed},
    runtime::Runtime,
    store::{Store, StoreOptions, TopicSpec},
    testkit::{ManualClock, SimDisk, Survival},
};

use crate::{
    store_support::{DATA, at, p, position, topic},
    threads::bounded,
};

const PARTITIONS: u32 = 64;

/// A clock by which everything takes at least a millisecond.
#[derive(Debug)]
struct Racing(ManualClock);

impl Clock for Racing {
    fn unix_ms(&self) -> i64 {
        self.0.unix_ms()
    }

    fn monotonic(&self) -> Duration {
        self.0.advance(Duration::from_millis(1));
        self.0.monotonic()
    }
}

fn open(disk: &SimDisk) -> Store {
    let runtime = Runtime::driven_by_hand(Arc::new(disk.process()), Arc::new(Racing(ManualClock::new())));
    let mut options = StoreOptions::with_metadata();
    // The fsync of each write is due at the next tick.
    options.consumer_commit_interval = Duration::from_millis(10);
    Store::open(&runtime, Path::new(DATA), options).unwrap()
}

fn wide() -> TopicSpec {
    let mut spec = topic("wide", 1);
    spec.partitions = PARTITIONS;
    spec
}

/// Returns a store with a committed and settled record in each partition. The positions are only in memory.
fn used() -> (SimDisk, Store) {
    let disk = SimDisk::new(seed());
    let store = open(&disk);
    for partition in (0..PARTITIONS).map(p) {
        store.log(&wide(), partition).unwrap().commit(Batch::of(b"", b"x")).unwrap();
        store.record_position(&wide(), partition, position(0, &[]));
    }
    (disk, store)
}

/// Runs `work`, and fails unless `together` of its later fsyncs of `files` overlap.
fn overlapping(disk: &SimDisk, files: &str, together: usize, work: impl FnOnce() + Send) {
    let gate = Gate::new();
    disk.inject(Fault::hold(CallKind::SyncData, &gate).named(files).at(20).onwards());
    thread::scope(|scope| {
        scope.spawn(work);
        gate.wait_for(together);
        gate.open();
    });
}

fn ack_all(store: &Store, frontier: u64) {
    (0..PARTITIONS).for_each(|one| store.record_position(&wide(), p(one), position(frontier, &[])));
}

/// Returns the different frontiers that a new process finds.
fn frontiers(disk: &SimDisk) -> BTreeSet<Option<Offset>> {
    let store = open(&disk.fork());
    (0..PARTITIONS).map(|one| store.consumer_position(&wide(), p(one)).unwrap().frontier).collect()
}

fn assert_settled(store: &Store) {
    for partition in (0..PARTITIONS).map(p) {
        assert_eq!(store.log(&wide(), partition).unwrap().high_watermark(), at(1));
        assert_eq!(store.consumer_position(&wide(), partition).unwrap(), position(0, &[]));
    }
}

#[test]
fn a_close_overlaps_logs_and_positions() {
    for files in ["hwm", "consumer.offset"] {
        let (disk, store) = used();

        overlapping(&disk, files, 16, || store.close().unwrap());

        assert_eq!(disk.open_files(), 0);
        disk.power_loss_keeping(Survival::Nothing);
        assert_settled(&open(&disk));
    }
}

#[test]
fn a_tick_without_time_for_all_fsyncs_writes_every_ack_and_later_ticks_sync_them() {
    let (disk, store) = used();
    store.tick();
    assert_eq!(frontiers(&disk), [None, Some(at(0))].into(), "some files are not open yet");
    (0..10).for_each(|_| store.tick());

    ack_all(&store, 1);
    store.tick();
    assert_eq!(frontiers(&disk), [Some(at(1))].into());
    disk.take_calls();
    store.tick();
    assert!((1..PARTITIONS as usize).contains(&disk.count(CallKind::SyncData)));
    (0..10).for_each(|_| store.tick());

    disk.power_loss_keeping(Survival::Nothing);
    assert_eq!(frontiers(&disk), [Some(at(1))].into());
}

#[test]
fn position_files_close_30_seconds_after_the_last_ack() {
    let (disk, clock) = (SimDisk::new(seed()), Arc::new(ManualClock::new()));
    let runtime = Runtime::driven_by_hand(Arc::new(disk.process()), clock.clone());
    let store = Store::open(&runtime, Path::new(DATA), StoreOptions::with_metadata()).unwrap();
    let idle = disk.open_files();
    let open_after = |seconds| {
        store.tick();
        clock.advance(Duration::from_secs(seconds));
        store.tick();
        disk.open_files() - idle
    };

    for frontier in 1..4 {
        store.record_position(&wide(), p(0), position(frontier, &[]));
        assert_eq!(open_after(29), 1, "after ack {frontier}");
    }

    assert_eq!(open_after(1), 0);
}

/// Returns the disk as it is when a close first syncs one of `files`.
fn cut_short(disk: &SimDisk, store: &Store, files: &str) -> SimDisk {
    let gate = Gate::new();
    disk.inject(Fault::hold(CallKind::SyncData, &gate).named(files));
    thread::scope(|scope| {
        scope.spawn(|| store.close().unwrap());
        gate.wait_for(1);
        let left = disk.fork();
        gate.open();
        left
    })
}

#[test]
fn a_close_that_is_cut_short_at_a_log_has_synced_the_acks() {
    let (disk, store) = used();

    let left = cut_short(&disk, &store, "hwm");

    left.power_loss_keeping(Survival::Nothing);
    assert_settled(&open(&left));
}

#[test]
fn a_close_that_is_cut_short_at_a_position_has_written_to_all_open_files() {
    let (disk, store) = used();
    (0..10).for_each(|_| store.tick());
    ack_all(&store, 1);

    let left = cut_short(&disk, &store, "consumer.offset");

    assert_eq!(frontiers(&left), [Some(at(1))].into());
}

#[test]
fn a_start_after_a_crash_overlaps_recoveries() {
    let (disk, _crashed) = used();
    disk.crash_process();
    let store = open(&disk);

    overlapping(&disk, "*.log", 8, || assert!(store.open_all(&[wide()], None).is_empty()));
}

#[test]
fn a_delete_overlaps_closes() {
    let (disk, store) = used();

    overlapping(&disk, "hwm", 16, || store.delete_topic("wide", wide().incarnation).unwrap());

    assert!(!store.has_files("wide").unwrap());
}

#[test]
fn a_close_and_a_delete_wait_for_an_open_and_close_its_log() {
    let ends: [fn(&Store) -> narad_core::Result<()>; 2] =
        [Store::close, |store| store.delete_topic("wide", wide().incarnation)];
    for end in ends {
        let (disk, gate) = (SimDisk::new(seed()), Gate::new());
        let store = open(&disk);
        let (done, ended) = mpsc::channel();
        disk.inject(Fault::hold(CallKind::List, &gate).named("p00000"));
        thread::scope(|scope| {
            let opening = scope.spawn(|| store.log(&wide(), p(0)).unwrap());
            gate.wait_for(1);

            scope.spawn(|| done.send(end(&store)).unwrap());
            let early = ended.recv_timeout(Duration::from_millis(50));
            gate.open();

            assert!(early.is_err(), "it did not wait");
            ended.recv().unwrap().unwrap();
            assert!(opening.join().unwrap().is_closed());
        });
    }
}

#[test]
fn a_tick_does_not_wait_to_claim_a_topic_with_a_busy_partition() {
    let (disk, gate) = (SimDisk::new(seed()), Gate::new());
    let store = open(&disk);
    store.leave_trace(&wide(), p(0)).unwrap();
    store.check_incarnation(&wide()).unwrap();
    store.record_position(&wide(), p(1), position(0, &[]));
    let is_saved = || disk.contents("/data/topics/wide/p00001/consumer.ahead").is_some();
    disk.inject(Fault::hold(CallKind::List, &gate).named("p00000"));

    thread::scope(|scope| {
        scope.spawn(|| store.stats(&wide(), p(0)).unwrap());
        gate.wait_for(1);
        store.tick();
        assert!(!is_saved());
        gate.open();
    });

    store.tick();
    assert!(is_saved());
}

#[test]
fn the_name_of_a_partition_is_synced_again_after_a_failure() {
    let disk = SimDisk::new(seed());
    let store = open(&disk);
    store.log(&wide(), p(0)).unwrap();
    disk.inject(Fault::fail(CallKind::SyncDir, Failure::Io).named("wide"));
    store.leave_trace(&wide(), p(1)).unwrap_err();

    store.leave_trace(&wide(), p(1)).unwrap();

    disk.power_loss_keeping(Survival::Nothing);
    assert!(disk.contents("/data/topics/wide/p00001/hwm").is_some());
}

#[test]
fn a_topic_whose_position_hangs_holds_up_the_positions_of_no_other() {
    bounded(|| {
        let (disk, store) = used();
        let other = topic("other", 2);
        store.log(&other, p(0)).unwrap().commit(Batch::of(b"", b"x")).unwrap();
        store.record_position(&other, p(0), position(0, &[]));
        let gate = Gate::new();
        disk.inject(Fault::hold(CallKind::SyncData, &gate).named("consumer*").at(1));

        thread::scope(|scope| {
            scope.spawn(|| store.sync_positions(&wide()).unwrap());
            gate.wait_for(1);
            store.sync_positions(&other).unwrap();
            gate.open();
        });

        disk.power_loss_keeping(Survival::Nothing);
        let store = open(&disk);
        let frontier =
            |spec: &TopicSpec, partition| store.consumer_position(spec, p(partition)).unwrap().frontier;
        assert_eq!(frontier(&other, 0), Some(at(0)));
        assert!((0..PARTITIONS).all(|partition| frontier(&wide(), partition) == Some(at(0))));
    });
}
