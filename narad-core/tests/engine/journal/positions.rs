//! Consumer positions in the journal.

use std::{
    path::Path,
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};

use narad_core::{
    identity::{Incarnation, PartitionId},
    internal::{
        ConsumerDetails, ConsumerPosition,
        testkit::{CallKind, Failure, Fault, Gate},
    },
    log::JournalOptions,
    runtime::{Runtime, RuntimeOptions},
    store::{Store, StoreOptions, TopicSpec},
    testkit::{Survival, Verbatim},
};

use crate::journal::rig::{JOURNAL, Rig, at};

const FIRST: PartitionId = PartitionId(0);

#[derive(Debug)]
struct Details(u8);

impl ConsumerDetails for Details {
    fn encode(&self) -> Vec<u8> {
        vec![self.0]
    }
}

fn open(rig: &Rig) -> Store {
    let mut options = StoreOptions::default();
    options.journal = Some(JournalOptions::default());
    options.held_position_files = 1000;
    Store::open(&rig.runtime, Path::new("/d"), options).unwrap()
}

fn orders() -> TopicSpec {
    TopicSpec::new("orders", Incarnation::new(1), 100, Arc::new(Verbatim))
}

fn settle(store: &Store, partition: PartitionId, frontier: u8) {
    let position = ConsumerPosition { frontier: Some(at(frontier.into())), acked: Vec::new() };
    store.record_position(&orders(), partition, position);
    store.record_details(&orders(), partition, Arc::new(Details(frontier)));
}

fn tick(rig: &Rig, store: &Store, ticks: u32) {
    for _ in 0..ticks {
        store.tick();
        rig.clock.advance(Duration::from_millis(100));
    }
}

/// Returns the frontier and the details.
fn state(store: &Store, partition: PartitionId) -> (u64, u64) {
    let frontier = store.consumer_position(&orders(), partition).unwrap().frontier;
    let details = store.consumer_details(&orders(), partition).unwrap();
    (frontier.map_or(0, |offset| offset.get()), details.first().map_or(0, |&byte| byte.into()))
}

/// Returns a store whose first partition is at 50. Its files have made only 5 durable.
fn used(rig: &Rig) -> Store {
    let store = open(rig);
    for frontier in [5, 20, 30, 40, 50] {
        settle(&store, FIRST, frontier);
        if frontier == 5 {
            store.sync_positions(&orders()).unwrap();
        }
        tick(rig, &store, 12);
    }
    store
}

#[test]
fn jn_45_the_acks_of_100_partitions_share_one_fsync_a_second() {
    let rig = Rig::new(1);
    let store = open(&rig);
    let second = |frontier| {
        (0..100).for_each(|partition| settle(&store, PartitionId(partition), frontier));
        tick(&rig, &store, 10);
    };
    // Each partition syncs its files once in the first 10 s, and then every 30 s.
    (1..=12).for_each(second);
    rig.disk.take_calls();

    (13..=22).for_each(second);
    tick(&rig, &store, 2);

    assert_eq!(rig.disk.count_on(CallKind::SyncData, "consumer.*"), 0);
    assert!((10..=15).contains(&rig.disk.count(CallKind::SyncData)));
    let rig = rig.after(Survival::Nothing);
    let store = open(&rig);
    assert!((0..100).all(|partition| state(&store, PartitionId(partition)) == (22, 22)));
    store.close().unwrap();
    assert!(store.journals()[0].waiting().is_empty());
}

#[test]
fn jn_45_a_seek_backwards_lasts_whenever_the_power_goes() {
    for call in 1.. {
        let rig = Rig::new(call);
        let store = used(&rig);
        let cut = rig.disk.inject(Fault::fail_all(Failure::Io).at(call).onwards());
        settle(&store, FIRST, 2);
        // A seek that fails between the two files leaves the higher frontier, which is that of `consumer.offset`.
        let allowed: &[u64] = if store.sync_positions(&orders()).is_ok() { &[2] } else { &[2, 5, 50] };

        for survival in [Survival::Nothing, Survival::Random, Survival::Everything] {
            let (frontier, details) = state(&open(&rig.after(survival)), FIRST);
            assert!(allowed.contains(&frontier) && allowed.contains(&details), "call {call}");
        }
        if rig.disk.fired(cut) == 0 {
            break;
        }
    }
}

#[test]
fn jn_45_acks_outlive_a_power_cut_at_each_step_of_a_start() {
    for call in 1.. {
        let first = Rig::new(call);
        let _store = used(&first);
        let rig = first.after(Survival::Nothing);
        let cut = rig.disk.inject(Fault::fail_all(Failure::Io).at(call).onwards());
        let _started = Store::open(&rig.runtime, Path::new("/d"), StoreOptions::default());

        for survival in [Survival::Nothing, Survival::Random] {
            assert_eq!(state(&open(&rig.after(survival)), FIRST), (50, 50), "call {call}");
        }
        if rig.disk.fired(cut) == 0 {
            break;
        }
    }
}

#[test]
fn jn_45_a_partition_that_hangs_lets_the_store_open_and_gets_its_acks_later() {
    let first = Rig::new(1);
    let _store = used(&first);
    let mut rig = first.after(Survival::Nothing);
    let mut options = RuntimeOptions::default();
    options.disk = Arc::new(rig.disk.process());
    options.clock = Arc::new(rig.clock.clone());
    rig.runtime = Runtime::new(options);
    let gate = Gate::new();
    rig.disk.inject(Fault::hold(CallKind::List, &gate).named("orders/p00000").onwards());
    let clock = rig.clock.clone();
    let (done, opened) = mpsc::channel();

    thread::spawn(move || _ = done.send(open(&rig)));
    gate.wait_for(1);
    let store = (0..100).find_map(|_| {
        clock.advance(Duration::from_secs(10));
        opened.recv_timeout(Duration::from_millis(200)).ok()
    });
    gate.open();

    assert_eq!(state(&store.expect("the open waits for the partition"), FIRST), (50, 50));
}

#[test]
fn jn_45_the_files_are_synced_while_the_journal_fails() {
    let rig = Rig::new(1);
    let store = used(&rig);
    rig.fail(CallKind::Write, JOURNAL);

    settle(&store, FIRST, 60);
    tick(&rig, &store, 13);

    assert_eq!(state(&open(&rig.after(Survival::Nothing)), FIRST), (60, 60));
}

#[test]
fn jn_45_a_deleted_topic_does_not_come_back() {
    let rig = Rig::new(1);
    let store = used(&rig);
    store.delete_topic("orders", Incarnation::new(1)).unwrap();

    let rig = rig.after(Survival::Nothing);
    let store = open(&rig);

    assert_eq!(state(&store, FIRST), (0, 0));
    assert!(!store.has_files("orders").unwrap());
}
