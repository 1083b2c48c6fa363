//! A store compacts its logs by itself.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use narad_compaction::ByKey;
use narad_core::{
    identity::{Incarnation, PartitionId},
    internal::{
        ConsumerPosition, Followed, Followers,
        testkit::{CallKind, Failure, Fault},
    },
    store::{Store, StoreOptions, TopicSpec},
};

use crate::{
    common::offset,
    disk::{Rig, none},
    keyed::{DAY, commit_each, shown},
};

const FIRST: PartitionId = PartitionId(0);

fn open(rig: &Rig) -> (Store, TopicSpec) {
    let store = Store::open(&rig.runtime, "/data".as_ref(), StoreOptions::default()).unwrap();
    let mut spec = TopicSpec::new("state", Incarnation::new(1), 2, none());
    spec.compaction = Some(Arc::new(ByKey::latest()));
    (store, spec)
}

fn wait(rig: &Rig, store: &Store, time: Duration) {
    rig.clock.advance(time);
    store.tick();
}

#[test]
fn cp_32_a_closed_partition_is_opened_only_when_a_pass_is_due() {
    let rig = Rig::new();
    let (store, spec) = open(&rig);
    commit_each(&store.log(&spec, FIRST).unwrap(), "a=1 a=2");
    wait(&rig, &store, DAY);
    wait(&rig, &store, DAY);
    wait(&rig, &store, DAY);
    assert_eq!(store.counts().open_logs, 0);

    wait(&rig, &store, 4 * DAY);

    assert_eq!(store.counts().open_logs, 1);
    assert_eq!(shown(&store.log(&spec, FIRST).unwrap()), "1:a=2");
    assert_eq!(rig.runtime.metrics().errors(), []);
}

#[test]
fn cp_33_a_failure_ends_the_pass_of_one_log_which_is_tried_again() {
    let rig = Rig::new();
    let (store, spec) = open(&rig);
    let logs = || [0, 1].map(|partition| store.log(&spec, PartitionId(partition)).unwrap());
    logs().iter().for_each(|log| commit_each(log, "a=1 a=2"));
    rig.disk.inject(Fault::fail(CallKind::Write, Failure::NoSpace).named("p00000/*.tmp.log"));
    let stats = || rig.runtime.metrics().logs()[0].compaction().unwrap();

    wait(&rig, &store, 7 * DAY);
    assert_eq!(logs().map(|log| shown(&log)), ["0:a=1 1:a=2", "1:a=2"]);
    assert!(stats().failure.unwrap().is_disk_full() && stats().dirty_bytes > 0);

    wait(&rig, &store, Duration::from_secs(60));
    assert_eq!(logs().map(|log| shown(&log)), ["1:a=2"; 2]);
    assert_eq!((stats().failure.is_none(), stats().dirty_bytes, stats().removed_records), (true, 0, 1));
}

#[derive(Debug)]
struct Child(Mutex<Followed>);

impl Followers for Child {
    fn followed(&self, _: &str, _: Incarnation, _: PartitionId) -> Followed {
        *self.0.lock().unwrap()
    }
}

#[test]
fn cp_43_a_tombstone_stays_until_consumers_and_followers_have_passed_it() {
    let rig = Rig::new();
    let (store, spec) = open(&rig);
    let child = Arc::new(Child(Mutex::new(Followed::ByNobody)));
    store.set_followers(child.clone());
    commit_each(&store.log(&spec, FIRST).unwrap(), "a b c d=1");
    store.note_consumers(&spec, FIRST).unwrap();
    let after = |frontier: Option<u64>, followed| {
        store.record_position(
            &spec,
            FIRST,
            ConsumerPosition { frontier: frontier.map(offset), acked: Vec::new() },
        );
        *child.0.lock().unwrap() = followed;
        rig.clock.advance(DAY);
        store.compact(&spec, FIRST).unwrap();
        shown(&store.log(&spec, FIRST).unwrap())
    };
    after(None, Followed::ByNobody);

    assert_eq!(after(None, Followed::ByNobody), "0:a 1:b 2:c 3:d=1");
    assert_eq!(after(Some(0), Followed::Below(offset(3))), "1:b 2:c 3:d=1");
    assert_eq!(after(Some(3), Followed::Unknown), "1:b 2:c 3:d=1");
    assert_eq!(after(Some(3), Followed::Below(offset(2))), "2:c 3:d=1");
}

#[test]
fn cp_43_a_topic_that_never_had_consumers_does_not_wait_for_them() {
    let rig = Rig::new();
    let (store, spec) = open(&rig);
    commit_each(&store.log(&spec, FIRST).unwrap(), "a b=1");

    wait(&rig, &store, 7 * DAY);
    wait(&rig, &store, DAY);

    assert_eq!(shown(&store.log(&spec, FIRST).unwrap()), "1:b=1");
}

#[test]
fn cp_47_a_topic_that_has_lost_its_policy_is_not_compacted() {
    let rig = Rig::new();
    let (store, spec) = open(&rig);
    let log = store.log(&spec, FIRST).unwrap();
    commit_each(&log, "a=1 a=2");

    let mut changed = spec.clone();
    changed.compaction = None;
    store.prefer(&Arc::new(changed));

    assert!(store.compact(&spec, FIRST).is_err() && log.compact_all().is_err());
    wait(&rig, &store, 7 * DAY);
    assert_eq!(shown(&store.log(&spec, FIRST).unwrap()), "0:a=1 1:a=2");
}

#[test]
fn cp_33_a_pass_that_keeps_failing_is_tried_less_often() {
    let rig = Rig::new();
    let (store, spec) = open(&rig);
    commit_each(&store.log(&spec, FIRST).unwrap(), "a=1 a=2");
    rig.disk.inject(Fault::fail(CallKind::Write, Failure::NoSpace).named("*.tmp.log").onwards());

    (0..200).for_each(|_| wait(&rig, &store, 7 * DAY));

    // In the steps 0, 1, 2, 4, 8, 16, 32, 64, 128 and 192.
    assert_eq!(rig.runtime.metrics().error_count("storage", "compaction"), 10);
}

/// A quota that is reached. It counts how often it hears of new room.
#[derive(Debug, Default)]
struct Full(Mutex<u32>);

impl Followers for Full {
    fn followed(&self, _: &str, _: Incarnation, _: PartitionId) -> Followed {
        Followed::ByNobody
    }
    fn wanted_bytes(&self, _: &str, _: Incarnation) -> Option<u64> {
        Some(1)
    }
    fn swept(&self, _: Incarnation) {
        *self.0.lock().unwrap() += 1;
    }
}

#[test]
fn cp_03_a_topic_that_cannot_grow_gets_a_pass_whether_it_is_open_or_closed() {
    for days in [0, 3] {
        let rig = Rig::new();
        let (store, spec) = open(&rig);
        commit_each(&store.log(&spec, FIRST).unwrap(), "a=1 a=2");
        (0..days).for_each(|_| wait(&rig, &store, DAY));
        let full = Arc::new(Full::default());
        store.set_followers(full.clone());

        wait(&rig, &store, Duration::from_secs(60));

        assert_eq!(
            (shown(&store.log(&spec, FIRST).unwrap()).as_str(), *full.0.lock().unwrap()),
            ("1:a=2", 1)
        );
    }
}

#[test]
fn cp_33_a_closed_partition_that_cannot_be_asked_counts_as_failing() {
    let rig = Rig::new();
    let (store, spec) = open(&rig);
    commit_each(&store.log(&spec, FIRST).unwrap(), "a=1 a=2");
    store.compact(&spec, FIRST).unwrap();
    (0..3).for_each(|_| wait(&rig, &store, DAY));
    let has_failed = || rig.runtime.metrics().logs()[0].compaction().unwrap().failure.is_some();
    rig.disk.inject(Fault::fail(CallKind::Read, Failure::Io).named("compaction"));

    wait(&rig, &store, DAY);
    assert_eq!((store.counts().open_logs, has_failed()), (0, true));

    wait(&rig, &store, DAY);
    assert!(!has_failed());
}
