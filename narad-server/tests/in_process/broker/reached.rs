//! After a crash, the broker notices files that are older than its last second.

use std::path::Path;

use narad_core::{
    disk::Disk,
    internal::testkit::{CallKind, Failure, Fault},
};
use narad_server::broker::{Broker, default_plugins, settings::BrokerSettings};
use serde_json::json;

use crate::broker::simulated::{CHECKPOINT, Simulated, message, runtime, until};

const MARKS: &str = "/data/reached";
const META: &str = "/data/meta/meta.redb";
const SEGMENT: &str = "/data/topics/t/p00000/00000000000000000000.log";

/// Waits until the first marks are durable. The broker writes none while its clock stands still.
async fn wait_for_marks(narad: &Simulated) {
    let is_open = async || {
        let mut calls = narad.disk.calls().into_iter();
        narad.disk.contents(MARKS).is_some()
            && calls.rfind(|call| call.is_on("reached*")).is_some_and(|call| call.kind == CallKind::Open)
    };
    narad.while_time_passes(until(is_open)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_is_cut_after_a_crash_keeps_its_offsets_and_ends_its_keys() {
    let narad = Simulated::start().await;
    narad.create("t", json!({})).await;
    narad.put_once("t", "key", message("lost")).await;
    let mut journal = narad.disk.paths();
    journal.retain(|path| path.starts_with("/data/journal") && path.extension() == Some("log".as_ref()));
    narad.clock.advance(CHECKPOINT);
    narad
        .while_time_passes(until(async || journal.iter().all(|path| narad.disk.contents(path).is_none())))
        .await;
    wait_for_marks(&narad).await;
    let (disk, clock) = narad.cut_power();
    disk.alter(SEGMENT, |bytes| bytes.truncate(bytes.len() / 2));

    let narad = Simulated::start_on(disk, clock).await;

    assert!(narad.degraded().await.starts_with("t/0: damage has made offsets 0 to 0 unreadable"));
    let narad = narad.restart().await;
    assert!(narad.degraded().await.starts_with("t/0: damage"));
    narad.put_once("t", "key", message("lost")).await;
    assert_eq!(narad.end("t").await, 2);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clean_stop_keeps_the_mark_of_a_missing_partition() {
    let narad = Simulated::start().await;
    narad.create("t", json!({})).await;
    narad.put("t", message("lost")).await;
    let mut journal = narad.disk.paths();
    journal.retain(|path| path.starts_with("/data/journal") && path.extension() == Some("log".as_ref()));
    narad.clock.advance(CHECKPOINT);
    narad
        .while_time_passes(until(async || journal.iter().all(|path| narad.disk.contents(path).is_none())))
        .await;
    wait_for_marks(&narad).await;
    let (disk, clock) = narad.cut_power();
    disk.remove_file(Path::new(SEGMENT)).unwrap();
    let narad = Simulated::start_on(disk, clock).await;
    assert!(narad.degraded().await.contains("t/0"));

    let narad = narad.restart().await;

    assert!(narad.degraded().await.contains("t/0"));
    let (disk, _) = narad.stop().await;
    assert!(disk.contents(MARKS).is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hole_before_the_messages_in_the_journal_is_named_without_a_reader() {
    let narad = Simulated::start().await;
    narad.create("t", json!({})).await;
    narad.put("t", message(&"x".repeat(100_000))).await;
    narad.put("t", message("only in the journal")).await;
    let (disk, clock) = narad.cut_power();
    disk.alter(SEGMENT, Vec::clear);

    let narad = Simulated::start_on(disk, clock).await;

    assert!(narad.degraded().await.starts_with("t/0: damage has made offsets 0 to 0 unreadable"));
    assert_eq!(narad.end("t").await, 2);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn older_metadata_are_refused_until_the_operator_deletes_the_marks() {
    let narad = Simulated::start().await;
    narad.create("old", json!({})).await;
    let (disk, clock) = narad.stop().await;
    let older = disk.contents(META).unwrap();
    let narad = Simulated::start_on(disk, clock).await;
    narad.create("new", json!({})).await;
    wait_for_marks(&narad).await;
    let (disk, clock) = narad.cut_power();
    disk.plant(META, older);

    for _ in 0..2 {
        let settings = BrokerSettings::from(&test_support::http_support::config(Path::new("/data")));
        let opened = Broker::open(runtime(&disk, &clock), default_plugins().unwrap(), settings).await;

        let refusal = opened.map(drop).unwrap_err().to_string();
        assert!(refusal.contains("meta.redb lacks") && refusal.contains(MARKS), "{refusal}");
        disk.crash_process();
    }
    disk.remove_file(Path::new(MARKS)).unwrap();
    let narad = Simulated::start_on(disk, clock).await;
    narad.session.topic("old").await.unwrap();
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn marks_that_cannot_be_written_stop_no_produce_and_a_stop_removes_them() {
    let narad = Simulated::start().await;
    narad.create("t", json!({})).await;
    let fault = narad.disk.inject(Fault::fail(CallKind::SyncData, Failure::Io).named("reached*").onwards());
    narad.while_time_passes(until(async || narad.disk.fired(fault) > 0)).await;

    narad.put("t", message("accepted")).await;

    narad.disk.clear_faults();
    wait_for_marks(&narad).await;
    let (disk, _) = narad.stop().await;
    assert_eq!(disk.contents(MARKS), None);
}
