//! Tests that a hung retention reaper is replaced, and that its replacement skips the log that caused the hang.

use std::{sync::Arc, time::Duration};

use narad_core::{
    format::Batch,
    internal::testkit::{CallKind, Fault, Gate},
    log::Log,
    store::StoreOptions,
};

use crate::{
    store_support::{Bench, TakeAll, at, p, topic},
    threads::bounded,
};

fn commit(log: &Log) {
    log.commit(Batch::of(b"key", b"payload")).unwrap();
}

#[test]
fn rt_02_a_reaper_that_hangs_is_replaced_and_the_other_logs_are_swept() {
    let bench = Bench::new(1);
    let mut options = StoreOptions::default();
    // Any other thread that is at work when the clock jumps would count as hung too.
    options.cold_walk = None;
    options.codec_maintenance = Duration::from_secs(3600);
    let store = bench.open_with(options);
    let logs: Vec<_> = ["one", "other"]
        .map(|name| {
            let mut spec = topic(name, 1);
            spec.retention = Arc::new(TakeAll);
            store.log(&spec, p(0)).unwrap()
        })
        .into();
    logs.iter().for_each(commit);
    let gate = Gate::new();
    bench.disk.inject(Fault::hold(CallKind::Remove, &gate).named("*.log"));
    bench.clock.advance(Duration::from_secs(61));
    store.start().unwrap();
    gate.wait_for(1);
    assert_eq!(store.counts().reaper_restarts, 0);

    logs.iter().for_each(commit);
    bench.clock.advance(Duration::from_secs(61));
    // The watch thread does the same every few seconds.
    store.tick();
    assert_eq!(store.counts().reaper_restarts, 1);
    // Either the tick or the new reaper has taken the sweep.
    let swept = bounded(move || {
        loop {
            match logs.iter().filter(|log| log.oldest_offset() == at(2)).count() {
                0 => std::thread::yield_now(),
                swept => break swept,
            }
        }
    });
    assert_eq!(swept, 1, "the log that it does not hang on");
    // A hung reaper is replaced only once.
    bench.clock.advance(Duration::from_secs(10));
    store.tick();
    assert_eq!(store.counts().reaper_restarts, 1);
    gate.open();
    store.close().unwrap();
}
