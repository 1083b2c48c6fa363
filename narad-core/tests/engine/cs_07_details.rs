//! Tests the `consumer.details` state files: what a crash can lose, and when the files do not exist.

use std::sync::{
    Arc, Barrier,
    atomic::{AtomicUsize, Ordering},
};

use narad_core::{
    internal::{
        ConsumerDetails,
        testkit::{CallKind, Failure, Fault, seed},
    },
    store::Store,
    testkit::Survival,
};

use crate::store_support::{Bench, p, position, topic};

const DIR: &str = "/data/topics/orders/p00000";

/// Details that are a number, written out as many times.
#[derive(Debug, Default)]
struct Count(AtomicUsize);

impl ConsumerDetails for Count {
    fn encode(&self) -> Vec<u8> {
        encoded(self.0.load(Ordering::Relaxed))
    }
}

fn encoded(count: usize) -> Vec<u8> {
    format!("{count} ").repeat(count).into_bytes()
}

fn record(store: &Store, count: &Arc<Count>, to: usize) {
    count.0.store(to, Ordering::Relaxed);
    let details: Arc<dyn ConsumerDetails> = Arc::<Count>::clone(count);
    store.record_details(&topic("orders", 1), p(0), details);
}

fn recovered(bench: &Bench) -> Vec<u8> {
    bench.open().consumer_details(&topic("orders", 1), p(0)).unwrap()
}

#[test]
fn cs_07_without_details_there_are_no_files() {
    let bench = Bench::new(1);
    let (store, count) = (bench.open(), Arc::default());

    record(&store, &count, 0);
    store.record_position(&topic("orders", 1), p(0), position(3, &[]));
    bench.ticks(&store, 20);
    store.close().unwrap();

    assert!(!bench.names(DIR).iter().any(|name| name.contains("details")), "{:?}", bench.names(DIR));
    drop(store);
    assert_eq!(recovered(&bench), b"");
}

#[test]
fn cs_07_details_are_in_the_page_cache_after_a_tick_and_exact_after_a_close() {
    let bench = Bench::new(seed());
    let (store, count) = (bench.open(), Arc::default());

    record(&store, &count, 7);
    bench.ticks(&store, 1);
    let crashed = Bench { disk: bench.disk.fork(), clock: bench.clock.clone() };
    crashed.disk.crash_process();
    record(&store, &count, 8);
    store.close().unwrap();
    drop(store);
    bench.disk.power_loss();

    assert_eq!(recovered(&crashed), encoded(7));
    assert_eq!(recovered(&bench), encoded(8));
    assert_eq!(bench.open().consumer_position(&topic("orders", 1), p(0)).unwrap(), position(None, &[]));
}

#[test]
fn cs_07_large_details_are_written_at_most_once_a_second_for_each_mebibyte() {
    let bench = Bench::new(1);
    let (store, count) = (bench.open(), Arc::default());
    record(&store, &count, 400_000);
    bench.ticks(&store, 1);

    record(&store, &count, 400_001);
    bench.ticks(&store, 20);
    assert_eq!(store.consumer_details(&topic("orders", 1), p(0)).unwrap(), encoded(400_000));
    bench.ticks(&store, 20);

    assert_eq!(store.consumer_details(&topic("orders", 1), p(0)).unwrap(), encoded(400_001));
}

#[test]
fn cs_07_large_details_of_many_partitions_share_a_limit_that_spares_small_ones() {
    let bench = Bench::new(1);
    let (store, specs) = (bench.open(), Vec::from_iter((2..62).map(|id| topic(&format!("t{id}"), id))));
    // 60 times 100 KB: 0.1 s for each alone, and 1.4 s for all.
    let record_all = |round: usize| {
        for spec in &specs {
            store.record_details(spec, p(0), Arc::new(Count((16_600 + round).into())));
        }
        record(&store, &Arc::default(), round);
    };
    let all_have = |round: usize| {
        specs.iter().all(|spec| store.consumer_details(spec, p(0)).unwrap() == encoded(16_600 + round))
    };
    record_all(1);
    bench.ticks(&store, 1);

    record_all(2);
    bench.ticks(&store, 10);
    assert!(all_have(1));
    assert_eq!(store.consumer_details(&topic("orders", 1), p(0)).unwrap(), encoded(2));
    bench.ticks(&store, 10);

    assert!(all_have(2));
}

#[test]
fn cs_07_details_whose_sync_failed_are_written_again() {
    let bench = Bench::new(seed());
    let (store, count) = (bench.open(), Arc::default());
    record(&store, &count, 1);
    // A position keeps the files open, so the next details are synced some ticks after their write.
    store.record_position(&topic("orders", 1), p(0), position(3, &[]));
    bench.ticks(&store, 20);
    let failure = bench.disk.inject(Fault::fail(CallKind::SyncData, Failure::Io));

    // So many sectors that the failed sync drops some.
    record(&store, &count, 5000);
    bench.ticks(&store, 30);
    bench.disk.power_loss_keeping(Survival::Nothing);

    assert_eq!(bench.disk.fired(failure), 1);
    assert!(recovered(&bench) == encoded(5000));
}

/// Cuts the power at every file operation.
#[test]
fn cs_07_no_crash_loses_details_that_were_synced() {
    let seed = seed();
    for call in 1.. {
        let bench = Bench::new(seed.wrapping_add(call));
        let (store, count) = (bench.open(), Arc::default());
        let cut = bench.disk.inject(Fault::fail_all(Failure::Io).at(call).onwards());
        let mut safe = 0;
        for round in 1..=8 {
            // Each longer or shorter than the one before.
            let value = 900 + round - 200 * (round % 2);
            record(&store, &count, value);
            bench.ticks(&store, 13);
            if bench.disk.fired(cut) == 0 {
                safe = value;
            }
        }
        let is_uncut = bench.disk.fired(cut) == 0;
        drop(store);
        bench.disk.power_loss();
        bench.disk.clear_faults();

        let found = recovered(&bench);
        let possible = (1..=8).map(|round| 900 + round - 200 * (round % 2)).chain([0]);
        let found =
            possible.into_iter().find(|&value| encoded(value) == found).expect("one that was written");
        let order = |value: usize| if value == 0 { 0 } else { value % 100 };
        assert!(order(found) >= order(safe), "call {call}: {found}, and {safe} was synced");
        if is_uncut {
            assert!(call > 20, "only {call} calls");
            break;
        }
    }
}

/// Details that are a text. Their changes are what was added to it.
#[derive(Debug)]
struct Growing {
    text: Vec<u8>,
    len: AtomicUsize,
    encoded: AtomicUsize,
    /// How often they were encoded whole.
    wholes: AtomicUsize,
}

impl Growing {
    fn new() -> Arc<Self> {
        Arc::new(Self { text: encoded(700_000), len: 0.into(), encoded: 0.into(), wholes: 0.into() })
    }

    fn grow_to(self: &Arc<Self>, store: &Store, len: usize) {
        self.len.store(len, Ordering::Relaxed);
        store.record_details(&topic("orders", 1), p(0), Arc::<Self>::clone(self));
    }
}

impl ConsumerDetails for Growing {
    fn encode(&self) -> Vec<u8> {
        self.wholes.fetch_add(1, Ordering::Relaxed);
        self.encoded.store(0, Ordering::Relaxed);
        self.encode_changes().unwrap()
    }

    fn encode_changes(&self) -> Option<Vec<u8>> {
        let len = self.len.load(Ordering::Relaxed);
        Some(self.text[self.encoded.swap(len, Ordering::Relaxed)..len].to_vec())
    }
}

#[test]
fn cs_07_changes_of_large_details_are_written_after_a_tick_also_after_a_pause() {
    let bench = Bench::new(seed());
    let (store, details) = (bench.open(), Growing::new());
    details.grow_to(&store, 4_000_000);
    bench.ticks(&store, 1);

    for (len, pause) in [(4_000_010, 0), (4_000_020, 700), (4_000_030, 0)] {
        bench.ticks(&store, pause);
        details.grow_to(&store, len);
        bench.ticks(&store, 1);

        let crashed = Bench { disk: bench.disk.fork(), clock: bench.clock.clone() };
        crashed.disk.crash_process();
        assert!(recovered(&crashed) == details.text[..len], "{len}");
    }
    assert_eq!(details.wholes.load(Ordering::Relaxed), 1);
}

#[test]
fn cs_07_after_a_failure_very_large_details_are_written_again_within_a_second() {
    let bench = Bench::new(seed());
    let store = bench.open();
    let details = Growing::new();
    details.grow_to(&store, 4_800_000);
    bench.ticks(&store, 1);
    let failure = bench.disk.inject(Fault::fail(CallKind::Write, Failure::Io));

    details.grow_to(&store, 4_800_010);
    bench.ticks(&store, 11);

    assert_eq!(bench.disk.fired(failure), 1);
    assert_eq!(store.consumer_details(&topic("orders", 1), p(0)).unwrap().len(), 4_800_010);
}

/// Fails each file operation in turn: once, or until the power goes.
#[test]
fn cs_07_no_failure_loses_changes_that_were_synced() {
    let seed = seed();
    let text = Growing::new().text[..300_000].to_vec();
    for (call, lasts) in (1..).flat_map(|call| [(call, false), (call, true)]) {
        let bench = Bench::new(seed.wrapping_add(call));
        let store = bench.open();
        let details =
            Arc::new(Growing { text: text.clone(), len: 0.into(), encoded: 0.into(), wholes: 0.into() });
        let fault = Fault::fail_all(Failure::Io).at(call);
        let cut = bench.disk.inject(if lasts { fault.onwards() } else { fault });
        let lens = [5000, 5100, 50_000, 200_000, 200_100, 210_000];
        let mut safe = 0;
        for len in lens {
            details.grow_to(&store, len);
            bench.ticks(&store, 35);
            if !lasts || bench.disk.fired(cut) == 0 {
                safe = len;
            }
        }
        let is_uncut = bench.disk.fired(cut) == 0;
        let crashed = Bench { disk: bench.disk.fork(), clock: bench.clock.clone() };
        crashed.disk.power_loss();
        crashed.disk.clear_faults();

        let found = recovered(&crashed);
        assert!(text.starts_with(&found), "call {call}");
        assert!(found.is_empty() || lens.contains(&found.len()), "call {call}: {}", found.len());
        assert!(found.len() >= safe, "call {call}: {}, and {safe} was synced", found.len());
        if is_uncut {
            assert_eq!(details.wholes.load(Ordering::Relaxed), 2, "many changes are joined");
            break;
        }
    }
}

/// Details that stop the write of a position: it waits at the barrier twice.
#[derive(Debug)]
struct Stalling(Barrier);

impl ConsumerDetails for Stalling {
    fn encode(&self) -> Vec<u8> {
        self.0.wait();
        self.0.wait();
        encoded(1)
    }
}

#[test]
fn a_slow_write_for_a_deleted_topic_does_not_reach_the_restored_one() {
    const MARKER: &str = "/data/topics/orders/incarnation";
    let (bench, orders) = (Bench::new(1), topic("orders", 1));
    let restored = topic("orders", 2);
    let (store, details) = (bench.open(), Arc::new(Stalling(Barrier::new(2))));
    store.log(&orders, p(0)).unwrap();
    let marker = bench.disk.contents(MARKER).unwrap();
    store.record_position(&orders, p(0), position(3, &[]));
    store.record_details(&orders, p(0), Arc::<Stalling>::clone(&details));

    std::thread::scope(|scope| {
        scope.spawn(|| bench.ticks(&store, 1));
        details.0.wait();
        store.delete_topic("orders", orders.incarnation).unwrap();
        bench.disk.plant_dir(DIR);
        bench.disk.plant(MARKER, marker);
        store.adopt(&store.directories().unwrap()[0], restored.incarnation).unwrap();
        details.0.wait();
    });

    assert_eq!(store.consumer_position(&restored, p(0)).unwrap(), position(None, &[]));
    assert_eq!(store.consumer_details(&restored, p(0)).unwrap(), b"");
}
