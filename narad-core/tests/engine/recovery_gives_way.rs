//! Tests that recovery reads in small steps while a commit runs, so that the commit's fsync does not wait for all of
//! it. Otherwise recovery reads as much as possible at a time.

use std::{sync::Arc, thread};

use narad_core::{
    format::Batch,
    internal::testkit::{Call, CallKind, Fault, Gate},
    log::Log,
    runtime::{Runtime, RuntimeOptions},
    testkit::SimDisk,
};

use crate::common::options;

const SEGMENT: &str = "crashed/00000000000000000000.log";
const FRAME: usize = 1 << 20;

#[test]
fn a_recovery_reads_in_small_steps_while_another_log_commits() {
    let disk = SimDisk::new(1);
    let mut with = RuntimeOptions::default();
    with.disk = Arc::new(disk.clone());
    let runtime = Runtime::new(with);
    let crashed = || Log::open(&runtime, "/crashed".as_ref(), options()).unwrap();
    crashed().commit(Batch::of(b"", &[7; FRAME])).unwrap();
    let recovery_reads = || {
        disk.take_calls();
        drop(crashed());
        let of_segment = |call: &Call| call.kind == CallKind::Read && call.path.ends_with(SEGMENT);
        disk.take_calls().iter().filter(|call| of_segment(call)).count()
    };
    let alone = recovery_reads();

    let busy = Log::open(&runtime, "/busy".as_ref(), options()).unwrap();
    let gate = Gate::new();
    disk.inject(Fault::hold(CallKind::SyncData, &gate).named("*.log"));
    thread::scope(|scope| {
        scope.spawn(|| busy.commit(Batch::of(b"", b"one")).unwrap());
        gate.wait_for(1);
        let beside = recovery_reads();
        gate.open();
        assert!(alone <= 8, "{alone} reads of a file without a concurrent commit");
        // The held commit counts as slow, so a step has 256 KiB.
        assert!(beside > alone, "{beside} reads beside a commit, {alone} without");
    });
}
