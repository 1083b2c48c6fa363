//! Readers that wait for the scan of a sealed segment leave workers for commits and for other reads.

use std::sync::Arc;

use narad_core::{
    format::Batch,
    log::Log,
    testkit::{CallKind, Fault, Gate},
};

use crate::{
    common::{offset, options},
    disk::{DIR, Made, Rig, none, payload},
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
