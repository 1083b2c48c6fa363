//! The threads for file I/O ask for a short time slice, unless the operator has restricted the broker.

use std::{collections::BTreeSet, fs, thread};

use seccompiler::{BpfProgram, SeccompAction, SeccompFilter, TargetArch};
use uapi::c;

use crate::real_broker::{Broker, serve};

const SHORT_NS: u64 = 100_000;

/// Runs a broker that inherits what `prepare` does to its thread. Returns the slices and nice values of its I/O threads.
async fn io_threads_after(prepare: fn()) -> BTreeSet<(u64, i32)> {
    let dir = tempfile::tempdir().unwrap();
    let command = serve(dir.path());
    let starting = thread::spawn(move || {
        prepare();
        Broker::spawn(command).unwrap()
    });
    let broker = starting.join().unwrap();
    broker.ready().await;
    broker.create_topic("t").await;
    assert_eq!(broker.client("t").try_produce("", "1").await, Some(202));

    let threads = fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap().flatten();
    let found: BTreeSet<_> = threads
        .filter(|thread| fs::read(thread.path().join("comm")).is_ok_and(|name| name.starts_with(b"narad-io")))
        .filter_map(|thread| uapi::sched_getattr(thread.file_name().to_str()?.parse().ok()?, 0).ok())
        .map(|attributes| (attributes.sched_runtime, attributes.sched_nice))
        .collect();
    assert!(!found.is_empty());
    found
}

fn can_have_slices() -> bool {
    let can = fs::read_to_string("/proc/self/status").unwrap().contains("\nSeccomp:\t0\n")
        && uapi::sched_getattr(0, 0).is_ok_and(|own| own.sched_policy == 0 && own.sched_runtime > SHORT_NS);
    if !can {
        eprintln!("skipped: this needs Linux 6.12, its usual scheduling policy, and no seccomp filter");
    }
    can
}

#[tokio::test]
async fn the_slice_is_short_and_the_nice_value_stays() {
    if !can_have_slices() {
        return;
    }

    let threads = io_threads_after(|| assert_eq!(uapi::nice(40).unwrap(), 19)).await;

    assert!(threads.contains(&(SHORT_NS, 19)), "{threads:?}");
}

#[tokio::test]
async fn another_policy_keeps_its_slice() {
    if !can_have_slices() {
        return;
    }

    let threads = io_threads_after(|| {
        let mut attributes = uapi::sched_getattr(0, 0).unwrap();
        attributes.sched_policy = c::SCHED_BATCH.cast_unsigned();
        uapi::sched_setattr(0, &attributes, 0).unwrap();
    })
    .await;

    assert!(threads.iter().all(|&(slice, _)| slice > SHORT_NS), "{threads:?}");
}

#[tokio::test]
async fn the_broker_works_under_a_filter_that_kills_for_these_calls() {
    if !can_have_slices() {
        return;
    }

    let threads = io_threads_after(|| {
        let calls = [c::SYS_sched_getattr, c::SYS_sched_setattr].map(|call| (call, Vec::new()));
        let filter = SeccompFilter::new(
            calls.into(),
            SeccompAction::Allow,
            SeccompAction::KillProcess,
            TargetArch::x86_64,
        );
        seccompiler::apply_filter(&BpfProgram::try_from(filter.unwrap()).unwrap()).unwrap();
    })
    .await;

    assert!(threads.iter().all(|&(slice, _)| slice > SHORT_NS), "{threads:?}");
}
