//! A store with a journal: its fence, deletes, and missing directories.

use std::{path::Path, sync::Arc};

use narad_core::{
    Error, Result,
    disk::Disk,
    identity::{Incarnation, PartitionId},
    internal::testkit::{CallKind, Failure, Fault},
    log::{JournalOptions, Log},
    store::{Store, StoreOptions, TopicSpec},
    testkit::{Survival, Verbatim},
};

use crate::journal::rig::{Rig, at, one, texts};

const PARTITION: &str = "/d/topics/orders/p00000";

fn open(rig: &Rig, has_journal: bool) -> Result<Store> {
    let mut options = StoreOptions::default();
    options.journal = has_journal.then(JournalOptions::default);
    Store::open(&rig.runtime, Path::new("/d"), options)
}

fn orders(incarnation: u64) -> TopicSpec {
    TopicSpec::new("orders", Incarnation::new(incarnation), 1, Arc::new(Verbatim))
}

fn log(store: &Store, incarnation: u64) -> Result<Log> {
    store.log(&orders(incarnation), PartitionId(0))
}

/// Returns a disk after a power loss. Only the journal has the message `kept`.
fn crashed() -> Rig {
    let rig = Rig::new(1);
    let store = open(&rig, true).unwrap();
    log(&store, 1).unwrap().commit(one("kept")).unwrap();
    rig.after(Survival::Nothing)
}

/// Renames durably. That ends the rig's process.
fn rename(rig: &Rig, from: &str, to: &str) {
    rig.disk.rename(from.as_ref(), to.as_ref()).unwrap();
    rig.disk.power_loss_keeping(Survival::Everything);
}

#[test]
fn jn_01_a_store_has_no_journal_by_default() {
    let rig = Rig::new(1);

    let store = open(&rig, false).unwrap();

    assert!(store.journals().is_empty() && log(&store, 1).unwrap().journal().is_none());
    assert!(["/d/journal", "/d/ingress"].iter().all(|dir| rig.disk.list(dir.as_ref()).is_err()));
}

#[test]
fn jn_50_the_fence_is_a_durable_file_and_makes_every_later_open_use_the_journal() {
    let rig = crashed();

    let store = open(&rig, false).unwrap();

    assert!(rig.disk.contents("/d/ingress/produce").is_some());
    assert_eq!(texts(&log(&store, 1).unwrap()), ["kept"]);
    store.close().unwrap();
    assert!(store.journals()[0].waiting().is_empty() && rig.holds(PARTITION, "kept"));
}

#[test]
fn jn_50_an_old_produce_log_makes_way_for_the_fence_whenever_the_power_goes() {
    for call in 1.. {
        let rig = Rig::new(call);
        rig.disk.plant("/d/ingress/produce/0.log", *b"old");
        let cut = rig.disk.inject(Fault::fail_all(Failure::Io).at(call).onwards());
        _ = open(&rig, true);

        for survival in [Survival::Nothing, Survival::Random, Survival::Random] {
            let rig = rig.after(survival);
            let old = open(&rig, true).unwrap().old_produce_logs().unwrap();
            assert_eq!(old.len(), 1, "call {call}");
            assert_eq!(rig.disk.contents(old[0].join("0.log")).unwrap(), b"old");
            assert!(rig.disk.contents("/d/ingress/produce").is_some());
        }
        if rig.disk.fired(cut) == 0 {
            break;
        }
    }
}

#[test]
fn jn_36_a_store_whose_journal_is_missing_opens_only_with_an_empty_directory_in_its_place() {
    let rig = crashed();
    rename(&rig, "/d/journal", "/elsewhere");
    let rig = rig.after(Survival::Nothing);

    for has_journal in [true, false] {
        let refusal = open(&rig, has_journal).unwrap_err().to_string();
        assert!(refusal.contains("/d/journal") && refusal.contains("empty"), "{refusal}");
    }

    rig.disk.plant_dir("/d/journal");
    let store = open(&rig, true).unwrap();
    assert!(matches!(log(&store, 1), Err(Error::Missing { .. })));
}

#[test]
fn jn_39_a_store_counts_a_partition_without_its_journal_as_missing_until_the_loss_is_accepted() {
    let rig = crashed();
    rename(&rig, "/d/journal", "/elsewhere");
    let rig = rig.after(Survival::Nothing);
    rig.disk.plant_dir("/d/journal");
    let store = open(&rig, true).unwrap();
    store.clear_loss().unwrap();
    assert_eq!(store.open_all(&[orders(1)], Some(1)).len(), 1);
    assert_eq!(store.missing(), [(Arc::<str>::from("orders"), PartitionId(0))]);
    assert!(store.journals()[0].loss().is_some());

    assert_eq!(store.accept_loss(&orders(1)).unwrap(), [PartitionId(0)]);
    store.clear_loss().unwrap();

    assert!(store.missing().is_empty() && store.journals()[0].loss().is_none());
    assert_eq!(log(&store, 1).unwrap().commit(one("new")).unwrap().start, at(1 << 32));
    assert!(store.accept_loss(&orders(1)).unwrap().is_empty());
    let store = open(&rig.after(Survival::Nothing), true).unwrap();
    assert_eq!(log(&store, 1).unwrap().read(at(1 << 32)).unwrap().payload, "new");
}

#[test]
fn jn_36_a_directory_that_was_not_closed_is_adopted_only_with_its_journal_or_without_its_marker() {
    let adopt = |store: &Store| store.adopt(&store.directories().unwrap()[0], Incarnation::new(1));
    let rig = crashed();
    let own = open(&rig.after(Survival::Nothing), true).unwrap();
    adopt(&own).unwrap();
    assert_eq!(texts(&log(&own, 1).unwrap()), ["kept"]);

    let rig = crashed();
    rename(&rig, "/d/journal", "/elsewhere");
    let rig = rig.after(Survival::Nothing);
    rig.disk.plant_dir("/d/journal");
    let other = open(&rig, true).unwrap();

    let refusal = adopt(&other).unwrap_err().to_string();
    assert!(refusal.contains(PARTITION) && refusal.contains("`hwm`"), "{refusal}");
    rig.disk.remove_file(&Path::new(PARTITION).join("hwm")).unwrap();
    adopt(&other).unwrap();
}

#[test]
fn jn_35_a_delete_does_not_touch_the_journal_and_its_entries_reach_no_other_incarnation() {
    let rig = crashed();
    let store = open(&rig, true).unwrap();
    log(&store, 1).unwrap().commit(one("more")).unwrap();
    rig.disk.take_calls();

    store.delete_topic("orders", Incarnation::new(1)).unwrap();

    assert!(!rig.disk.calls().iter().any(|call| call.path.starts_with("/d/journal")));
    assert!(store.journals()[0].waiting().is_empty());
    log(&store, 2).unwrap().commit(one("new")).unwrap();
    let store = open(&rig.after(Survival::Nothing), true).unwrap();
    assert_eq!(texts(&log(&store, 2).unwrap()), ["new"]);
    assert_eq!(store.journals()[0].waiting(), []);
}

#[test]
fn jn_33_entries_wait_until_their_directory_is_back() {
    let rig = crashed();
    rename(&rig, PARTITION, "/elsewhere");
    let rig = rig.after(Survival::Nothing);
    let store = open(&rig, true).unwrap();

    assert!(matches!(log(&store, 1), Err(Error::Missing { .. })));
    store.close().unwrap();

    assert!(rig.disk.list(PARTITION.as_ref()).is_err() && !store.journals()[0].waiting().is_empty());
    rename(&rig, "/elsewhere", PARTITION);
    let store = open(&rig.after(Survival::Nothing), true).unwrap();
    assert_eq!(texts(&log(&store, 1).unwrap()), ["kept"]);
}

#[test]
fn jn_33_after_an_accepted_loss_entries_get_new_offsets_once_whenever_the_power_goes() {
    let lost = crashed();
    rename(&lost, PARTITION, "/elsewhere");
    let accept = |store: &Store| store.accept_loss(&orders(1)).and_then(|_| log(store, 1));
    for call in 1.. {
        let rig = lost.after(Survival::Nothing);
        let store = open(&rig, true).unwrap();
        let cut = rig.disk.inject(Fault::fail_all(Failure::Io).at(call).onwards());
        _ = accept(&store);

        for survival in [Survival::Nothing, Survival::Random, Survival::Everything] {
            let store = open(&rig.after(survival), true).unwrap();
            let log = accept(&store).unwrap();
            assert_eq!(texts(&log), ["kept"], "call {call}");
            assert!(log.oldest_offset() >= at(1 << 32) && store.journals()[0].waiting().is_empty());
        }
        if rig.disk.fired(cut) == 0 {
            break;
        }
    }
}

#[test]
fn jn_47_a_topic_changes_its_journal_after_its_logs_were_closed() {
    let rig = crashed();
    rig.disk.plant_dir("/d/journal-local");
    let store = open(&rig, true).unwrap();
    assert!(!store.is_local(&log(&store, 1).unwrap()));
    let mut local = orders(1);
    local.is_local = true;

    store.close_logs("orders").unwrap();
    store.log(&local, PartitionId(0)).unwrap().commit(one("private")).unwrap();

    assert!(rig.holds("/d/journal-local", "private") && !rig.holds("/d/journal", "private"));
    let store = open(&rig.after(Survival::Nothing), true).unwrap();
    assert_eq!(texts(&store.log(&local, PartitionId(0)).unwrap()), ["kept", "private"]);
}

#[test]
fn jn_24_a_stuck_log_does_not_fail_the_close_of_its_store() {
    let rig = Rig::new(1);
    let store = open(&rig, true).unwrap();
    log(&store, 1).unwrap().commit(one("kept")).unwrap();
    rig.fail(CallKind::Write, "orders/p*/*.log");

    store.close().unwrap();

    assert_eq!(store.journals()[0].waiting().len(), 1);
    rig.disk.clear_faults();
    let rig = rig.after(Survival::Nothing);
    let store = open(&rig, true).unwrap();
    assert_eq!(texts(&log(&store, 1).unwrap()), ["kept"]);
}
