//! Tests topics that cannot be opened, or that contain an entry that cannot be removed. Such a topic must not block its
//! name, its deletion, the startup or another topic.

use narad_core::{
    Error,
    disk::Disk,
    format::Batch,
    identity::Incarnation,
    internal::testkit::{CallKind, Failure, Fault, seed},
    store::Store,
    testkit::SimDisk,
};

use crate::store_support::{Bench, p, position, topic};

const ORDERS: &str = "/data/topics/orders";
const MARKER: &str = "/data/topics/orders/incarnation";
const FIRST: &str = "/data/topics/orders/p00000/00000000000000000000.log";

/// Returns a data directory with two topics, each with a record and a position, after a clean close.
fn used() -> Bench {
    used_from(1)
}

fn used_from(seed: u64) -> Bench {
    let bench = Bench::new(seed);
    let store = bench.open();
    for (name, id) in [("orders", 1), ("others", 2)] {
        store.log(&topic(name, id), p(0)).unwrap().commit(Batch::of(b"key", b"old")).unwrap();
        store.record_position(&topic(name, id), p(0), position(0, &[]));
    }
    store.close().unwrap();
    bench
}

#[test]
fn a_topic_that_cannot_be_opened_is_deleted_and_its_name_used_again() {
    type Harm = fn(&Bench);
    let harms: [(&str, Harm); 5] = [
        ("a segment named for the largest offset", |bench| {
            bench.disk.plant(format!("/data/topics/orders/p00000/{:020}.log", i64::MAX), *b"");
        }),
        ("a partition that is a file", |bench| {
            bench.disk.plant("/data/topics/orders/p00001", *b"");
            bench.disk.plant_other("/data/topics/orders/p00002");
        }),
        ("records that cannot be read", |bench| {
            bench.disk.inject(Fault::fail(CallKind::Read, Failure::Io).named("*.log").onwards());
        }),
        ("a directory that cannot be listed", |bench| {
            bench.disk.inject(Fault::fail(CallKind::List, Failure::AccessDenied).named("p00000").onwards());
        }),
        ("no descriptors", |bench| {
            bench.disk.inject(Fault::fail(CallKind::Open, Failure::TooManyFiles).named("*.log").onwards());
        }),
    ];
    for (what, harm) in harms {
        let bench = used();
        harm(&bench);
        let store = bench.open();
        let failed = store.open_all(&[topic("orders", 1)], Some(1));
        assert!(!failed.is_empty(), "{what}: it opens");
        store.delete_topic("orders", Incarnation::new(1)).unwrap_or_else(|error| panic!("{what}: {error}"));
        assert!(!bench.names("/data/topics").contains(&"orders".to_owned()), "{what}: the name is taken");
        bench.disk.clear_faults();
        let fresh = topic("orders", 7);
        let log = store.log(&fresh, p(0)).unwrap_or_else(|error| panic!("{what}: {error}"));
        assert_eq!(log.commit(Batch::of(b"key", b"new")).unwrap().start.get(), 0, "{what}");
        assert_eq!(store.consumer_position(&fresh, p(0)).unwrap(), position(None, &[]), "{what}");
        assert_eq!(store.log(&topic("others", 2), p(0)).unwrap().high_watermark().get(), 1, "{what}");
        store.close().unwrap();
        bench.open().close().unwrap();
        assert_eq!(bench.names("/data/topics"), ["orders", "others"], "{what}: the next start cleans up");
    }
}

#[test]
fn what_a_delete_cannot_remove_blocks_nothing_and_goes_at_a_later_start() {
    let bench = used();
    bench.disk.plant("/data/topics/orders/lost+found/#1", *b"found");
    let stuck =
        bench.disk.inject(Fault::fail(CallKind::List, Failure::AccessDenied).named("lost+found").onwards());
    let store = bench.open();
    store.delete_topic("orders", Incarnation::new(1)).unwrap();
    let left = bench.names("/data/topics");
    assert_eq!(left, ["orders.deleted-0000000000000001", "others"]);
    // Create and delete the same name again: it must not collide with the leftovers.
    store.log(&topic("orders", 3), p(0)).unwrap();
    bench.disk.plant("/data/topics/orders/lost+found/#2", *b"found");
    store.delete_topic("orders", Incarnation::new(3)).unwrap();
    store.close().unwrap();
    bench.open().close().unwrap();
    assert_eq!(bench.names("/data/topics").len(), 3, "a start goes on without what cannot be removed");
    bench.disk.remove_fault(stuck);
    bench.open().close().unwrap();
    assert_eq!(bench.names("/data/topics"), ["others"]);
}

#[test]
fn a_crash_at_any_call_of_a_first_open_leaves_a_topic_that_opens_and_can_be_deleted() {
    for call in 1.. {
        let bench = Bench::new(call);
        bench.open().close().unwrap();
        let store = bench.open();
        let cut = bench.disk.inject(Fault::fail_all(Failure::Io).at(call).onwards());
        let opened = store.log(&topic("orders", 1), p(0)).is_ok();
        let interrupted = bench.disk.fired(cut) > 0;
        drop(store);
        bench.disk.power_loss();
        bench.disk.clear_faults();
        for delete_first in [false, true] {
            let bench = Bench { disk: bench.disk.fork(), clock: bench.clock.clone() };
            let store = bench.open();
            let id = if delete_first {
                store
                    .delete_topic("orders", Incarnation::new(1))
                    .unwrap_or_else(|error| panic!("call {call}: {error}"));
                9
            } else {
                1
            };
            let log =
                store.log(&topic("orders", id), p(0)).unwrap_or_else(|error| panic!("call {call}: {error}"));
            assert_eq!(log.commit(Batch::of(b"key", b"new")).unwrap().start.get(), 0, "call {call}");
            store.close().unwrap();
        }
        if opened && !interrupted {
            assert!(call > 5, "an open made only {call} calls");
            break;
        }
    }
}

#[test]
fn a_lost_and_found_that_may_not_be_listed_stops_no_start() {
    let bench = used();
    for level in ["/data", "/data/topics", "/data/topics/orders", "/data/topics/orders/p00000"] {
        bench.disk.plant_dir(format!("{level}/lost+found"));
    }
    let listed = bench.disk.inject(Fault::fail_all(Failure::AccessDenied).named("lost+found").onwards());
    let store = bench.open();
    let log = store.log(&topic("orders", 1), p(0)).unwrap();
    log.commit(Batch::of(b"key", b"new")).unwrap();
    log.sweep(None).unwrap();
    bench.ticks(&store, 20);
    store.close().unwrap();
    assert_eq!(bench.disk.fired(listed), 0, "it is never listed");
    assert!(bench.disk.contents(FIRST).is_some_and(|bytes| !bytes.is_empty()));
}

type Misplace = fn(&SimDisk);

/// Entries that may replace a topic's directory, or something in it. The first four do not name an owner.
const MISPLACED: [(&str, Misplace); 5] = [
    ("a marker that is a directory", |disk| {
        disk.remove_file(MARKER.as_ref()).unwrap();
        disk.plant_dir(MARKER);
    }),
    ("a marker that is a link", |disk| disk.plant_other(MARKER)),
    ("a link", |disk| disk.plant_other(ORDERS)),
    ("a file", |disk| disk.plant(ORDERS, *b"notes")),
    ("a partition that is a link", |disk| disk.plant_other("/data/topics/orders/p00000")),
];

/// Checks that a new topic `orders` accepts messages and has none of the old one's, also after a power loss.
fn assert_usable(bench: &Bench, store: Store, id: u64, what: &str) {
    let fresh = topic("orders", id);
    let log = store.log(&fresh, p(0)).unwrap_or_else(|error| panic!("{what}: {error}"));
    assert_eq!(log.commit(Batch::of(b"key", b"new")).unwrap().start.get(), 0, "{what}");
    assert_eq!(store.consumer_position(&fresh, p(0)).unwrap(), position(None, &[]), "{what}");
    drop((log, store));
    bench.disk.power_loss();
    let store = bench.open();
    let log = store.log(&fresh, p(0)).unwrap_or_else(|error| panic!("{what}: {error}"));
    let kept = log.read_batch(log.oldest_offset(), 10, 1 << 20).unwrap().records;
    assert_eq!(kept.iter().map(|record| &record.payload[..]).collect::<Vec<_>>(), [b"new"], "{what}");
    store.close().unwrap();
}

#[test]
fn a_delete_moves_whatever_stands_in_the_place_of_the_topic() {
    for (what, misplace) in MISPLACED {
        let bench = used();
        let store = bench.open();
        store.log(&topic("orders", 1), p(0)).unwrap();
        misplace(&bench.disk);

        store.delete_topic("orders", Incarnation::new(1)).unwrap_or_else(|error| panic!("{what}: {error}"));

        assert!(!bench.names("/data/topics").contains(&"orders".to_owned()), "{what}: the name is taken");
        let listed = store.directories().unwrap_or_else(|error| panic!("{what}: {error}"));
        assert!(listed.iter().all(|one| one.quarantined || &*one.topic == "others"), "{what}: {listed:?}");
        assert_usable(&bench, store, 7, what);
    }
}

#[test]
fn a_delete_keeps_the_records_behind_a_marker_that_is_no_file() {
    let bench = used();
    let records = bench.disk.contents(FIRST).unwrap();
    let store = bench.open();
    bench.disk.plant_other(MARKER);

    store.delete_topic("orders", Incarnation::new(1)).unwrap();

    let kept = "/data/topics/orders.stale-0000000000000001/p00000/00000000000000000000.log";
    assert_eq!(bench.disk.contents(kept).unwrap(), records);
    let listed = store.quarantined().unwrap().remove(0);
    assert_eq!((&*listed.entry, listed.incarnation), ("orders.stale-0000000000000001", None));
    assert!(matches!(store.reclaim(&listed), Err(Error::Unusable { .. })), "nothing says that it may go");
}

#[test]
fn a_crash_at_any_call_of_such_a_delete_leaves_a_name_that_a_new_topic_can_use() {
    for (what, misplace) in MISPLACED {
        for call in 1.. {
            let bench = used_from(seed().wrapping_add(call));
            let store = bench.open();
            misplace(&bench.disk);
            let cut = bench.disk.inject(Fault::fail_all(Failure::Io).at(call).onwards());
            let outcome = store.delete_topic("orders", Incarnation::new(1));
            let interrupted = bench.disk.fired(cut) > 0;
            drop(store);
            bench.disk.power_loss();
            bench.disk.clear_faults();
            let in_place = bench.names("/data/topics").contains(&"orders".to_owned());
            assert!(outcome.is_err() || !in_place, "{what}, call {call}: what was moved came back");

            let store = bench.open();
            store.free_name("orders").unwrap_or_else(|error| panic!("{what}, call {call}: {error}"));
            assert_usable(&bench, store, 7, &format!("{what}, call {call}"));
            if !interrupted {
                outcome.unwrap();
                assert!(call > 3, "{what}: the delete made only {call} calls");
                break;
            }
        }
    }
}

#[test]
fn the_name_of_a_new_topic_is_freed_of_what_cannot_be_a_directory_of_a_topic_and_of_nothing_else() {
    for (what, misplace) in &MISPLACED[..4] {
        let bench = used();
        misplace(&bench.disk);
        let store = bench.open();
        let refused = store.log(&topic("orders", 1), p(0));
        assert!(matches!(refused, Err(Error::Unusable { .. })), "{what}: a topic that exists: {refused:?}");
        assert_eq!(bench.names("/data/topics"), ["orders", "others"], "{what}: and nothing is moved");

        store.free_name("orders").unwrap();

        let kept = "orders.stale-0000000000000000";
        assert_eq!(bench.names("/data/topics"), [kept, "others"], "{what}");
        assert_usable(&bench, store, 7, what);
    }
    let bench = used();
    let store = bench.open();
    bench.disk.plant_dir("/data/topics/unmarked/p00000");
    for name in ["orders", "others", "unmarked", "nothing-yet"] {
        store.free_name(name).unwrap();
    }
    assert_eq!(bench.names("/data/topics"), ["orders", "others", "unmarked"]);
    assert_eq!(store.log(&topic("orders", 1), p(0)).unwrap().high_watermark().get(), 1);
}

#[test]
fn what_cannot_be_moved_is_named_and_moved_by_a_later_try() {
    for (what, misplace) in &MISPLACED[..4] {
        let bench = used();
        let store = bench.open();
        misplace(&bench.disk);
        let stuck = bench.disk.inject(Fault::fail(CallKind::Rename, Failure::AccessDenied).onwards());

        let outcomes = [store.delete_topic("orders", Incarnation::new(1)), store.free_name("orders")]
            .map(Result::unwrap_err);

        assert!(outcomes.iter().all(|error| error.to_string().contains(ORDERS)), "{what}: {outcomes:?}");
        bench.disk.remove_fault(stuck);
        store.free_name("orders").unwrap();
        assert_usable(&bench, store, 7, what);
    }
}
