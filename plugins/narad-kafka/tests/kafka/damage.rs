//! What readers get at damaged records, and what the operator learns of it.

use std::time::Duration;

use kafka_protocol::ResponseError::CorruptMessage;
use narad_broker::{Broker, Consume, Offset, PartitionId, Readiness};
use serde_json::json;

use crate::{
    rig::{Batch, Bed, Client, PATIENCE, fetch_request, fetched, until},
    sequences::large,
};

const SEGMENT: &str = "/data/topics/t/p00000/00000000000000000000.log";
pub(crate) const NAMED: &str =
    "t/0: damage has made offsets 1 to 1 unreadable: restore the files, or run `narad topic accept-loss t`";

pub(crate) async fn degraded(broker: &Broker) -> Vec<String> {
    match broker.readiness().await {
        Readiness::Ready { degraded } => degraded,
        Readiness::Starting { reason } => vec![reason],
    }
}

/// Flips a bit of the record "-roken", or flips it back.
pub(crate) fn flip(bytes: &mut [u8]) {
    let at = bytes.windows(5).position(|part| part == b"roken").unwrap();
    bytes[at - 1] ^= 1;
}

/// Returns a broker with the empty topic `t`, whose segments are small.
async fn with_topic() -> Bed {
    let bed = Bed::start().await;
    let retention = json!({"name": "size", "max": "1GiB"});
    bed.create_topic_with(
        "t",
        json!({"partitions": 1, "codec": "none", "retention": retention, "max_bytes": 2 << 20}),
    )
    .await;
    bed
}

/// Fills `t`, and damages the record at offset 1 in a segment that no start reads. The broker is stopped for `pause`.
async fn damaged(mut bed: Bed, pause: Duration) -> Bed {
    for value in ["first", "broken", "third"] {
        bed.client().await.put("t", Batch::of_values(&[value])).await.unwrap();
        // A stop flushes, so each record gets a frame of its own.
        bed = bed.restart().await;
    }
    for _ in 0..5 {
        bed.client().await.put("t", large()).await.unwrap();
    }
    let disk = bed.disk.clone();
    let clock = bed.clock.clone();
    let meanwhile = || {
        disk.alter(SEGMENT, |bytes| flip(bytes));
        clock.advance(pause);
    };
    bed.restart_after(meanwhile).await
}

/// Returns a broker with damage that nothing has met yet.
async fn with_damage() -> Bed {
    let bed = damaged(with_topic().await, Duration::ZERO).await;
    assert_eq!(degraded(&bed.broker).await, [""; 0]);
    bed
}

pub(crate) async fn code_at(client: &mut Client, offset: i64) -> i16 {
    client.fetch_all(fetch_request(&[("t", 0, offset)])).await[0].error_code
}

#[tokio::test]
async fn ka_30_a_repeated_fetch_never_passes_damage_and_a_seek_does() {
    let bed = with_damage().await;
    let mut client = bed.client().await;

    let before = client.get("t", 0).await;
    for _ in 0..3 {
        assert_eq!(code_at(&mut client, 1).await, CorruptMessage.code());
    }
    let behind = client.get("t", 2).await;

    assert_eq!(before.next_offset, Some(1));
    assert_eq!(behind.offsets[0], 2);
    assert_eq!(degraded(&bed.broker).await, [NAMED]);
    assert!(bed.metrics().await.contains("narad_errors_total{component=\"reader\",kind=\"damage\"} 1\n"));
}

#[tokio::test]
async fn ka_30_a_fetch_passes_damage_whose_loss_is_accepted_also_after_a_crash() {
    let bed = with_damage().await;
    assert_eq!(code_at(&mut bed.client().await, 1).await, CorruptMessage.code());

    bed.session.accept_loss(&bed.session.topic("t").await.unwrap()).await.unwrap();
    let at_once = bed.client().await.get("t", 1).await;
    let bed = bed.crash().await;

    assert_eq!(at_once.offsets[0], 2);
    let one = bed.client().await.fetch_all(fetch_request(&[("t", 0, 1)]).with_max_bytes(1)).await;
    assert_eq!(fetched(&one[0].records).values(), ["third"]);
    assert_eq!(degraded(&bed.broker).await, [""; 0]);
}

#[tokio::test]
async fn rc_10_damage_that_a_consumer_has_skipped_is_named_after_a_crash_until_it_is_deleted() {
    let bed = with_damage().await;
    let consumer = bed.session.consumer("t").unwrap();
    for expected in [0, 2] {
        let leased = consumer.consume(Consume { wait: PATIENCE, ..Consume::default() }).await.unwrap();
        assert_eq!(leased[0].record.offset, Offset::from(expected));
    }
    drop(consumer);

    let bed = bed.crash().await;
    let after_the_crash = degraded(&bed.broker).await;
    bed.session.trim(&bed.session.topic("t").await.unwrap(), PartitionId(0), Offset::from(2)).await.unwrap();

    assert_eq!(after_the_crash, [NAMED]);
    assert_eq!(degraded(&bed.broker).await, [""; 0]);
}

#[tokio::test]
async fn rc_10_damage_that_a_replay_has_met_is_named_until_it_is_repaired() {
    let bed = with_damage().await;
    bed.session.consumer("t").unwrap().replay(PartitionId(0), Offset::from(1)).await.unwrap_err();
    let before = degraded(&bed.broker).await;
    let disk = bed.disk.clone();

    let bed = bed.restart_after(|| disk.alter(SEGMENT, |bytes| flip(bytes))).await;

    assert_eq!(before, [NAMED]);
    assert_eq!(degraded(&bed.broker).await, [""; 0]);
    assert_eq!(bed.client().await.get("t", 1).await.offsets[0], 1);
}

#[tokio::test]
async fn rc_10_damage_that_the_copy_to_a_child_has_met_is_named() {
    let bed = with_topic().await;
    bed.create_topic("child", 1).await;
    let parent = bed.session.topic("t").await.unwrap();
    bed.session.attach(&parent, &bed.session.topic("child").await.unwrap(), 60_000).await.unwrap();

    let bed = damaged(bed, Duration::from_secs(61)).await;

    until(async || degraded(&bed.broker).await == [NAMED]).await;
}
