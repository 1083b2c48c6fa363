//! Scans of segments, and the readers that wait for them, leave workers for commits and for other reads.

use std::{
    sync::Arc,
    task::{Context, Waker},
};

use narad_core::{
    format::Batch,
    internal::testkit::{CallKind, Fault, Gate, seed},
    log::Log,
    store::{Store, StoreOptions},
    testkit::SimDisk,
};

use crate::{
    common::{offset, options},
    disk::{DIR, Made, Rig, none, payload},
    store_support::{DATA, p, topic},
    threads::{runtime, wait},
};

#[test]
fn a_crowd_at_one_old_segment_holds_up_no_commit_and_no_indexed_read() {
    let parts = [0, 10, 20].map(|base| Made::frames(&*none(), base, &[1; 10], 100));
    let rig = Rig::with(parts.iter().map(|made| (made.frames[0].offsets.start, &made.bytes[..])));
    let log = Log::open(&runtime(Arc::new(rig.disk.process()), 4), DIR.as_ref(), options()).unwrap();
    log.read(offset(15)).unwrap();
    let gate = Gate::new();
    rig.disk.inject(Fault::hold(CallKind::Read, &gate).named("*000.log").onwards());

    let first = log.read_async(offset(5));
    gate.wait_for(1);
    let singles = [0, 6, 7].map(|at| (at, log.read_async(offset(at))));
    let (batch, by_time) = (log.read_batch_async(offset(8), 2, usize::MAX), log.offset_at_async(0));

    wait(log.commit_async(Batch::of(b"", b"new"))).unwrap();
    assert_eq!(wait(log.read_async(offset(12))).unwrap().payload, payload(12, 100));
    assert_eq!(wait(log.read_async(offset(22))).unwrap().payload, payload(22, 100));
    gate.open();
    assert_eq!(wait(first).unwrap().payload, payload(5, 100));
    for (at, read) in singles {
        assert_eq!(wait(read).unwrap().payload, payload(at, 100));
    }
    assert_eq!((wait(batch).unwrap().records.len(), wait(by_time).unwrap().offset), (2, offset(0)));
}

#[test]
fn the_opens_of_many_topics_hold_up_no_commit() {
    let disk = SimDisk::new(seed());
    let store =
        Store::open(&runtime(Arc::new(disk.process()), 4), DATA.as_ref(), StoreOptions::default()).unwrap();
    let busy = store.log(&topic("busy", 1), p(0)).unwrap();
    let gate = Gate::new();
    disk.inject(Fault::hold(CallKind::List, &gate).named("idle*/p00000").onwards());

    let mut opens: Vec<_> =
        (2..8).map(|id| Box::pin(store.log_async(&topic(&format!("idle{id}"), id), p(0)))).collect();
    assert!(
        opens.iter_mut().all(|open| open.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending())
    );
    gate.wait_for(3);

    wait(busy.commit_async(Batch::of(b"", b"new"))).unwrap();
    gate.open();
    assert!(opens.into_iter().all(|open| wait(open).is_ok()));
}
