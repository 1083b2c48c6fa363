//! A store whose caller keeps no metadata: it serves no missing or foreign directory as empty, and ends no follower.

use std::{path::Path, time::Duration};

use narad_core::{
    Error, Result,
    disk::Disk,
    format::{Batch, Offset},
    identity::Incarnation,
    internal::testkit::{Failure, Fault},
    store::{Store, StoreOptions},
    testkit::Survival,
};

use crate::{
    store_support::{Bench, DATA, at, p, topic},
    threads::wait,
};

const TOPIC: &str = "/data/topics/orders";
const PARTITION: &str = "/data/topics/orders/p00000";

fn open(bench: &Bench) -> Store {
    Store::open(&bench.runtime(), Path::new(DATA), StoreOptions::default()).unwrap()
}

/// Commits a record to the first partition of this incarnation, and returns its offset.
fn commit(store: &Store, id: u64) -> Result<Offset> {
    Ok(store.log(&topic("orders", id), p(0))?.commit(Batch::of(b"customer", b"tea"))?.start)
}

/// Like `commit`, in a store of its own.
fn start_and_commit(bench: &Bench, id: u64) -> Result<Offset> {
    let store = open(bench);
    let offset = commit(&store, id);
    store.close().unwrap();
    offset
}

#[test]
fn in_02_without_metadata_the_directory_of_another_incarnation_is_refused_and_stays() {
    let bench = Bench::new(1);
    start_and_commit(&bench, 1).unwrap();
    let store = open(&bench);

    let error = commit(&store, 2).unwrap_err();

    assert!(error.to_string().contains("belongs to incarnation 0000000000000001"), "{error}");
    assert!(matches!(store.stats(&topic("orders", 2), p(0)), Err(Error::Unusable { .. })));
    assert_eq!(commit(&store, 1).unwrap(), at(1));
    assert!(matches!(commit(&store, 2), Err(Error::Unusable { .. })));
    assert_eq!(commit(&store, 1).unwrap(), at(2));
}

#[test]
fn in_02_without_metadata_a_name_is_free_after_a_delete() {
    let bench = Bench::new(1);
    for id in [1, 2, 1] {
        assert_eq!(start_and_commit(&bench, id).unwrap(), at(0));
        let store = open(&bench);

        store.delete_topic("orders", Incarnation::new(id)).unwrap();

        bench.disk.power_loss_keeping(Survival::Nothing);
    }
    assert_eq!(bench.names("/data/history/orders"), [""; 0]);
}

#[test]
fn sh_03_without_metadata_a_missing_directory_is_an_error_until_it_is_back() {
    for dir in [TOPIC, PARTITION].map(Path::new) {
        let bench = Bench::new(1);
        commit(&open(&bench), 1).unwrap();
        bench.disk.power_loss_keeping(Survival::Nothing);
        bench.disk.rename(dir, Path::new("/away")).unwrap();

        let missing = start_and_commit(&bench, 1);

        assert!(matches!(missing, Err(Error::Missing { .. })), "{missing:?}");
        bench.disk.rename(Path::new("/away"), dir).unwrap();
        assert_eq!(start_and_commit(&bench, 1).unwrap(), at(1));
    }
}

#[test]
fn sh_03_without_metadata_an_accepted_loss_lasts() {
    let bench = Bench::new(1);
    start_and_commit(&bench, 1).unwrap();
    bench.disk.rename(Path::new(TOPIC), Path::new("/away")).unwrap();

    assert_eq!(open(&bench).accept_loss(&topic("orders", 1)).unwrap(), [p(0)]);

    bench.disk.power_loss_keeping(Survival::Nothing);
    assert_eq!(start_and_commit(&bench, 1).unwrap(), at(1 << 32));
}

#[test]
fn sh_03_without_metadata_no_crash_in_a_first_open_makes_a_partition_missing() {
    for call in 1.. {
        let bench = Bench::new(call);
        let store = open(&bench);
        bench.disk.inject(Fault::fail_all(Failure::Io).at(call).onwards());

        let is_done = store.log(&topic("orders", 1), p(0)).is_ok();

        bench.disk.clear_faults();
        bench.disk.power_loss();
        assert_eq!(start_and_commit(&bench, 1).unwrap(), at(0), "call {call}");
        if is_done {
            break;
        }
    }
}

#[test]
fn a_log_is_not_closed_as_idle_while_it_has_a_follower() {
    let bench = Bench::new(1);
    let store = open(&bench);
    let mut follow = store.log(&topic("orders", 1), p(0)).unwrap().follow(Offset::ZERO);
    let pass_a_night = || {
        for _ in 0..8 {
            bench.clock.advance(Duration::from_secs(3600));
            store.tick();
        }
    };

    pass_a_night();
    commit(&store, 1).unwrap();

    assert_eq!(wait(follow.recv()).unwrap().unwrap().payload, "tea");
    drop(follow);
    pass_a_night();
    assert_eq!(store.counts().open_logs, 0);
}
