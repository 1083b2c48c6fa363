//! Tests that the store's background threads do its periodic work and stop with the store.

use std::{path::Path, sync::Arc};

use narad_core::{
    clock::SystemClock,
    internal::{
        encode_watermark,
        testkit::{CallKind, Fault, Gate},
    },
    runtime::Runtime,
    store::{Store, StoreOptions},
    testkit::SimDisk,
};

use crate::store_support::{DATA, p, position, topic};

#[test]
fn cs_01_a_started_store_writes_positions_by_itself() {
    let disk = SimDisk::new(1);
    let runtime = Runtime::driven_by_hand(Arc::new(disk.clone()), Arc::new(SystemClock::new()));
    let store = Store::open(&runtime, Path::new(DATA), StoreOptions::default()).unwrap();
    store.start().unwrap();
    store.start().unwrap();
    let (written, synced) = (Gate::new(), Gate::new());
    written.open();
    synced.open();
    disk.inject(Fault::hold(CallKind::Write, &written).named("consumer.ahead").onwards());
    // The first sync happens during the open.
    disk.inject(Fault::hold(CallKind::SyncData, &synced).named("consumer.ahead").onwards());
    for frontier in 1..=3u32 {
        store.record_position(&topic("orders", 1), p(0), position(u64::from(frontier), &[]));
        written.wait_for(frontier as usize);
    }
    synced.wait_for(2);
    store.close().unwrap();
    store.close().unwrap();
    assert_eq!(disk.open_files(), 0);
    let offset = disk.contents("/data/topics/orders/p00000/consumer.offset").unwrap();
    assert_eq!(offset, encode_watermark(3.into()));
}

#[test]
fn a_store_that_is_dropped_gives_its_directory_back_although_its_threads_sleep() {
    let runtime = Runtime::driven_by_hand(Arc::new(SimDisk::new(1)), Arc::new(SystemClock::new()));
    let open = || Store::open(&runtime, Path::new(DATA), StoreOptions::default());
    let store = open().unwrap();
    store.start().unwrap();
    drop(store);
    // A thread may be in the middle of a step, and keeps the store open until the step ends.
    while open().is_err() {
        std::thread::yield_now();
    }
}
