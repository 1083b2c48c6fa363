//! SH-03: a partition whose messages are on a missing disk is never served as empty. It is served again when the files
//! are back, or when the loss is accepted.

use std::path::Path;

use narad_core::{
    Error,
    disk::Disk,
    format::Batch,
    internal::{
        PartitionHistory,
        testkit::{Failure, Fault, seed},
    },
    store::{Store, TopicSpec},
    testkit::Survival,
};

use crate::store_support::{Bench, at, p, position, topic};

const ORDERS: &str = "/data/topics/orders";
const ELSEWHERE: &str = "/data/elsewhere";
const STEP: u64 = 1 << 32;

/// Passes stored histories to a store that was just opened, as the owner of the metadata does.
fn remember(store: &Store, spec: &TopicSpec, stored: &[PartitionHistory]) {
    let partitions = (0..).map(p).zip(stored.iter().copied());
    store.history(&spec.name, spec.incarnation).unwrap().learn(partitions);
}

fn stored(store: &Store, spec: &TopicSpec) -> Vec<PartitionHistory> {
    store.history(&spec.name, spec.incarnation).unwrap().all()
}

/// Commits a message. Before that, stores in the history that the partition has one.
fn commit(store: &Store, spec: &TopicSpec, partition: u32, payload: &str) -> u64 {
    let log = store.log(spec, p(partition)).unwrap();
    let history = store.history(&spec.name, spec.incarnation).unwrap();
    store.leave_trace(spec, p(partition)).unwrap();
    history.learn([(p(partition), history.of(p(partition)).reaching(log.next_offset()))]);
    log.commit(Batch::of(b"", payload.as_bytes())).unwrap().start.get()
}

fn read(store: &Store, spec: &TopicSpec, partition: u32, offset: u64) -> Vec<u8> {
    store.log(spec, p(partition)).unwrap().read(at(offset)).unwrap().payload.to_vec()
}

#[track_caller]
fn assert_missing(store: &Store, spec: &TopicSpec, partition: u32) {
    let partition = p(partition);
    assert!(matches!(store.log(spec, partition), Err(Error::Missing { .. })), "{partition}");
    assert!(matches!(store.stats(spec, partition), Err(Error::Missing { .. })), "{partition}");
    assert!(matches!(store.consumer_position(spec, partition), Err(Error::Missing { .. })), "{partition}");
    assert!(matches!(store.fanout_cursor(spec, partition, "child"), Err(Error::Missing { .. })));
    assert!(store.is_missing(spec, partition));
    assert!(store.missing().contains(&(spec.name.clone(), partition)));
}

/// Returns the histories of a topic that has messages in partitions 0 and 1. The store is closed.
fn with_messages(bench: &Bench, spec: &TopicSpec) -> Vec<PartitionHistory> {
    let store = bench.open();
    for (partition, payload) in [(0, "first"), (1, "other"), (0, "second")] {
        commit(&store, spec, partition, payload);
    }
    let stored = stored(&store, spec);
    store.close().unwrap();
    stored
}

fn remove(bench: &Bench, dir: &str) {
    for entry in bench.disk.list(Path::new(dir)).unwrap() {
        let path = format!("{dir}/{}", entry.name.to_str().unwrap());
        match bench.disk.list(Path::new(&path)) {
            Ok(_) => remove(bench, &path),
            Err(_) => bench.disk.remove_file(Path::new(&path)).unwrap(),
        }
    }
    bench.disk.remove_dir(Path::new(dir)).unwrap();
}

fn rename(bench: &Bench, from: &str, to: &str) {
    bench.disk.rename(Path::new(from), Path::new(to)).unwrap();
}

#[test]
fn sh_03_a_topic_without_its_directory_waits_until_it_is_back() {
    let (bench, spec) = (Bench::new(1), topic("orders", 1));
    let remembered = with_messages(&bench, &spec);
    rename(&bench, ORDERS, ELSEWHERE);

    let store = bench.open();
    remember(&store, &spec, &remembered);
    let failures = store.open_all(std::slice::from_ref(&spec), None);

    assert_eq!(failures.len(), 3, "an empty directory would be in the way of the one that comes back");
    (0..2).for_each(|partition| assert_missing(&store, &spec, partition));
    assert_eq!(bench.names("/data/topics"), Vec::<String>::new());

    rename(&bench, ELSEWHERE, ORDERS);

    assert_eq!((read(&store, &spec, 0, 1), read(&store, &spec, 1, 0)), (b"second".into(), b"other".into()));
    assert_eq!(store.log(&spec, p(2)).unwrap().next_offset(), at(0));
    assert_eq!(store.missing(), []);
}

#[test]
fn sh_03_a_partition_without_its_directory_waits_alone() {
    let (bench, spec) = (Bench::new(1), topic("orders", 1));
    let remembered = with_messages(&bench, &spec);
    let p0 = format!("{ORDERS}/p00000");
    rename(&bench, &p0, ELSEWHERE);

    let store = bench.open();
    remember(&store, &spec, &remembered);

    assert_missing(&store, &spec, 0);
    assert_eq!(read(&store, &spec, 1, 0), b"other");
    assert_eq!(store.log(&spec, p(2)).unwrap().next_offset(), at(0), "it never had a message");
    store.record_position(&spec, p(0), position(0, &[]));
    bench.ticks(&store, 20);
    assert!(!bench.names(ORDERS).contains(&"p00000".to_owned()), "no position makes the directory anew");

    rename(&bench, ELSEWHERE, &p0);

    assert_eq!(read(&store, &spec, 0, 0), b"first");
}

#[test]
fn sh_03_an_empty_directory_is_that_of_a_disk_that_is_not_mounted() {
    for emptied in ["", "/p00000"] {
        let (bench, spec) = (Bench::new(1), topic("orders", 1));
        let remembered = with_messages(&bench, &spec);
        remove(&bench, &format!("{ORDERS}{emptied}"));
        bench.disk.plant_dir(format!("{ORDERS}{emptied}"));

        let store = bench.open();
        remember(&store, &spec, &remembered);

        assert_missing(&store, &spec, 0);
        assert_eq!(bench.names(&format!("{ORDERS}{emptied}")), Vec::<String>::new());
    }
}

#[test]
fn sh_03_a_partition_that_has_lost_its_segments_waits_until_the_loss_is_accepted() {
    let (bench, spec) = (Bench::new(1), topic("orders", 1));
    let remembered = with_messages(&bench, &spec);
    rename(&bench, &format!("{ORDERS}/p00000/00000000000000000000.log"), ELSEWHERE);

    let store = bench.open();
    remember(&store, &spec, &remembered);

    assert_missing(&store, &spec, 0);
    assert_eq!(store.accept_loss(&spec).unwrap(), [p(0)]);
    assert_eq!(commit(&store, &spec, 0, "new"), STEP);
}

#[test]
fn sh_03_another_topics_directory_in_its_place_is_left_alone_until_the_loss_is_accepted() {
    let (bench, spec) = (Bench::new(1), topic("orders", 1));
    let remembered = with_messages(&bench, &spec);
    bench.disk.plant(format!("{ORDERS}/incarnation"), "00000000000000ff");

    let store = bench.open();
    remember(&store, &spec, &remembered);
    assert_missing(&store, &spec, 0);
    assert_eq!(bench.names("/data/topics"), ["orders"]);
    store.accept_loss(&spec).unwrap();

    assert_eq!(commit(&store, &spec, 0, "new"), STEP);
    assert_eq!(bench.names("/data/topics"), ["orders", "orders.stale-00000000000000ff"]);
}

#[test]
fn sh_03_no_crash_around_the_first_message_makes_a_partition_look_lost() {
    for calls in 0.. {
        let (bench, spec) = (Bench::new(seed()), topic("orders", 1));
        let store = bench.open();
        let fault = bench.disk.inject(Fault::fail_all(Failure::Io).at(calls + 1).onwards());
        let traced = store.log(&spec, p(0)).and_then(|_| store.leave_trace(&spec, p(0)));
        let fired = bench.disk.fired(fault);
        bench.disk.clear_faults();
        bench.disk.power_loss_keeping(Survival::Nothing);

        let store = bench.open();
        if traced.is_ok() {
            // The metadata say that the partition has a message, but none was written yet.
            remember(&store, &spec, &[PartitionHistory::default().reaching(at(0))]);
        }

        assert_eq!(store.log(&spec, p(0)).unwrap().next_offset(), at(0), "after {calls} calls");
        if fired == 0 {
            traced.unwrap();
            return;
        }
    }
}

#[test]
fn sh_03_after_an_accepted_loss_offsets_begin_at_the_next_multiple() {
    let (bench, spec) = (Bench::new(1), topic("orders", 1));
    let mut remembered = with_messages(&bench, &spec);
    for loss in 1..=3 {
        remove(&bench, &format!("{ORDERS}/p00000"));
        let store = bench.open();
        remember(&store, &spec, &remembered);

        assert_eq!(store.accept_loss(&spec).unwrap(), [p(0)]);
        assert_eq!(store.accept_loss(&spec).unwrap(), []);

        let before = store.stats(&spec, p(0)).unwrap();
        assert_eq!((before.oldest, before.next), (at(loss * STEP), Some(at(loss * STEP))));
        assert_eq!(commit(&store, &spec, 0, "new"), loss * STEP);
        assert_eq!(read(&store, &spec, 1, 0), b"other");
        remembered = stored(&store, &spec);
        store.close().unwrap();
    }
}

#[test]
fn sh_03_the_gap_of_an_accepted_loss_is_not_lost_to_retention() {
    let (bench, spec) = (Bench::new(1), topic("orders", 1));
    let remembered = with_messages(&bench, &spec);
    remove(&bench, ORDERS);
    let store = bench.open();
    remember(&store, &spec, &remembered);
    store.accept_loss(&spec).unwrap();
    commit(&store, &spec, 0, "new");

    let recovered = store.recover_position(&spec, p(0)).unwrap();

    assert_eq!((recovered.position, recovered.lost), (position(STEP - 1, &[]), 0));
    assert_eq!(store.counts().lost_to_retention, 0);
}

#[test]
fn sh_03_files_that_turn_up_after_an_accepted_loss_are_set_aside() {
    let (bench, spec) = (Bench::new(1), topic("orders", 1));
    let remembered = with_messages(&bench, &spec);
    let (p0, old) = (format!("{ORDERS}/p00000"), "00000000000000000000.log");
    let bytes = bench.disk.contents(format!("{p0}/{old}")).unwrap();
    remove(&bench, &p0);
    let store = bench.open();
    remember(&store, &spec, &remembered);
    store.accept_loss(&spec).unwrap();
    commit(&store, &spec, 0, "new");
    let remembered = stored(&store, &spec);
    store.close().unwrap();
    // Copied back over the existing files, including state files.
    bench.disk.plant(format!("{p0}/{old}"), bytes.clone());
    bench.disk.plant(format!("{p0}/hwm"), 2u64.to_be_bytes());

    let store = bench.open();
    remember(&store, &spec, &remembered);

    assert_eq!(read(&store, &spec, 0, STEP), b"new");
    assert_eq!(store.stats(&spec, p(0)).unwrap().oldest, at(STEP));
    assert_eq!(bench.disk.contents(format!("{p0}/stale-{STEP}/{old}")), Some(bytes));
}

#[test]
fn sh_03_old_files_in_place_of_the_newest_are_not_served() {
    let (bench, spec) = (Bench::new(1), topic("orders", 1));
    let remembered = with_messages(&bench, &spec);
    rename(&bench, ORDERS, ELSEWHERE);
    let store = bench.open();
    remember(&store, &spec, &remembered);
    store.accept_loss(&spec).unwrap();
    commit(&store, &spec, 0, "new");
    let remembered = stored(&store, &spec);
    store.close().unwrap();
    // The old disk is mounted over the new directory.
    rename(&bench, ORDERS, "/data/covered");
    rename(&bench, ELSEWHERE, ORDERS);

    let store = bench.open();
    remember(&store, &spec, &remembered);

    assert_missing(&store, &spec, 0);
    assert_eq!(store.accept_loss(&spec).unwrap(), [p(0)]);
    assert_eq!(commit(&store, &spec, 0, "newer"), 2 * STEP);
    assert_eq!(bench.names(&format!("{ORDERS}/p00000/stale-{}", 2 * STEP)), ["00000000000000000000.log"]);
}

#[test]
fn sh_03_a_crash_at_any_step_of_an_acceptance_never_gives_an_offset_twice() {
    for is_stored in [false, true] {
        for calls in 0.. {
            let (bench, spec) = (Bench::new(seed()), topic("orders", 1));
            let mut remembered = with_messages(&bench, &spec);
            remove(&bench, ORDERS);
            bench.disk.sync_dir(Path::new("/data/topics")).unwrap();
            let store = bench.open();
            remember(&store, &spec, &remembered);
            let fault = bench.disk.inject(Fault::fail_all(Failure::Io).at(calls + 1).onwards());
            let accepted = store.accept_loss(&spec);
            if is_stored {
                remembered = stored(&store, &spec);
            }
            let opened = store.open_all(std::slice::from_ref(&spec), Some(1));
            let fired = bench.disk.fired(fault);
            bench.disk.clear_faults();
            bench.disk.power_loss();

            let store = bench.open();
            remember(&store, &spec, &remembered);
            match store.log(&spec, p(0)) {
                Ok(log) => assert_eq!(log.next_offset(), at(STEP), "after {calls} calls"),
                Err(Error::Missing { .. }) => {
                    assert!(!is_stored || accepted.is_err(), "the acceptance is kept, after {calls} calls");
                    store.accept_loss(&spec).unwrap();
                    assert_eq!(commit(&store, &spec, 0, "new"), STEP);
                }
                Err(error) => panic!("after {calls} calls: {error}"),
            }
            if fired == 0 {
                assert_eq!((accepted.unwrap().len(), opened.len()), (2, 0));
                assert!(calls > 10);
                break;
            }
        }
    }
}
