//! What acknowledgements do.

use std::time::Duration;

use kafka_protocol::{
    ResponseError,
    messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic},
};
use serde_json::json;

use super::reader::{ACCEPT, GAP, REJECT, RELEASE, RENEW, Reader, append, code_of, consume_in_v1, records};
use crate::rig::Bed;

/// Returns a reader that holds `values`, which are all that the topic `t` has.
async fn holding(bed: &Bed, mut settings: serde_json::Value, values: &[&str]) -> Reader {
    settings["partitions"] = 1.into();
    settings["visibility_timeout_ms"] = 60_000.into();
    bed.create_topic_with("t", settings).await;
    let mut reader = Reader::join(bed, "g", &["t"]).await;
    append(bed, "t", 0, values).await;
    assert_eq!(reader.wait().await.len(), values.len());
    reader
}

#[tokio::test]
async fn ka_62_only_a_released_record_comes_again_and_a_rejected_one_is_a_dead_letter() {
    let bed = Bed::start().await;
    bed.create_topic("dead", 1).await;
    let mut reader =
        holding(&bed, json!({ "dead_letter": "dead" }), &["accept", "gap", "release", "reject"]).await;

    assert_eq!(reader.ack(&[(0, 3, &[ACCEPT, GAP, RELEASE, REJECT])]).await, 0);

    assert_eq!(reader.poll().await, ["release#2"]);
    bed.clock.advance(Duration::from_secs(61));
    assert_eq!(reader.poll().await, ["release#3"]);
    let dead =
        bed.session.consumer("dead").unwrap().receive(Default::default(), Default::default()).await.unwrap();
    assert_eq!(dead.deliveries[0].record.payload, "reject");
}

#[tokio::test]
async fn ka_62_without_a_dead_letter_topic_a_reject_is_an_ack_and_deliveries_have_no_limit() {
    let bed = Bed::start().await;
    let mut reader = holding(&bed, json!({}), &["v"]).await;

    for count in 2..=7 {
        assert_eq!(reader.ack(&[(0, 0, &[RELEASE])]).await, 0);
        assert_eq!(reader.poll().await, [format!("v#{count}")]);
    }
    assert_eq!(reader.ack(&[(0, 0, &[REJECT])]).await, 0);

    assert_eq!(bed.session.consumer("t").unwrap().groups().await.unwrap()[0].lag, Some(0));
}

#[tokio::test]
async fn ka_62_a_record_that_is_always_released_holds_up_no_other_and_stays() {
    let bed = Bed::start().await;
    let mut reader = holding(&bed, json!({ "max_acked_ahead_per_partition": 3 }), &["bad"]).await;

    for round in 1..=10 {
        assert_eq!(reader.ack(&[(0, 0, &[RELEASE])]).await, 0);
        append(&bed, "t", 0, &["good"]).await;

        assert_eq!(reader.poll().await, [format!("bad#{}", round + 1), "good#1".to_owned()]);
        assert_eq!(reader.ack(&[(round, round, &[ACCEPT])]).await, 0);
    }
}

#[tokio::test]
async fn ka_62_a_reject_keeps_the_record_if_the_dead_letter_topic_was_deleted() {
    let bed = Bed::start().await;
    bed.create_topic("dead", 1).await;
    let mut reader = holding(&bed, json!({ "dead_letter": "dead" }), &["v"]).await;
    bed.session.delete_topic(&bed.session.topic("dead").await.unwrap()).await.unwrap();

    assert_eq!(reader.ack(&[(0, 0, &[REJECT])]).await, ResponseError::PolicyViolation.code());

    assert_eq!(reader.ack(&[(0, 0, &[RELEASE])]).await, 0);
    assert_eq!(reader.poll().await, ["v#2"]);
}

#[tokio::test]
async fn ka_62_max_deliveries_moves_a_released_record_to_the_dead_letters() {
    let bed = Bed::start().await;
    bed.create_topic("dead", 1).await;
    let mut dead = Reader::join(&bed, "g", &["dead"]).await;
    let mut reader = holding(&bed, json!({ "dead_letter": "dead", "max_deliveries": 1 }), &["v"]).await;

    assert_eq!(reader.ack(&[(0, 0, &[RELEASE])]).await, 0);

    assert_eq!(dead.wait().await, ["v#1"]);
    assert!(reader.poll().await.is_empty());
}

#[tokio::test]
async fn ka_62_a_renewal_starts_the_lock_again() {
    let bed = Bed::start().await;
    let mut reader = holding(&bed, json!({}), &["renewed", "not"]).await;
    bed.clock.advance(Duration::from_secs(40));

    let renewal = reader.next_ack(&[(0, 0, &[RENEW])]);
    let renewed = reader.client.call(2, renewal).await;

    assert_eq!((code_of(&renewed), renewed.acquisition_lock_timeout_ms), (0, 60_000));
    bed.clock.advance(Duration::from_secs(40));
    assert_eq!(reader.poll().await, ["not#2"]);
    assert_eq!(reader.ack(&[(0, 1, &[ACCEPT])]).await, 0);
}

#[tokio::test]
async fn ka_62_a_fetch_acknowledges_before_it_leases() {
    let bed = Bed::start().await;
    let mut reader = holding(&bed, json!({}), &["a", "b"]).await;
    let batch =
        AcknowledgementBatch::default().with_last_offset(1).with_acknowledge_types(vec![ACCEPT, RELEASE]);
    let partition = FetchPartition::default().with_acknowledgement_batches(vec![batch]);
    let topic = FetchTopic::default().with_topic_id(reader.assigned[0].0).with_partitions(vec![partition]);

    let request = reader.next_fetch().with_topics(vec![topic.clone()]);
    let first = reader.client.call(1, request).await;
    let repeated = reader.fetch_with(|request| request.with_topics(vec![topic]).with_max_records(0)).await;

    assert_eq!(records(&first), ["b#2"]);
    assert_eq!(first.responses[0].partitions[0].acknowledge_error_code, 0);
    assert!(records(&repeated).is_empty());
    assert_eq!(
        repeated.responses[0].partitions[0].acknowledge_error_code,
        ResponseError::InvalidRecordState.code()
    );
}

#[tokio::test]
async fn ka_63_a_lease_that_has_ended_or_is_anothers_cannot_be_acknowledged() {
    let bed = Bed::start().await;
    let mut reader = holding(&bed, json!({}), &["v"]).await;
    let mut stranger = Reader::join(&bed, "g", &["t"]).await;
    assert!(stranger.poll().await.is_empty());
    let refused = ResponseError::InvalidRecordState.code();

    assert_eq!(stranger.ack(&[(0, i64::MAX, &[ACCEPT])]).await, refused);
    bed.clock.advance(Duration::from_secs(61));
    assert_eq!(reader.ack(&[(0, 0, &[ACCEPT])]).await, refused);

    assert_eq!(consume_in_v1(&bed, "t", "g").await[0].deliveries, 2);
}

#[tokio::test]
async fn ka_63_malformed_acknowledgements_settle_nothing() {
    let bed = Bed::start().await;
    let mut reader = holding(&bed, json!({}), &["a", "b", "c"]).await;
    let invalid = ResponseError::InvalidRequest.code();

    for second in [
        (2, 1, &[ACCEPT][..]),
        (0, 1, &[ACCEPT]),
        (-1, 1, &[ACCEPT]),
        (1, 2, &[]),
        (1, 1, &[ACCEPT; 2]),
        (1, 1, &[5]),
    ] {
        assert_eq!(reader.ack(&[(0, 0, &[ACCEPT]), second]).await, invalid, "{second:?}");
    }
    let unannounced = reader.next_ack(&[(0, 0, &[RENEW])]).with_is_renew_ack(false);
    assert_eq!(code_of(&reader.client.call(1, unannounced).await), invalid);

    assert_eq!(reader.ack(&[(0, 2, &[ACCEPT])]).await, 0);
}
