//! MS-42: a duration does not depend on the wall clock, and a point in time does.

use narad_core::clock::Clock;
use narad_server::broker::{DeliverTime, Message, Offset, PartitionId, Replayed, Settle};
use serde_json::json;

use crate::broker::simulated::{HOUR, NOTHING, SECOND, Simulated, after, message, until};

#[tokio::test(flavor = "multi_thread")]
async fn ms_42_durations_take_their_time_whichever_way_the_clock_is_set() {
    for hours in [-5, 5] {
        let narad = Simulated::start().await;
        let (parent, child) = (narad.create("t", json!({})).await, narad.create("child", json!({})).await);
        narad.session.attach(&parent, &child, 0).await.unwrap();
        narad.put("t", message("retried")).await;
        narad.put("t", after(2 * SECOND, "delayed")).await;
        let leased = narad.take("t", "").await;
        narad.settle("t", "", &leased[0], Settle::Release { after: 2 * SECOND }).await;
        until(async || narad.end("child").await == 2).await;

        narad.step_clock(hours);

        narad.clock.advance(SECOND);
        assert_eq!(narad.drain("t", "").await, NOTHING, "{hours}");
        assert_eq!(narad.drain("t", "reads-after-the-step").await, ["retried"], "{hours}");
        assert_eq!(narad.drain("child", "").await, ["retried"], "{hours}");
        narad.clock.advance(SECOND);
        assert_eq!(narad.drain("t", "").await, ["retried", "delayed"], "{hours}");
        assert_eq!(narad.drain("t", "reads-after-the-step").await, ["delayed"], "{hours}");
        assert_eq!(narad.drain("child", "").await, ["delayed"], "{hours}");
        narad.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_42_a_point_in_time_follows_the_clock() {
    let narad = Simulated::start().await;
    narad.create("t", json!({})).await;
    let deliver = Some(DeliverTime::At(narad.clock.unix_ms() + 2000));
    narad.put("t", Message { deliver, ..message("at") }).await;

    narad.step_clock(-1);
    narad.clock.advance(5 * SECOND);
    assert_eq!(narad.drain("t", "").await, NOTHING);
    narad.step_clock(1);

    assert_eq!(narad.drain("t", "").await, ["at"]);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_42_a_duration_goes_on_after_a_restart_and_shows_only_its_time() {
    let narad = Simulated::start().await;
    narad.create("t", json!({})).await;
    narad.put("t", message("retried")).await;
    let leased = narad.take("t", "").await;
    narad.settle("t", "", &leased[0], Settle::Release { after: HOUR }).await;
    narad.step_clock(-5);
    narad.put("t", after(HOUR, "delayed")).await;

    let narad = narad.restart().await;

    narad.clock.advance(HOUR - SECOND);
    assert_eq!(narad.drain("t", "").await, NOTHING);
    narad.clock.advance(SECOND);
    let consumed = narad.take("t", "").await;
    let replayed = narad.consumer("t", "").replay(PartitionId(0), Offset::from(1)).await.unwrap();
    assert_eq!(
        consumed[1].record.headers.iter().map(|(name, _)| name).collect::<Vec<_>>(),
        ["narad-deliver-at"]
    );
    assert!(matches!(replayed, Replayed::Record(record) if record == consumed[1].record));
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_70_a_key_counts_for_ten_minutes_whichever_way_the_clock_is_set() {
    for hours in [-5, 5] {
        let narad = Simulated::start().await;
        narad.create("t", json!({})).await;
        narad.put_once("t", "key", message("x")).await;

        narad.step_clock(hours);

        narad.clock.advance(599 * SECOND);
        narad.put_once("t", "key", message("x")).await;
        assert_eq!(narad.end("t").await, 1, "{hours}");
        narad.clock.advance(SECOND);
        narad.put_once("t", "key", message("x")).await;
        assert_eq!(narad.end("t").await, 2, "{hours}");
        narad.stop().await;
    }
}
