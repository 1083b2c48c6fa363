//! The broker notices files that are cut, removed or older, after a crash and after a clean stop.

use std::path::{Path, PathBuf};

use narad_core::{
    disk::Disk,
    internal::testkit::{CallKind, Failure, Fault},
    testkit::SimDisk,
};
use narad_server::broker::{Broker, Offset, PartitionId, default_plugins, settings::BrokerSettings};
use serde_json::json;

use crate::broker::simulated::{CHECKPOINT, SWEEP, Simulated, message, runtime, until};

const MARKS: &str = "/data/reached";
const META: &str = "/data/meta/meta.redb";
const SEGMENT: &str = "/data/topics/t/p00000/00000000000000000000.log";
const FOLDER: &str = "/data/topics/t/p00000";
const START: &str = "/data/topics/t/p00000/start";

type Files = Vec<(PathBuf, Vec<u8>)>;

fn copy_of_folder(disk: &SimDisk) -> Files {
    let paths = disk.paths().into_iter().filter(|path| path.starts_with(FOLDER));
    paths.filter_map(|path| Some((path.clone(), disk.contents(&path)?))).collect()
}

fn replace_folder(disk: &SimDisk, files: &Files) {
    copy_of_folder(disk).iter().for_each(|(path, _)| disk.remove_file(path).unwrap());
    files.iter().for_each(|(path, bytes)| disk.plant(path, bytes.clone()));
}

impl Simulated {
    /// Stops the broker, changes its files, and starts it again.
    async fn restart_after(self, change: impl FnOnce(&SimDisk)) -> Self {
        let (disk, clock) = self.stop().await;
        change(&disk);
        Self::start_on(disk, clock).await
    }

    async fn trim_before(&self, before: u64) {
        let topic = self.session.topic("t").await.unwrap();
        self.session.trim(&topic, PartitionId(0), Offset::new(before).unwrap()).await.unwrap();
    }

    async fn oldest_offset(&self) -> u64 {
        self.partitions("t").await[0].oldest().get()
    }
}

/// Returns a broker whose partition has three messages, each in a segment of its own. Retention deletes consumed ones.
async fn with_three_segments() -> Simulated {
    let narad = Simulated::start().await;
    narad.create("t", json!({"codec": "none", "retention": "consumed", "max_bytes": 2 << 20})).await;
    for letter in ["a", "b", "c"] {
        narad.put("t", message(&letter.repeat(300_000))).await;
    }
    narad
}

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
    let (disk, clock) = narad.stop().await;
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
async fn marks_that_cannot_be_written_stop_no_produce_and_catch_up() {
    let narad = Simulated::start().await;
    narad.create("t", json!({})).await;
    let fault = narad.disk.inject(Fault::fail(CallKind::SyncData, Failure::Io).named("reached*").onwards());
    narad.while_time_passes(until(async || narad.disk.fired(fault) > 0)).await;

    narad.put("t", message("accepted")).await;

    narad.disk.clear_faults();
    let marks = || String::from_utf8(narad.disk.contents(MARKS).unwrap_or_default()).unwrap();
    narad.while_time_passes(until(async || marks().contains(",0]},1]"))).await;
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_folder_after_a_clean_stop_is_named_until_it_is_repaired_or_accepted() {
    for is_repaired in [true, false] {
        let narad = Simulated::start().await;
        let topic = narad.create("t", json!({})).await;
        narad.put("t", message("old")).await;
        let (mut older, mut right) = (Files::new(), Files::new());
        let narad = narad.restart_after(|disk| older = copy_of_folder(disk)).await;
        narad.put("t", message("lost")).await;
        let narad = narad.restart_after(|disk| right = copy_of_folder(disk)).await;

        let narad = narad.restart_after(|disk| replace_folder(disk, &older)).await;

        assert!(narad.degraded().await.starts_with("t/0: damage has made offsets 1 to 1 unreadable"));
        narad.put("t", message("new")).await;
        assert_eq!(narad.end("t").await, 3);
        let counted = narad.partitions("t").await[0].messages.unwrap();
        assert_eq!((counted.messages, counted.is_exact), (3, false));
        let narad = if is_repaired {
            let segment = right.into_iter().find(|(path, _)| path == Path::new(SEGMENT)).unwrap().1;
            narad.restart_after(|disk| disk.plant(SEGMENT, segment)).await
        } else {
            narad.session.accept_loss(&topic).await.unwrap();
            narad.restart().await
        };
        assert_eq!(narad.degraded().await, "");
        let kept: &[&str] = if is_repaired { &["old", "lost", "new"] } else { &["old", "new"] };
        assert_eq!(narad.partitions("t").await[0].lag(), kept.len() as u64);
        assert_eq!(narad.drain("t", "").await, kept);
        narad.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_was_closed_as_idle_has_its_marks() {
    let narad = Simulated::start().await;
    narad.create("t", json!({})).await;
    narad.put("t", message("old")).await;
    let mut older = Files::new();
    let narad = narad.restart_after(|disk| older = copy_of_folder(disk)).await;
    narad.put("t", message("lost")).await;
    until(async || {
        narad.clock.advance(20 * CHECKPOINT);
        narad.broker.gauges().await.store.evicted > 0
    })
    .await;

    let narad = narad.restart_after(|disk| replace_folder(disk, &older)).await;

    assert_eq!(narad.end("t").await, 2);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn trimmed_messages_stay_deleted_whatever_happens_to_the_start() {
    let harms: [fn(&SimDisk, &Files); 4] = [
        |disk, _| disk.alter(START, |bytes| bytes[7] ^= 1),
        |disk, _| disk.remove_file(Path::new(START)).unwrap(),
        |disk, older| {
            disk.plant(START, older.iter().find(|(path, _)| path.ends_with("start")).unwrap().1.clone())
        },
        replace_folder,
    ];
    for (number, harm) in harms.into_iter().enumerate() {
        let narad = Simulated::start().await;
        narad.create("t", json!({})).await;
        for payload in ["first", "second", "kept"] {
            narad.put("t", message(payload)).await;
        }
        narad.trim_before(1).await;
        let mut older = Files::new();
        let narad = narad.restart_after(|disk| older = copy_of_folder(disk)).await;
        narad.trim_before(2).await;

        let narad = narad.restart_after(|disk| harm(disk, &older)).await;

        assert_eq!(narad.degraded().await, "", "harm {number}");
        // The folder is right again by itself, for a backup or another broker.
        let (disk, clock) = narad.stop_without_marks().await;
        let narad = Simulated::start_on(disk, clock).await;
        assert_eq!(narad.drain("t", "").await, ["kept"], "harm {number}");
        narad.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_folder_that_lacks_only_trimmed_messages_has_lost_nothing() {
    let narad = Simulated::start().await;
    narad.create("t", json!({})).await;
    narad.put("t", message("old")).await;
    let mut older = Files::new();
    let narad = narad.restart_after(|disk| older = copy_of_folder(disk)).await;
    narad.put("t", message("newer")).await;
    narad.trim_before(2).await;

    let narad = narad.restart_after(|disk| replace_folder(disk, &older)).await;

    narad.put("t", message("new")).await;
    assert_eq!(narad.degraded().await, "");
    assert_eq!(narad.end("t").await, 3);
    assert_eq!(narad.drain("t", "").await, ["new"]);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_oldest_segment_is_named_until_it_is_back_or_accepted() {
    for is_repaired in [true, false] {
        let narad = with_three_segments().await;
        let segment = narad.disk.contents(SEGMENT).unwrap();

        let narad = narad.restart_after(|disk| disk.remove_file(Path::new(SEGMENT)).unwrap()).await;

        assert!(narad.degraded().await.starts_with("t/0: damage has made offsets 0 to 0 unreadable"));
        let narad = if is_repaired {
            narad.restart_after(|disk| disk.plant(SEGMENT, segment)).await
        } else {
            narad.session.accept_loss(&narad.session.topic("t").await.unwrap()).await.unwrap();
            narad.restart().await
        };
        assert_eq!(narad.degraded().await, "");
        assert_eq!(narad.drain("t", "").await.len(), if is_repaired { 3 } else { 2 });
        narad.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn segments_that_retention_has_removed_are_no_loss_although_the_marks_are_behind() {
    let narad = with_three_segments().await.restart().await;
    let marks = narad.disk.contents(MARKS).unwrap();
    narad.drain("t", "").await;
    until(async || {
        narad.clock.advance(SWEEP);
        narad.disk.contents(SEGMENT).is_none()
    })
    .await;

    let narad = narad.restart_after(|disk| disk.plant(MARKS, marks)).await;

    assert_eq!(narad.degraded().await, "");
    assert!(narad.oldest_offset().await > 0);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_without_marks_begins_at_its_oldest_segment() {
    // So it is after the retention of an earlier release.
    let (disk, clock) = with_three_segments().await.stop_without_marks().await;
    disk.remove_file(Path::new(SEGMENT)).unwrap();

    let narad = Simulated::start_on(disk, clock).await.restart().await;

    assert_eq!(narad.degraded().await, "");
    assert_eq!(narad.oldest_offset().await, 1);
    narad.stop().await;
}
