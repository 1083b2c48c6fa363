//! The memory for commits does not grow with the number of logs. The test reads the peak memory of its process, so it runs
//! alone.
#![cfg(target_os = "linux")]

use std::sync::Arc;

use narad_core::{
    format::Batch,
    internal::testkit::is_alone,
    log::{Log, LogOptions},
    runtime::Runtime,
};

use crate::memory::peak_megabytes;

#[test]
fn a_log_keeps_no_memory_of_its_last_commit() {
    if !is_alone() {
        return;
    }
    let (dir, runtime) = (tempfile::tempdir().unwrap(), Runtime::default());
    let options = || LogOptions::new("test", Arc::new(narad_codecs::None));
    let open = |number| Log::open(&runtime, &dir.path().join(format!("{number}")), options()).unwrap();
    let logs: Vec<_> = (0..50).map(open).collect();
    let (payload, before) = (vec![7; 1_000_000], peak_megabytes());

    for log in &logs {
        log.commit(Batch::of(b"", &payload)).unwrap();
    }

    let needed = peak_megabytes() - before;
    assert!(needed < 20, "{needed} MB");
}
