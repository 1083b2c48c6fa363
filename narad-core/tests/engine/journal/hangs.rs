//! Logs whose files hang stop no other log of their journal.

use std::{
    sync::Arc,
    task::{Context, Waker},
};

use narad_core::{
    Error,
    identity::{Incarnation, LogIdentity, PartitionId},
    internal::testkit::{CallKind, Fault, Gate},
    log::{Journal, JournalOptions, Log},
    store::{Store, StoreOptions, TopicSpec},
    testkit::Verbatim,
};

use crate::{
    journal::rig::{BIG, Rig, one, padded, texts},
    threads::{runtime, wait},
};

/// Opens a small journal with four workers and the real clock.
fn start() -> (Rig, Journal) {
    let mut rig = Rig::new(1);
    rig.runtime = runtime(Arc::new(rig.disk.clone()), 4);
    let journal = rig.try_journal(|options| options.bytes = BIG as u64).unwrap();
    (rig, journal)
}

/// Commits so much that several checkpoints must pass.
fn keep_busy(log: &Log) {
    (0..40).for_each(|_| _ = wait(log.commit_async(padded("x", BIG / 4))).unwrap());
}

#[test]
fn jn_24_a_topic_whose_partitions_hang_stops_no_other() {
    let (rig, journal) = start();
    let partition = |number| {
        rig.try_log(Some(&journal), &format!("p{number}"), |options| {
            options.identity = LogIdentity::named("archive");
            options.identity.partition = PartitionId(number);
        })
    };
    let archive: Vec<_> = (0..20).map(|number| partition(number).unwrap()).collect();
    let orders = rig.log(&journal, "orders");
    journal.commit(archive.iter().map(|log| (log, one("old")))).unwrap();
    let gate = Gate::new();
    rig.disk.inject(Fault::hold(CallKind::SyncData, &gate).named("p*/*.log").onwards());

    keep_busy(&orders);

    assert!(rig.holds("/d/journal", "old"));
    gate.open();
    archive[7].commit(one("new")).unwrap();
    assert_eq!(texts(&archive[7]), ["old", "new"]);
}

#[test]
fn jn_23_a_busy_log_that_hangs_is_refused_before_it_takes_the_room_of_others() {
    let (rig, journal) = start();
    let busy = rig.log(&journal, "busy");
    let orders = rig.log(&journal, "orders");
    busy.commit(one("first")).unwrap();
    let gate = Gate::new();
    rig.disk.inject(Fault::hold(CallKind::SyncData, &gate).named("busy/*.log").onwards());

    let refusal = (0..10).find_map(|_| busy.commit(padded("x", BIG / 4)).err());
    keep_busy(&orders);

    assert!(matches!(refusal, Some(Error::BufferFull { .. })), "{refusal:?}");
    gate.open();
}

#[test]
fn workers_that_hang_are_replaced() {
    let (rig, journal) = start();
    let hanging: Vec<_> = (0..4).map(|number| rig.log(&journal, &format!("p{number}"))).collect();
    let orders = rig.log(&journal, "orders");
    let gate = Gate::new();
    rig.disk.inject(Fault::hold(CallKind::SyncData, &gate).named("p*/*.log").onwards());
    let _direct: Vec<_> = hanging.iter().map(|log| log.commit_async(padded("x", BIG))).collect();
    gate.wait_for(4);

    wait(orders.commit_async(one("served"))).unwrap();

    gate.open();
}

#[test]
fn topics_whose_opens_hang_stop_no_other_open() {
    let rig = Rig::new(1);
    let mut options = StoreOptions::default();
    options.journal = Some(JournalOptions::default());
    let store = Store::open(&runtime(Arc::new(rig.disk.clone()), 4), "/d".as_ref(), options).unwrap();
    let topic = |id: u64| TopicSpec::new(format!("t{id}"), Incarnation::new(id), 3, Arc::new(Verbatim));
    let open = |id, partition| store.log_async(&topic(id), PartitionId(partition));
    // A topic's first open claims its directory, and its other opens wait for that.
    wait(open(1, 2)).unwrap();
    let gate = Gate::new();
    rig.disk.inject(Fault::hold(CallKind::List, &gate).named("t*/p00000").onwards());
    let mut hanging: Vec<_> = (1..=6).flat_map(|id| [id; 3]).map(|id| Box::pin(open(id, 0))).collect();
    for open in &mut hanging {
        assert!(open.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    }
    gate.wait_for(3);

    for id in [7, 1] {
        let log = wait(open(id, 1)).unwrap();
        wait(log.commit_async(one("served"))).unwrap();
    }

    gate.open();
    hanging.into_iter().for_each(|open| _ = wait(open).unwrap());
}
