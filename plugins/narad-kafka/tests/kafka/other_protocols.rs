//! What a Kafka client gets of the delays, redrives and headers of other protocols.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::FetchRequest;
use narad_broker::{Action, Consume, DeliverTime, Delivery, Message, PartitionId, Redrive, Settle};
use serde_json::json;

use crate::{
    damage::degraded,
    groups::requests::commit,
    rig::{Batch, Bed, PATIENCE, Rec, fetch_request, fetched, until},
};

const A_MOMENT: Duration = Duration::from_millis(20);
const MINUTE: Duration = Duration::from_secs(60);

async fn send(bed: &Bed, payload: &'static str, deliver: Option<DeliverTime>) {
    let message = Message { payload: payload.into(), deliver, ..Message::default() };
    bed.session.producer("t").unwrap().append(PartitionId(0), vec![message]).await.unwrap();
}

async fn lease(bed: &Bed, topic: &str) -> Delivery {
    let consume = Consume { wait: PATIENCE, ..Consume::default() };
    bed.session.consumer(topic).unwrap().consume(consume).await.unwrap().remove(0)
}

async fn reject_one(bed: &Bed) {
    let receipt = lease(bed, "t").await.receipt;
    bed.session.consumer("t").unwrap().reject(receipt, None).await.unwrap();
}

#[tokio::test]
async fn a_fetch_ends_before_a_message_that_is_not_due_also_after_a_restart() {
    let bed = start_with_a_delayed_message().await;

    let before = bed.client().await.get("t", 0).await;
    let bed = bed.restart().await;
    let mut client = bed.client().await;
    let at_it = client.get("t", 1).await;
    bed.clock.advance(60 * MINUTE);

    assert_eq!((before.values(), before.next_offset), (vec!["now"], Some(1)));
    assert_eq!(at_it.next_offset, None);
    assert_eq!(client.get("t", 1).await.values(), ["later", "behind"]);
}

#[tokio::test]
async fn a_waiting_fetch_wakes_when_its_message_is_due() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    send(&bed, "now", None).await;
    send(&bed, "later", Some(DeliverTime::At(bed.broker.unix_ms() + A_MOMENT.as_millis() as i64))).await;
    let mut waiting = bed.client().await;
    waiting.send(12, fetch_request(&[("t", 0, 1)]).with_max_wait_ms(i32::MAX)).await;
    assert_eq!(bed.client().await.get("t", 0).await.values(), ["now"]);

    bed.clock.advance(A_MOMENT);

    let answer = waiting.receive::<FetchRequest>().await.unwrap();
    assert_eq!(fetched(&answer.responses[0].partitions[0].records).values(), ["later"]);
}

#[tokio::test]
async fn ka_11_a_consumer_group_makes_no_delayed_send_fail() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    let mut client = bed.client().await;
    let producer = bed.session.producer("t").unwrap();
    let deliver = Some(DeliverTime::After(MINUTE));
    let delayed = Message { payload: "later".into(), deliver, ..Message::default() };
    assert_eq!(client.commit(commit("g", &[("t", 0, 0)])).await, [None]);

    producer.produce(delayed.clone()).await.unwrap();
    producer.publish(vec![delayed.into()]).await.unwrap();

    assert_eq!(client.get("t", 0).await.next_offset, None);
    assert_eq!(degraded(&bed.broker).await, [""; 0], "no message that is due waits");
    bed.clock.advance(MINUTE);
    assert_eq!(client.get("t", 0).await.values(), ["later", "later"]);
}

/// Starts a broker whose topic has "now", then "later" with a delay of an hour, then "behind".
async fn start_with_a_delayed_message() -> Bed {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    send(&bed, "now", None).await;
    send(&bed, "later", Some(DeliverTime::After(60 * MINUTE))).await;
    send(&bed, "behind", None).await;
    bed
}

const HELD_UP: &str = "t/0: message 1 is delayed until 2026-01-01T01:00:00Z, and holds up the readers by offset, such \
                       as Kafka's consumers: let them wait, or read with a share group";

#[tokio::test]
async fn ka_11_readiness_names_the_message_that_holds_a_reader_up_until_it_is_due() {
    let bed = start_with_a_delayed_message().await;
    bed.client().await.get("t", 0).await;
    assert_eq!(degraded(&bed.broker).await, [""; 0]);

    bed.client().await.get("t", 1).await;
    assert_eq!(degraded(&bed.broker).await, [HELD_UP]);
    let bed = bed.restart().await;
    bed.clock.advance(Duration::from_secs(3598));
    bed.client().await.get("t", 1).await;
    assert_eq!(degraded(&bed.broker).await, [HELD_UP]);

    bed.clock.advance(Duration::from_secs(2));
    assert_eq!(degraded(&bed.broker).await, [""; 0]);
}

#[tokio::test]
async fn ka_11_readiness_names_the_message_also_to_a_reader_that_has_room_for_nothing_behind_it() {
    let bed = start_with_a_delayed_message().await;

    bed.client().await.fetch_all(fetch_request(&[("t", 0, 1)]).with_max_bytes(1)).await;

    assert_eq!(degraded(&bed.broker).await, [HELD_UP]);
}

#[tokio::test]
async fn ka_11_readiness_forgets_a_reader_that_has_left() {
    let bed = start_with_a_delayed_message().await;
    bed.client().await.get("t", 1).await;

    bed.clock.advance(MINUTE);

    assert_eq!(degraded(&bed.broker).await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn ka_11_retention_keeps_what_has_waited_behind_a_delayed_message_for_an_hour() {
    let bed = Bed::start().await.restart_sweeping().await;
    bed.create_topic_with("t", json!({"partitions": 1, "retention_ms": 3_600_000})).await;
    send(&bed, "later", Some(DeliverTime::After(50 * MINUTE))).await;
    send(&bed, "behind", None).await;
    let begun_ms = bed.broker.unix_ms();
    bed.clock.advance(50 * MINUTE);
    for _ in 0..2 {
        let receipt = lease(&bed, "t").await.receipt;
        bed.session.consumer("t").unwrap().settle(receipt, Settle::Ack).await.unwrap();
    }
    let mut client = bed.user("ann", &[(Action::Consume, "*")]).await;
    assert_eq!(client.commit(commit("g", &[("t", 0, 1)])).await, [None]);

    until(async || {
        bed.clock.advance(MINUTE);
        bed.session.bounds_here("t", PartitionId(0)).await.unwrap().start.get() == 2
    })
    .await;

    assert!(bed.broker.unix_ms() - begun_ms >= 110 * 60_000, "an hour after it is due");
}

#[tokio::test]
async fn a_fetch_passes_the_redrives_of_other_groups() {
    let bed = Bed::start().await;
    bed.create_topic("dead", 1).await;
    bed.create_topic_with("t", json!({"partitions": 1, "dead_letter": "dead"})).await;
    send(&bed, "failed", None).await;
    reject_one(&bed).await;
    assert_eq!(bed.session.consumer("dead").unwrap().redrive(Redrive::up_to(1)).await.unwrap(), 1);
    assert_eq!(lease(&bed, "t").await.record.offset.get(), 1);
    let mut client = bed.client().await;

    let only_the_redrive = client.get("t", 1).await;
    send(&bed, "next", None).await;

    assert_eq!((only_the_redrive.records.len(), only_the_redrive.next_offset), (0, Some(2)));
    assert_eq!(client.get("t", 0).await.values(), ["failed", "next"]);
}

#[tokio::test]
async fn a_fetched_dead_letter_can_be_sent_on_and_is_none_then() {
    let bed = Bed::start().await;
    bed.create_topic("dead", 1).await;
    bed.create_topic("copies", 1).await;
    bed.create_topic_with("t", json!({"partitions": 1, "dead_letter": "dead"})).await;
    send(&bed, "failed", None).await;
    reject_one(&bed).await;
    lease(&bed, "dead").await;
    let mut client = bed.client().await;
    let letters = client.get("dead", 0).await.records;
    assert!(letters[0].headers.iter().any(|(name, _)| name == "narad-dead-topic"));

    client.put("copies", Batch::of(&letters)).await.unwrap();

    assert_eq!(client.get("copies", 0).await.records, letters);
    assert_eq!(bed.session.consumer("copies").unwrap().redrive(Redrive::up_to(1)).await.unwrap(), 0);
}

#[tokio::test]
async fn the_brokers_headers_have_no_power_when_a_producer_sends_them() {
    let bed = Bed::start().await;
    bed.create_topic("t", 1).await;
    let headers = [
        ("narad-deliver-at", "9000000000000"),
        ("narad-group", "another"),
        ("narad-producer", "7 0 0 1"),
        ("Narad-X-Kafka-narad-due", "1"),
        ("narad-x-kafka-narad-due", "1"),
    ];
    let sent = [Rec {
        headers: headers.map(|(name, value)| (name.into(), Some(Bytes::from(value)))).into(),
        ..Rec::of("x")
    }];
    bed.client().await.put("t", Batch::of(&sent)).await.unwrap();

    let bed = bed.crash().await;

    let mut client = bed.client().await;
    assert_eq!(client.get("t", 0).await.records, sent);
    assert_eq!(lease(&bed, "t").await.record.offset.get(), 0);
    assert_eq!(client.put("t", Batch::of_values(&["no repeat"]).by(7, 0, 0)).await, Ok(1));
}
