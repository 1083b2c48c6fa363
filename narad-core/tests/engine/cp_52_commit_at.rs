//! `Log::commit_at`.

use std::{sync::Arc, thread};

use narad_core::{
    Error,
    internal::testkit::{CallKind, Fault, Gate},
    runtime::{Runtime, RuntimeOptions},
};

use crate::{
    common::offset,
    disk::Rig,
    keyed::{batch, shown},
    threads::wait,
};

fn threaded() -> Rig {
    let mut rig = Rig::new();
    let mut options = RuntimeOptions::default();
    options.disk = Arc::new(rig.disk.clone());
    rig.runtime = Runtime::new(options);
    rig
}

#[test]
fn cp_52_a_conflict_fails_no_other_batch_of_its_commit() {
    let rig = threaded();
    let log = rig.open();
    let gate = Gate::new();
    rig.disk.inject(Fault::hold(CallKind::SyncData, &gate));
    let first = log.commit_at_async(offset(0), batch("a=1"));
    gate.wait_for(1);
    let winner = log.commit_at_async(offset(1), batch("b=1 b=2"));
    let loser = log.commit_at_async(offset(1), batch("c=1"));
    let plain = log.commit_async(batch("d=1"));
    let early = log.commit_at_async(offset(9), batch(""));

    gate.open();

    assert_eq!([wait(first), wait(winner), wait(plain)].map(|done| done.unwrap().start.get()), [0, 1, 3]);
    assert!(
        matches!(wait(loser), Err(Error::Conflict { expected, next }) if (expected, next) == (offset(1), offset(3)))
    );
    assert!(matches!(wait(early), Err(Error::Conflict { next, .. }) if next == offset(4)));
    assert_eq!(shown(&log), "0:a=1 1:b=1 2:b=2 3:d=1");
}

#[test]
fn cp_52_threads_that_check_and_commit_put_each_record_where_they_expect_it() {
    let log = threaded().open();

    thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                for _ in 0..50 {
                    let mut at = log.next_offset();
                    while let Err(error) = log.commit_at(at, batch(&format!("k={at}"))) {
                        let Error::Conflict { next, .. } = error else { panic!("{error}") };
                        at = next;
                    }
                }
            });
        }
    });

    assert_eq!(shown(&log), (0..400).map(|at| format!("{at}:k={at}")).collect::<Vec<_>>().join(" "));
}

#[test]
fn cp_52_after_a_conflict_the_caller_can_read_records_that_a_close_has_hidden() {
    let rig = Rig::new();
    let log = rig.open();
    log.commit(batch("first=1")).unwrap();
    log.append(&batch("a=1")).unwrap();
    log.close().unwrap();
    let log = rig.open();

    let conflict = log.commit_at(log.high_watermark(), batch("b=1"));

    assert!(matches!(conflict, Err(Error::Conflict { next, .. }) if next == offset(2)));
    log.commit_at(log.high_watermark(), batch("b=1")).unwrap();
    rig.disk.power_loss();
    assert_eq!(shown(&rig.open()), "0:first=1 1:a=1 2:b=1");
}
