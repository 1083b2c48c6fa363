//! A trim deletes the messages of a partition below an offset, and its readers go on behind them.

use narad_core::internal::testkit::{CallKind, Failure, Fault};
use narad_server::broker::{BrokerError, Consume, GroupStart, Message, Offset, PartitionId, Settle, Topic};
use serde_json::json;

use crate::broker::simulated::{HOUR, NOTHING, PATIENCE, Simulated, after, message, text, until};

async fn trim(narad: &Simulated, topic: &Topic, before: u32) -> Result<u64, BrokerError> {
    narad.session.trim(topic, PartitionId(0), before.into()).await.map(Offset::get)
}

/// Sends the numbers from 0 to 4.
async fn fill(narad: &Simulated) {
    let batch = (0..5).map(|number| message(&number.to_string())).collect();
    narad.session.producer("t").unwrap().produce_batch(batch).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_50_consumers_groups_and_replays_go_on_at_the_oldest_offset() {
    let narad = Simulated::start().await;
    let topic = narad.create("t", json!({})).await;
    narad.session.consumer("t").unwrap().create_group("idle", GroupStart::Earliest).await.unwrap();
    fill(&narad).await;
    let consumer = narad.consumer("t", "");
    let leased = consumer.consume(Consume { wait: PATIENCE, ..Consume::default() }).await.unwrap().remove(0);

    assert_eq!(trim(&narad, &topic, 3).await.unwrap(), 3);

    assert_eq!(narad.partitions("t").await[0].lag(), 2);
    for group in ["", "idle", "new"] {
        assert_eq!(narad.drain("t", group).await, ["3", "4"], "{group}");
    }
    assert!(matches!(consumer.settle(leased.receipt, Settle::Ack).await, Err(BrokerError::LeaseGone)));
    let replayed = consumer.replay(PartitionId(0), 2.into()).await;
    assert!(matches!(replayed, Err(BrokerError::Expired { oldest, .. }) if oldest.get() == 3));
    assert_eq!(consumer.offset_at(PartitionId(0), 0).await.unwrap().offset.get(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_50_a_child_gets_only_what_is_left() {
    let narad = Simulated::start().await;
    let topic = narad.create("t", json!({})).await;
    let child = narad.create("child", json!({})).await;
    narad.session.attach(&topic, &child, HOUR.as_millis() as u64).await.unwrap();
    fill(&narad).await;

    trim(&narad, &topic, 3).await.unwrap();
    let (disk, clock) = narad.stop().await;
    clock.advance(2 * HOUR);
    let narad = Simulated::start_on(disk, clock).await;

    until(async || narad.end("child").await > 0).await;
    assert_eq!(narad.drain("child", "").await, ["3", "4"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_50_a_waiting_consumer_gets_the_message_that_a_trimmed_one_has_held_up() {
    let narad = Simulated::start().await;
    let topic = narad.create("t", json!({"ordered": true})).await;
    for one in [after(HOUR, "delayed"), message("behind")] {
        narad.put("t", Message { key: "k".into(), ..one }).await;
    }
    assert_eq!(narad.drain("t", "").await, NOTHING);

    let (got, trimmed) = tokio::join!(narad.take_within("t", "", PATIENCE), trim(&narad, &topic, 1));

    trimmed.unwrap();
    assert_eq!(Vec::from_iter(got.iter().map(text)), ["behind"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_50_a_power_loss_brings_no_trimmed_message_back() {
    for (before, left) in [(3, &["3", "4", "new"][..]), (5, &["new"])] {
        let narad = Simulated::start().await;
        let topic = narad.create("t", json!({})).await;
        fill(&narad).await;

        trim(&narad, &topic, before).await.unwrap();
        let narad = narad.lose_power().await;

        let offsets = narad.session.producer("t").unwrap().append(PartitionId(0), vec![message("new")]).await;
        assert_eq!(offsets.unwrap().start.get(), 5);
        assert_eq!(narad.drain("t", "").await, left);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_50_a_trim_never_goes_back_or_beyond_the_end_and_can_be_repeated_after_a_failure() {
    let narad = Simulated::start().await;
    let topic = narad.create("t", json!({})).await;
    assert_eq!(trim(&narad, &topic, 0).await.unwrap(), 0);
    fill(&narad).await;
    let full = narad.disk.inject(Fault::fail(CallKind::Write, Failure::NoSpace).named("start.tmp").onwards());

    assert!(matches!(trim(&narad, &topic, 2).await, Err(BrokerError::DiskFull)));
    narad.disk.remove_fault(full);
    assert_eq!(trim(&narad, &topic, 2).await.unwrap(), 2);
    assert_eq!(trim(&narad, &topic, 1).await.unwrap(), 2);
    assert_eq!(
        trim(&narad, &topic, 6).await.unwrap_err().to_string(),
        "before: partition 0 ends at offset 5"
    );

    narad.session.delete_topic(&topic).await.unwrap();
    narad.create("t", json!({})).await;
    assert!(matches!(trim(&narad, &topic, 0).await, Err(BrokerError::NoTopic(_))));
}

#[tokio::test(flavor = "multi_thread")]
async fn cp_50_a_stuck_message_of_another_topic_brings_no_trimmed_message_back() {
    let narad = Simulated::start().await;
    let topic = narad.create("t", json!({})).await;
    narad.create("other", json!({})).await;
    narad.put("other", message("stuck")).await;
    narad.make_stuck("other", 0).await;
    fill(&narad).await;

    trim(&narad, &topic, 5).await.unwrap();
    let narad = narad.lose_power().await;

    let offsets = narad.session.producer("t").unwrap().append(PartitionId(0), vec![message("new")]).await;
    assert_eq!(offsets.unwrap().start.get(), 5);
}
