//! Consumer positions: what a crash can lose, and what it must never lose.

use std::{collections::BTreeSet, time::Duration};

use narad_core::{
    internal::{
        AHEAD_SLOT_LEN, AheadRecord, ConsumerPosition, FanoutCursor, encode_watermark,
        testkit::{CallKind, Failure, Fault, seed},
    },
    store::Store,
    testkit::Survival,
};

use crate::store_support::{self, Bench, at, p, position, topic};

const OFFSET: &str = "/data/topics/orders/p00000/consumer.offset";
const AHEAD: &str = "/data/topics/orders/p00000/consumer.ahead";

fn record(store: &Store, position: ConsumerPosition) {
    store.record_position(&topic("orders", 1), p(0), position);
}

fn recovered(bench: &Bench) -> ConsumerPosition {
    let store = bench.open();
    let position = store.consumer_position(&topic("orders", 1), p(0)).unwrap();
    drop(store);
    bench.disk.crash_process();
    position
}

/// Returns all offsets that a position marks as settled, up to a limit that no test exceeds.
fn settled(position: &ConsumerPosition) -> BTreeSet<u64> {
    let below = position.frontier.map_or(0, |frontier| frontier.get() + 1);
    (0..below).chain(position.acked.iter().map(|offset| offset.get())).collect()
}

#[test]
fn cs_01_a_position_is_in_the_page_cache_after_a_tick_and_synced_after_an_interval() {
    let bench = Bench::new(1);
    let store = bench.open();
    record(&store, position(4, &[6, 9]));
    bench.ticks(&store, 1);
    bench.disk.crash_process();
    assert_eq!(recovered(&bench), position(4, &[6, 9]), "a process crash takes less than a tick");

    let bench = Bench::new(seed());
    let store = bench.open();
    record(&store, position(4, &[6, 9]));
    bench.ticks(&store, 11);
    bench.disk.power_loss();
    assert_eq!(recovered(&bench), position(4, &[6, 9]), "a power loss takes less than an interval");
}

#[test]
fn cs_01_syncs_are_one_an_interval_and_spread_over_the_ticks() {
    let bench = Bench::new(1);
    let store = bench.open();
    let spec = topic("orders", 1);
    // Opening each file takes one sync. Only the syncs after that count.
    for partition in 0..3 {
        store.record_position(&spec, p(partition), position(0, &[]));
    }
    bench.ticks(&store, 20);
    let mut most = 0;
    bench.disk.take_calls();
    for tick in 0..100u64 {
        for partition in 0..3 {
            store.record_position(&spec, p(partition), position(tick + 1, &[]));
        }
        bench.ticks(&store, 1);
        let calls = bench.disk.take_calls();
        let on_ahead =
            |kind| calls.iter().filter(|call| call.kind == kind && call.is_on("consumer.ahead")).count();
        assert_eq!(on_ahead(CallKind::Write), 3, "each partition, each tick");
        assert_eq!(on_ahead(CallKind::Open) + on_ahead(CallKind::Create), 0, "the descriptor is held");
        most = most.max(on_ahead(CallKind::SyncData));
        if tick % 10 == 9 {
            assert!(most <= 1, "{most} syncs fell on one tick");
        }
    }
    bench.ticks(&store, 400);
    bench.disk.take_calls();
    bench.ticks(&store, 50);
    let calls = bench.disk.take_calls();
    assert!(calls.is_empty(), "nothing moved, nothing is done: {calls:?}");
}

#[test]
fn cs_02_the_anchor_survives_whatever_a_power_loss_does_to_the_window() {
    // Records of several sectors that differ in each sector, so that a torn write is noticed.
    let large = |frontier: u64| {
        let mut offset = frontier + 1;
        let step = |i: u64| 1 + (frontier * 31 + i * 7) % 100;
        let acked: Vec<u64> = (0..1500).map(|i| (offset += step(i), offset).1).collect();
        position(frontier, &acked)
    };
    let seed = seed();
    for run in 0..40u64 {
        let bench = Bench::new(seed.wrapping_add(run));
        let mut store = bench.open();
        for (anchor, restart) in [(10, false), (20, true), (30, false)] {
            record(&store, large(anchor));
            bench.ticks(&store, 11);
            if restart {
                // The record that the next process finds newest is only in the page cache.
                record(&store, large(anchor + 1));
                bench.ticks(&store, 1);
                drop(store);
                bench.disk.crash_process();
                store = bench.open();
            }
            for window in 2..=3 {
                record(&store, large(anchor + window));
                bench.ticks(&store, 1);
                let crashed = Bench { disk: bench.disk.fork(), clock: bench.clock.clone() };
                crashed.disk.power_loss();
                let found = recovered(&crashed);
                let possible = (anchor..=anchor + window).map(large);
                assert!(possible.into_iter().any(|position| position == found), "{:?}", found.frontier);
            }
        }
    }
}

#[test]
fn the_positions_of_one_topic_are_synced_on_demand_although_those_of_another_fail() {
    let bench = Bench::new(seed());
    let store = bench.open();
    let broken = topic("broken", 2);
    bench
        .disk
        .inject(Fault::fail(CallKind::Write, Failure::Io).named("broken/p00000/consumer.ahead").onwards());
    store.record_position(&broken, p(0), position(1, &[]));
    record(&store, position(4, &[6]));

    assert!(store.sync_positions(&broken).is_err());
    store.sync_positions(&topic("orders", 1)).unwrap();

    bench.disk.power_loss_keeping(Survival::Nothing);
    assert_eq!(recovered(&bench), position(4, &[6]));
}

#[test]
fn cs_02_a_failed_sync_leaves_the_anchor_and_the_window_is_written_again() {
    let bench = Bench::new(seed());
    let store = bench.open();
    record(&store, position(10, &[]));
    bench.ticks(&store, 11);
    let fault =
        bench.disk.inject(Fault::fail(CallKind::SyncData, Failure::Io).named("consumer.ahead").onwards());
    for frontier in 11..60 {
        record(&store, position(frontier, &[]));
        bench.ticks(&store, 3);
    }
    assert!(bench.disk.fired(fault) > 1);
    let crashed = Bench { disk: bench.disk.fork(), clock: bench.clock.clone() };
    crashed.disk.clear_faults();
    crashed.disk.power_loss();
    let found = recovered(&crashed).frontier.unwrap();
    assert!((at(10)..=at(59)).contains(&found), "{found}");

    bench.disk.remove_fault(fault);
    bench.ticks(&store, 700);
    bench.disk.power_loss();
    assert_eq!(recovered(&bench), position(59, &[]), "it heals by itself");
}

/// Returns the position in which exactly these offsets are settled.
fn position_of(settled: &BTreeSet<u64>) -> ConsumerPosition {
    let below = (0..).find(|offset| !settled.contains(offset)).unwrap();
    let acked: Vec<u64> = settled.range(below..).copied().collect();
    position(below.checked_sub(1), &acked)
}

#[test]
fn cs_03_no_crash_recovers_more_than_was_acked_or_less_than_was_synced() {
    let seed = seed();
    for call in (1..).step_by(2) {
        let bench = Bench::new(seed.wrapping_add(call));
        let store = bench.open();
        let cut = bench.disk.inject(Fault::fail_all(Failure::Io).at(call).onwards());
        let (mut safe, mut acked) = (BTreeSet::new(), BTreeSet::new());
        // Acks arrive out of order and in bursts, with pauses, and long enough that consumer.offset is written.
        for round in 0..12u64 {
            for offset in [3, 0, 8, 1, 2, 7] {
                acked.insert(round * 10 + offset);
                record(&store, position_of(&acked));
                bench.ticks(&store, 1);
            }
            for offset in [4, 5, 6, 9] {
                acked.insert(round * 10 + offset);
            }
            record(&store, position_of(&acked));
            bench.ticks(&store, 28);
            if bench.disk.fired(cut) == 0 {
                safe.clone_from(&acked);
            }
        }
        let uncut = bench.disk.fired(cut) == 0;
        drop(store);
        bench.disk.power_loss();
        bench.disk.clear_faults();
        let found = settled(&recovered(&bench));
        assert!(found.is_subset(&acked), "call {call}: {found:?} was never acked");
        assert!(found.is_superset(&safe), "call {call}: {found:?} lost what was synced, {safe:?}");
        if uncut {
            assert_eq!(found, acked);
            assert!(call > 100, "only {call} calls");
            break;
        }
    }
}

#[test]
fn cs_03_consumer_offset_is_levelled_every_half_minute_and_exactly_at_close() {
    let bench = Bench::new(seed());
    let store = bench.open();
    bench.disk.take_calls();
    for tick in 0..650 {
        record(&store, position(tick, &[]));
        bench.ticks(&store, 1);
    }
    assert_eq!(bench.disk.count_on(CallKind::Write, "consumer.offset"), 2, "65 seconds");
    record(&store, position(1000, &[1002]));
    store.close().unwrap();
    drop(store);
    bench.disk.power_loss();
    assert_eq!(bench.disk.contents(OFFSET).unwrap(), encode_watermark(1000.into()));
    assert_eq!(recovered(&bench), position(1000, &[1002]));
}

#[test]
fn cs_03_the_larger_frontier_counts_and_what_was_acked_above_it() {
    let ahead = |frontier: u64, acked: &[u64]| {
        let position = position(frontier, acked);
        AheadRecord { sequence: 3, frontier: position.frontier, acked: position.acked }.encode().0
    };
    for (levelled, expected) in [(5, position(7, &[9, 12])), (10, position(10, &[12]))] {
        let bench = Bench::new(1);
        bench.disk.plant(OFFSET, encode_watermark(at(levelled)));
        bench.disk.plant(AHEAD, ahead(7, &[9, 12]));
        assert_eq!(recovered(&bench), expected);
    }
}

#[test]
fn cs_06_zeros_odd_sizes_and_things_that_are_no_files_are_no_evidence() {
    let bad: [&[u8]; 6] =
        [&[0; 8], b"", &[0, 0, 0, 0, 0, 0, 9], &[0, 0, 0, 0, 0, 0, 0, 9, 9], &[0xFE; 8], &[0; 4096]];
    for bytes in bad {
        let bench = Bench::new(1);
        bench.disk.plant(OFFSET, bytes);
        bench.disk.plant(AHEAD, vec![0; 2 * AHEAD_SLOT_LEN]);
        assert_eq!(recovered(&bench), position(None, &[]), "{bytes:?}");
    }
    let bench = Bench::new(1);
    bench.disk.plant_dir(OFFSET);
    bench.disk.plant_other(AHEAD);
    assert_eq!(recovered(&bench), position(None, &[]));
}

#[test]
fn cs_06_a_frontier_of_zero_comes_back_and_its_zeros_are_not_taken_for_damage() {
    for closed in [true, false] {
        let bench = Bench::new(seed());
        // The state before it settles no more than the state after it.
        bench.disk.plant(OFFSET, (-1i64).to_be_bytes());
        let store = bench.open();
        record(&store, position(0, &[]));
        bench.ticks(&store, 320);
        if closed {
            store.close().unwrap();
        }
        drop(store);
        bench.disk.power_loss();
        assert_eq!(
            bench.disk.contents(OFFSET).unwrap(),
            encode_watermark(at(0)),
            "levelled, closed: {closed}"
        );
        let runtime = bench.runtime();
        let store = Store::open(&runtime, store_support::DATA.as_ref(), Default::default()).unwrap();
        let found = store.consumer_position(&topic("orders", 1), p(0)).unwrap();
        assert_eq!(found, position(0, &[]), "closed: {closed}");
        assert_eq!(runtime.metrics().error_count("storage", "state_file"), 0, "closed: {closed}");
    }
}

#[test]
fn cs_04_a_position_that_cannot_be_read_is_not_taken_for_nothing() {
    let bench = Bench::new(1);
    bench.disk.plant(OFFSET, 41i64.to_be_bytes());
    let store = bench.open();
    bench.disk.inject(Fault::fail(CallKind::Open, Failure::Io).named("consumer.offset"));
    let spec = topic("orders", 1);
    assert!(store.consumer_position(&spec, p(0)).is_err());
    assert_eq!(store.consumer_position(&spec, p(0)).unwrap(), position(41, &[]));
}

#[test]
fn a_position_that_moved_is_seen_before_it_is_written() {
    let bench = Bench::new(1);
    let store = bench.open();
    record(&store, position(5, &[8]));
    assert_eq!(store.consumer_position(&topic("orders", 1), p(0)).unwrap(), position(5, &[8]));
    bench.clock.advance(Duration::from_secs(3600));
    bench.ticks(&store, 3);
    assert_eq!(store.consumer_position(&topic("orders", 1), p(0)).unwrap(), position(5, &[8]));
}

#[test]
fn a_full_disk_costs_no_position_once_there_is_space_again() {
    let bench = Bench::new(1);
    let store = bench.open();
    record(&store, position(1, &[]));
    bench.ticks(&store, 11);
    let full = bench.disk.inject(Fault::fail(CallKind::Write, Failure::NoSpace).onwards());
    record(&store, position(2, &[]));
    bench.ticks(&store, 400);
    let tries = bench.disk.fired(full);
    assert!((2..=82).contains(&tries), "{tries} tries in 40 seconds");
    bench.disk.remove_fault(full);
    // However long the disk was full, this takes no longer than a usual write and sync, plus a wait of one second.
    bench.ticks(&store, 22);
    bench.disk.power_loss();
    assert_eq!(recovered(&bench), position(2, &[]));
}

#[test]
fn cs_06_a_cut_fails_until_its_sync_succeeds() {
    for file in ["consumer.offset", "consumer.ahead"] {
        let bench = Bench::new(seed());
        let store = bench.open();
        record(&store, position(7, &[]));
        store.close().unwrap();
        let store = bench.open();
        let cut = || store.cut_position(&topic("orders", 1), p(0), at(3));
        bench.disk.inject(Fault::fail(CallKind::SyncData, Failure::Io).named(file).onwards());

        for attempt in 0..5 {
            assert!(cut().is_err(), "{file}, attempt {attempt}");
        }
        bench.disk.clear_faults();
        cut().unwrap();

        bench.disk.power_loss_keeping(Survival::Nothing);
        assert_eq!(recovered(&bench), position(2, &[]), "{file}");
    }
}

#[test]
fn a_cursor_whose_sync_failed_is_not_read_back() {
    let bench = Bench::new(seed());
    let (store, spec) = (bench.open(), topic("orders", 1));
    let cursor = |next| FanoutCursor { epoch: 1, next: at(next) };
    store.log(&spec, p(0)).unwrap();
    store.record_fanout_cursor(&spec, p(0), "child", cursor(8)).unwrap();
    bench.disk.inject(Fault::fail(CallKind::SyncData, Failure::Io));

    store.record_fanout_cursor(&spec, p(0), "child", cursor(3)).unwrap_err();

    assert_eq!(store.fanout_cursor(&spec, p(0), "child").unwrap(), Some(cursor(8)));
}

#[test]
fn the_first_use_by_consumers_is_stored_after_a_failure() {
    let bench = Bench::new(seed());
    let (store, spec) = (bench.open(), topic("orders", 1));
    store.log(&spec, p(0)).unwrap();
    bench.disk.inject(Fault::fail(CallKind::Create, Failure::Io).named("consumer.offset"));

    store.note_consumers(&spec, p(0)).unwrap_err();
    bench.ticks(&store, 1);
    bench.disk.crash_process();

    let store = bench.open();
    store.log(&spec, p(0)).unwrap();
    assert_eq!(store.has_consumers(&spec), Some(true));
}
