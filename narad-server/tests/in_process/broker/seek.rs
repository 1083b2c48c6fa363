//! A seek moves a consumer group, and a purge deletes the messages of a topic.

use std::time::Duration;

use narad_broker::{Seek, SeekTo, Sought};
use narad_core::{
    clock::Clock,
    internal::testkit::{CallKind, Failure, Fault},
};
use narad_server::broker::{BrokerError, GroupStart, Message, PartitionId, Settle};
use serde_json::json;

use crate::broker::simulated::{HOUR, NOTHING, PATIENCE, SECOND, Simulated, after, message, text, until};

/// The default group and a named one. Their positions are in different files.
const GROUPS: [&str; 2] = ["", "g"];
const ALL: [&str; 5] = ["0", "1", "2", "3", "4"];

fn at(offset: u32) -> SeekTo {
    SeekTo::Offset(offset.into())
}

async fn try_seek(
    narad: &Simulated,
    group: &str,
    to: SeekTo,
    is_dry_run: bool,
) -> Result<Sought, BrokerError> {
    let group = Some(group.to_owned()).filter(|name| !name.is_empty());
    let seek = Seek { group, partition: Some(PartitionId(0)), to, is_dry_run };
    Ok(narad.session.seek("t", seek).await?[0])
}

async fn seek(narad: &Simulated, group: &str, to: SeekTo) -> Sought {
    try_seek(narad, group, to, false).await.unwrap()
}

async fn purge(narad: &Simulated, is_dry_run: bool) -> u64 {
    narad.session.purge_topic(&narad.session.topic("t").await.unwrap(), is_dry_run).await.unwrap().messages
}

/// Starts a broker with the topic `t` and its group `g`.
async fn start(settings: serde_json::Value) -> Simulated {
    let narad = Simulated::start().await;
    narad.create("dead", json!({})).await;
    narad.create("t", settings).await;
    narad.session.consumer("t").unwrap().create_group("g", GroupStart::Earliest).await.unwrap();
    narad
}

/// Sends the numbers from 0 to 4.
async fn fill(narad: &Simulated) {
    narad.session.producer("t").unwrap().produce_batch(ALL.map(message).to_vec()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn sk_01_a_seek_counts_first_ends_leases_and_delivers_as_if_for_the_first_time() {
    for group in GROUPS {
        let narad = start(json!({})).await;
        fill(&narad).await;
        let leased = narad.take("t", group).await;
        narad.settle("t", group, &leased[0], Settle::Ack).await;
        narad.settle("t", group, &leased[3], Settle::Ack).await;
        narad.settle("t", group, &leased[4], Settle::Release { after: HOUR }).await;

        let counted = try_seek(&narad, group, at(2), true).await.unwrap();
        narad.settle("t", group, &leased[2], Settle::Extend).await;
        let sought = seek(&narad, group, at(2)).await;

        assert_eq!(counted, sought);
        assert_eq!(
            [sought.from.get(), sought.to.get(), sought.skipped, sought.repeated, sought.leases],
            [1, 2, 1, 1, 2]
        );
        let again = narad.take("t", group).await;
        assert_eq!(Vec::from_iter(again.iter().map(text)), ["2", "3", "4"]);
        assert!(again.iter().all(|delivery| delivery.deliveries == 1));
        let late = narad.consumer("t", group).settle(leased[2].receipt, Settle::Ack).await;
        assert!(matches!(late, Err(BrokerError::LeaseGone)));
        assert_eq!(narad.drain("t", "other").await, ALL);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sk_02_a_seek_back_survives_a_power_loss_whatever_the_files_said_before() {
    for (group, offset) in [("", 0), ("", 1), ("", 2), ("g", 0), ("g", 2)] {
        let narad = start(json!({})).await;
        fill(&narad).await;
        // A redelivery makes the default group store details, and the stop makes each file say that all is acked.
        let leased = narad.take("t", group).await;
        for delivery in &leased {
            narad.settle("t", group, delivery, Settle::Release { after: Duration::ZERO }).await;
        }
        assert_eq!(narad.drain("t", group).await, ALL);
        let narad = narad.restart().await;

        seek(&narad, group, at(offset)).await;

        let narad = narad.lose_power().await;
        assert_eq!(narad.drain("t", group).await, ALL[offset as usize..], "{group:?} at {offset}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sk_02_a_seek_to_the_end_skips_what_only_the_journal_has_also_after_a_power_loss() {
    for group in GROUPS {
        let narad = start(json!({})).await;
        fill(&narad).await;

        assert_eq!(seek(&narad, group, SeekTo::Latest).await.skipped, 5);

        let narad = narad.lose_power().await;
        narad.put("t", message("new")).await;
        assert_eq!(narad.drain("t", group).await, ["new"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sk_02_a_seek_that_cannot_be_synced_fails_and_can_be_repeated() {
    let narad = start(json!({})).await;
    fill(&narad).await;
    let full =
        narad.disk.inject(Fault::fail(CallKind::Write, Failure::NoSpace).named("consumer.*").onwards());

    assert!(try_seek(&narad, "g", at(4), false).await.is_err());
    narad.disk.remove_fault(full);
    seek(&narad, "g", at(4)).await;

    assert_eq!(narad.lose_power().await.drain("t", "g").await, ["4"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn sk_01_a_seek_to_a_time_wakes_a_waiting_consumer() {
    let narad = start(json!({})).await;
    narad.put("t", message("old")).await;
    narad.clock.advance(HOUR);
    let between = narad.clock.unix_ms();
    narad.put("t", message("new")).await;
    assert_eq!(narad.drain("t", "g").await, ["old", "new"]);

    let (got, _) =
        tokio::join!(narad.take_within("t", "g", PATIENCE), seek(&narad, "g", SeekTo::Time(between)));

    assert_eq!(Vec::from_iter(got.iter().map(text)), ["new"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn sk_01_delays_and_the_order_of_keys_hold_after_a_seek() {
    let narad = start(json!({"ordered": true})).await;
    for one in [after(HOUR, "delayed"), message("behind")] {
        narad.put("t", Message { key: "k".into(), ..one }).await;
    }
    assert_eq!(narad.drain("t", "").await, NOTHING);

    assert_eq!(seek(&narad, "", at(1)).await.skipped, 1);
    assert_eq!(narad.drain("t", "").await, ["behind"]);
    seek(&narad, "", SeekTo::Earliest).await;

    assert_eq!(narad.drain("t", "").await, NOTHING);
    narad.clock.advance(2 * HOUR);
    assert_eq!(narad.drain("t", "").await, ["delayed"]);
    assert_eq!(narad.drain("t", "").await, ["behind"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn sk_01_a_dead_letter_comes_again_and_can_die_again() {
    let narad = start(json!({"dead_letter": "dead", "max_deliveries": 1})).await;
    narad.put("t", message("bad")).await;

    for copies in 1..=2 {
        let leased = narad.take("t", "g").await;
        narad.settle("t", "g", &leased[0], Settle::Release { after: SECOND }).await;
        until(async || try_seek(&narad, "g", SeekTo::Earliest, true).await.unwrap().repeated == 1).await;
        until(async || narad.end("dead").await == copies).await;
        seek(&narad, "g", SeekTo::Earliest).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sk_01_a_seek_passes_what_compaction_has_removed() {
    let narad = start(json!({})).await;
    let mut policy = narad_server::broker::TableChange::default();
    policy.set_compaction(Some(&json!("latest")));
    let topic = narad.session.topic("t").await.unwrap();
    let topic = narad.session.update_table(&topic, policy, Default::default()).await.unwrap();
    for value in ["old", "new"] {
        narad.put("t", Message { key: "k".into(), ..message(value) }).await;
    }
    assert_eq!(narad.drain("t", "g").await, ["old", "new"]);
    narad.session.compact(&topic).await.unwrap();

    seek(&narad, "g", SeekTo::Earliest).await;

    assert_eq!(narad.drain("t", "g").await, ["new"]);
    purge(&narad, false).await;
    assert_eq!(narad.drain("t", "late").await, NOTHING);
}

#[tokio::test(flavor = "multi_thread")]
async fn sk_03_neither_a_seek_nor_a_purge_makes_retention_wait_for_an_unused_default_group() {
    let narad = start(json!({"retention": {"name": "consumed", "keep": "0s"}})).await;
    narad.put("t", message("purged")).await;
    for is_dry_run in [true, false] {
        let refused = try_seek(&narad, "", SeekTo::Latest, is_dry_run).await.unwrap_err().to_string();
        assert!(refused.contains("default group was never used"), "{refused}");
    }
    purge(&narad, false).await;
    narad.put("t", message("skipped")).await;

    seek(&narad, "g", SeekTo::Latest).await;

    until(async || {
        narad.clock.advance(SECOND);
        narad.partitions("t").await[0].oldest().get() == 2
    })
    .await;
    let refused = try_seek(&narad, "g", at(1), false).await.unwrap_err().to_string();
    assert_eq!(refused, "offset: partition 0 begins at offset 2 and ends at 2, so it has no offset 1");
    narad.put("t", message("read")).await;
    assert_eq!(narad.take("t", "").await.len(), 1);
    assert_eq!(seek(&narad, "", SeekTo::Latest).await.skipped, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn sk_04_a_purge_that_fails_in_the_metadata_says_that_the_messages_are_deleted() {
    let narad = start(json!({})).await;
    fill(&narad).await;
    let topic = narad.session.topic("t").await.unwrap();
    narad.disk.inject(Fault::fail(CallKind::Write, Failure::NoSpace).named("meta.redb").onwards());

    let error = narad.session.purge_topic(&topic, false).await.unwrap_err();

    assert!(matches!(&error, BrokerError::InDoubt(why) if why.contains("has deleted 5 messages")), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn sk_04_a_purge_deletes_for_all_readers_counts_no_loss_and_survives_a_power_loss() {
    let narad = start(json!({})).await;
    let child = narad.create("child", json!({})).await;
    narad
        .session
        .attach(&narad.session.topic("t").await.unwrap(), &child, HOUR.as_millis() as u64)
        .await
        .unwrap();
    narad.put("t", message("leased")).await;
    narad.put("t", after(HOUR, "delayed")).await;
    let leased = narad.take("t", "").await;
    fill(&narad).await;

    assert_eq!(purge(&narad, true).await, 7);
    assert_eq!(purge(&narad, false).await, 7);

    let late = narad.consumer("t", "").settle(leased[0].receipt, Settle::Ack).await;
    assert!(matches!(late, Err(BrokerError::LeaseGone)));
    let narad = narad.lose_power().await;
    narad.put("t", message("new")).await;
    narad.clock.advance(2 * HOUR);
    for group in ["", "g", "late"] {
        assert_eq!(narad.drain("t", group).await, ["new"], "{group:?}");
    }
    assert_eq!(narad.broker.gauges().await.store.lost_to_retention, 0);
    assert_eq!(Vec::from_iter(narad.take_within("child", "", PATIENCE).await.iter().map(text)), ["new"]);
}
