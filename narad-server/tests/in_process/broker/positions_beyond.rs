//! A consumer's position beyond the end of its log skips no message, even if a second fault follows.

use futures_util::future::join_all;
use narad_core::{
    internal::{
        AHEAD_SLOT_LEN,
        testkit::{CallKind, Failure, Fault},
    },
    testkit::{ManualClock, SimDisk, Survival},
};
use narad_server::broker::Settle;
use serde_json::json;

use crate::broker::simulated::{HOUR, NOTHING, SECOND, Simulated, message, until};

const DIR: &str = "/data/topics/t/p00000";
const GROUPS: [&str; 2] = ["", "named"];

/// Returns the disk of a stopped broker. Both groups have acked a message that the log has lost. With `is_known`, the
/// file `hwm` shows the loss.
async fn after_a_loss(is_known: bool) -> (SimDisk, ManualClock) {
    let narad = Simulated::start().await;
    narad.create("t", json!({})).await;
    narad.put("t", message("old")).await;
    // The restart gives each message a frame of its own.
    let narad = narad.restart().await;
    narad.put("t", message("lost")).await;
    for group in GROUPS {
        assert_eq!(narad.drain("t", group).await, ["old", "lost"]);
    }
    let (disk, clock) = narad.stop_without_marks().await;
    disk.alter(format!("{DIR}/00000000000000000000.log"), |bytes| _ = bytes.pop());
    if !is_known {
        disk.alter(format!("{DIR}/hwm"), Vec::clear);
    }
    (disk, clock)
}

async fn assert_both_get_the_new_message(disk: SimDisk, clock: ManualClock, case: &str) {
    let narad = Simulated::start_on(disk, clock).await;
    for group in GROUPS {
        let leased = narad.take("t", group).await;
        let first = leased.first().map(|one| (one.record.offset.get(), &*one.record.payload));
        assert_eq!(first, Some((1, b"new".as_slice())), "{case}, group {group:?}");
    }
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cs_06_a_correction_that_is_only_written_is_synced_before_the_next_commit() {
    let (disk, clock) = after_a_loss(false).await;
    // As after a crash, so that only `consumer.ahead` is beyond the end.
    disk.alter(format!("{DIR}/consumer.offset"), Vec::clear);
    let ahead = || disk.contents(format!("{DIR}/consumer.ahead"));
    let before = ahead();
    let narad = Simulated::start_with(disk.clone(), clock.clone(), |settings| {
        settings.storage.consumer_offset_commit_interval_ms = 60_000;
    })
    .await;
    for group in GROUPS {
        assert_eq!(narad.drain("t", group).await, NOTHING);
    }
    until(async || {
        clock.advance(SECOND / 10);
        tokio::time::sleep(SECOND / 50).await;
        ahead() != before
    })
    .await;
    disk.crash_process();

    Simulated::start_on(disk.clone(), clock.clone()).await.put("t", message("new")).await;
    disk.power_loss_keeping(Survival::Nothing);

    assert_both_get_the_new_message(disk, clock, "after a power loss").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cs_06_no_new_message_is_skipped_although_the_correction_fails() {
    let files = ["consumer.offset", "consumer.ahead", "consumer.details-0", "consumer.details-1"];
    let calls = [CallKind::Open, CallKind::Write, CallKind::SyncData];
    let case = async |(file, call): (&str, CallKind)| {
        let (disk, clock) = after_a_loss(call == CallKind::Open).await;
        disk.inject(Fault::fail(call, Failure::Io).named(file).onwards());
        let narad = Simulated::start_on(disk, clock).await;

        let send = async { narad.session.producer("t").unwrap().produce(message("new")).await };
        let is_refused = narad.while_time_passes(send).await.is_err();
        let (mut disk, mut clock) = narad.cut_power();
        if is_refused {
            let narad = Simulated::start_on(disk, clock).await;
            narad.put("t", message("new")).await;
            (disk, clock) = narad.cut_power();
        }

        assert_both_get_the_new_message(disk, clock, &format!("{call:?} of {file}")).await;
    };
    let cases = files.into_iter().flat_map(|file| calls.map(|call| (file, call)));
    join_all(cases.map(|one| Box::pin(case(one)))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cs_06_a_correction_outlasts_damage_to_either_copy() {
    for copy in 0..2 {
        let (disk, clock) = after_a_loss(true).await;
        let narad = Simulated::start_on(disk, clock).await;
        narad.put("t", message("new")).await;
        let (disk, clock) = narad.stop().await;

        disk.alter(format!("{DIR}/consumer.ahead"), |bytes| bytes[copy * AHEAD_SLOT_LEN] ^= 1);
        disk.alter(format!("{DIR}/consumer.details-{copy}"), |bytes| bytes[0] ^= 1);

        assert_both_get_the_new_message(disk, clock, &format!("copy {copy}")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cs_06_a_damaged_consumer_offset_beyond_the_end_skips_no_message_that_waits() {
    let narad = Simulated::start().await;
    narad.create("t", json!({})).await;
    for payload in ["a", "b", "waits"] {
        narad.put("t", message(payload)).await;
    }
    for delivery in &narad.take("t", "").await[..2] {
        narad.settle("t", "", delivery, Settle::Ack).await;
    }
    let (disk, clock) = narad.stop().await;

    disk.alter(format!("{DIR}/consumer.offset"), |bytes| bytes[5] ^= 1);

    let narad = Simulated::start_on(disk, clock).await;
    narad.clock.advance(HOUR);
    assert_eq!(narad.drain("t", "").await, ["waits"]);
    narad.stop().await;
}
