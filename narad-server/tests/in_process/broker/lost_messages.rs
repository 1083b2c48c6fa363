//! What describes a message ends with it: its idempotency key, its acks, its deliveries and its copies.

use std::{path::PathBuf, time::Duration};

use narad_core::{
    disk::Disk,
    internal::testkit::{CallKind, Failure, Fault},
    testkit::SimDisk,
};
use narad_server::broker::{Consume, GivenSettings, GroupStart, Settle};
use serde_json::json;

use crate::broker::simulated::{HOUR, Simulated, message, scrape, text, to, until};

/// Drains every partition. One consume does not wait for a partition that is still opening, if another has messages.
async fn drain_all(narad: &Simulated) -> Vec<String> {
    let mut all = Vec::new();
    for _ in narad.partitions("t").await {
        all.extend(narad.drain("t", "").await);
    }
    all
}

/// Returns the files below `dir` with their content.
fn files(disk: &SimDisk, dir: &str) -> Vec<(PathBuf, Vec<u8>)> {
    let paths = disk.paths().into_iter().filter(|path| path.starts_with(dir));
    paths.filter_map(|path| Some((path.clone(), disk.contents(&path)?))).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_70_keys_end_when_their_topic_is_restored() {
    let narad = Simulated::start().await;
    let topic = narad.create("t", json!({})).await;
    narad.put("t", message("saved")).await;
    let narad = narad.restart().await;
    let backup = files(&narad.disk, "/data/topics/t");
    narad.put_once("t", "key", message("newer")).await;
    narad.session.delete_topic(&topic).await.unwrap();
    for (path, bytes) in backup {
        narad.disk.plant(path, bytes);
    }
    narad.session.adopt_topic("t", GivenSettings::default()).await.unwrap();

    narad.put_once("t", "key", to(0, "newer")).await;

    let narad = narad.restart().await;
    narad.put_once("t", "key", to(0, "newer")).await;
    assert_eq!(narad.drain("t", "").await, ["saved", "newer"]);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_70_keys_end_with_the_partition_whose_loss_is_accepted() {
    let narad = Simulated::start().await;
    let topic = narad.create("t", json!({"partitions": 2})).await;
    let send = async |narad: &Simulated| {
        for (key, message) in [("a", to(0, "lost")), ("b", message("anywhere")), ("c", to(1, "kept"))] {
            narad.put_once("t", key, message).await;
        }
    };
    send(&narad).await;
    let (disk, clock) = narad.stop().await;
    disk.rename("/data/topics/t/p00000".as_ref(), "/elsewhere".as_ref()).unwrap();
    let narad = Simulated::start_on(disk, clock).await;
    narad.session.accept_loss(&topic).await.unwrap();

    send(&narad).await;

    let narad = narad.restart().await;
    send(&narad).await;
    let mut stored = drain_all(&narad).await;
    stored.sort();
    assert_eq!(stored, ["anywhere", "kept", "lost"]);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_70_keys_end_once_when_a_log_has_lost_its_end() {
    let narad = Simulated::start().await;
    narad.create("t", json!({})).await;
    narad.put("t", message("old")).await;
    let narad = narad.restart().await;
    let shorter = files(&narad.disk, "/data/topics/t");
    narad.put_once("t", "key", message("lost")).await;
    let (disk, clock) = narad.stop_without_marks().await;
    for (path, bytes) in shorter.into_iter().filter(|(path, _)| path.extension() == Some("log".as_ref())) {
        disk.plant(path, bytes);
    }
    // The start that finds the loss gets no request.
    let narad = Simulated::start_on(disk, clock).await.restart().await;

    narad.put_once("t", "key", message("lost")).await;

    let narad = narad.restart().await;
    narad.put_once("t", "key", message("lost")).await;
    assert_eq!(narad.drain("t", "").await, ["old", "lost"]);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_messages_at_the_offsets_of_lost_ones_are_new_for_every_reader() {
    for crashes in [false, true] {
        let narad = Simulated::start().await;
        let (parent, child) = (narad.create("t", json!({})).await, narad.create("child", json!({})).await);
        narad.session.attach(&parent, &child, 0).await.unwrap();
        narad.put("t", message("old")).await;
        let narad = narad.restart().await;
        let shorter = files(&narad.disk, "/data/topics/t");
        for payload in ["acked", "retried", "postponed"] {
            narad.put("t", message(payload)).await;
        }
        for group in ["", "named"] {
            let leased = narad.take("t", group).await;
            let release = |after| Settle::Release { after };
            for (one, how) in
                leased.iter().zip([Settle::Ack, Settle::Ack, release(Duration::ZERO), release(HOUR)])
            {
                narad.settle("t", group, one, how).await;
            }
        }
        narad.consumer("t", "").create_group("late", GroupStart::Latest).await.unwrap();
        narad.session.attach(&parent, &narad.create("late", json!({})).await, 0).await.unwrap();
        until(async || narad.end("child").await == 4).await;
        let (disk, clock) = narad.stop_without_marks().await;
        let is_of_log =
            |path: &PathBuf| path.ends_with("hwm") || path.extension().is_some_and(|end| end == "log");
        shorter
            .into_iter()
            .filter(|(path, _)| is_of_log(path))
            .for_each(|(path, bytes)| disk.plant(path, bytes));
        let mut narad = Simulated::start_on(disk, clock).await;

        // One passing error must not end the check.
        narad.disk.inject(Fault::fail(CallKind::Open, Failure::Io).named("t/p00000/consumer.offset"));
        for payload in ["a", "b", "c"] {
            narad.put("t", message(payload)).await;
        }
        narad.disk.clear_faults();

        if crashes {
            narad.disk.power_loss();
            narad = Simulated::start_on(narad.disk.clone(), narad.clock.clone()).await;
        }
        for group in ["", "named", "late"] {
            let leased = narad.take("t", group).await;
            let got: Vec<_> =
                leased.iter().take(3).map(|one| format!("{} {}", text(one), one.deliveries)).collect();
            assert_eq!(got, ["a 1", "b 1", "c 1"], "group {group:?}, crashes: {crashes}");
        }
        until(async || narad.end("child").await >= 7 && narad.end("late").await >= 3).await;
        narad.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lag_counts_a_new_message_at_the_offset_of_an_acked_one() {
    let lag = async |narad: &Simulated| {
        let series = "narad_consumer_lag_messages{topic=\"t\",partition=\"0\"} ";
        scrape(&narad.broker).await.lines().find_map(|line| line.strip_prefix(series)?.parse::<u64>().ok())
    };
    let narad = Simulated::start().await;
    narad.create("t", json!({})).await;
    narad.put("t", message("lost")).await;
    assert_eq!(narad.drain("t", "").await, ["lost"]);
    let (disk, clock) = narad.stop_without_marks().await;
    disk.alter("/data/topics/t/p00000/00000000000000000000.log", |bytes| _ = bytes.pop());
    let narad = Simulated::start_on(disk, clock).await;
    until(async || lag(&narad).await == Some(0)).await;

    narad.put("t", message("new")).await;

    until(async || lag(&narad).await == Some(1)).await;
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_70_keys_end_when_the_files_of_a_partition_do_not_show_its_loss() {
    for (is_old_copy, partitions) in [(true, 1), (false, 1), (true, 3)] {
        let narad = Simulated::start().await;
        narad.create("t", json!({"partitions": partitions})).await;
        for partition in 0..partitions {
            narad.put("t", to(partition, "old")).await;
        }
        let narad = narad.restart().await;
        let copy = files(&narad.disk, "/data/topics/t");
        narad.put_once("t", "key", message("lost")).await;
        let (disk, clock) = narad.stop_without_marks().await;
        // A crash leaves `hwm` empty.
        for (path, bytes) in copy.into_iter().filter(|(path, _)| path.to_string_lossy().contains("/p0")) {
            disk.plant(path, if is_old_copy { bytes } else { Vec::new() });
        }
        let narad = Simulated::start_on(disk, clock).await;
        narad.put("t", message("at the same offset")).await;

        narad.put_once("t", "key", message("lost")).await;

        let narad = narad.restart().await;
        narad.put_once("t", "key", message("lost")).await;
        let stored = drain_all(&narad).await;
        assert_eq!(stored.iter().filter(|one| *one == "lost").count(), 1, "{is_old_copy}: {stored:?}");
        narad.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_70_keys_survive_a_crash_before_the_first_flush() {
    let narad = Simulated::start().await;
    narad.create("t", json!({})).await;
    narad.put_once("t", "key", message("first")).await;
    narad.disk.crash_process();
    let narad = Simulated::start_on(narad.disk.clone(), narad.clock.clone()).await;

    narad.put_once("t", "key", message("first")).await;

    assert_eq!(narad.drain("t", "").await, ["first"]);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_io_error_of_a_read_fails_only_its_consume() {
    let narad = Simulated::start().await;
    narad.create("t", json!({})).await;
    narad.put("t", message("kept")).await;
    let narad = narad.restart().await;
    let healthy = narad.broker.readiness().await;
    narad.disk.inject(
        Fault::fail(CallKind::Read, Failure::Io).named("t/p00000/00000000000000000000.log").onwards(),
    );

    narad.consumer("t", "").consume(Consume { max: 1, ..Consume::default() }).await.unwrap_err();

    assert_eq!(narad.broker.readiness().await, healthy);
    narad.disk.clear_faults();
    let leased = narad.take("t", "").await;
    assert_eq!(leased.iter().map(text).collect::<Vec<_>>(), ["kept"]);
    assert_eq!(leased[0].deliveries, 1);
    narad.stop().await;
}
