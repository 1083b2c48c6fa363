//! The settings `message.timestamp.*` of a topic.

use kafka_protocol::ResponseError::InvalidTimestamp;

use super::requests::{create, error, new_topic};
use crate::rig::{Batch, Bed, Rec};

fn at(times: &[i64]) -> Batch {
    Batch::of(&Vec::from_iter(times.iter().map(|&timestamp| Rec { timestamp, ..Rec::of("x") })))
}

#[tokio::test]
async fn ka_43_a_timestamp_outside_the_bounds_of_its_topic_refuses_the_batch() {
    let bed = Bed::start().await;
    let mut client = bed.client().await;
    let bounds = [("message.timestamp.before.max.ms", "10"), ("message.timestamp.after.max.ms", "20")];
    create(&mut client, new_topic("usual", 1, &[])).await;
    create(&mut client, new_topic("strict", 1, &bounds)).await;
    let now = bed.broker.unix_ms();

    for (topic, taken, refused, setting) in [
        ("usual", now + 3_600_000, now + 3_600_001, "after.max.ms"),
        ("strict", now + 20, now + 21, "after.max.ms"),
        ("strict", now - 10, now - 11, "before.max.ms"),
    ] {
        client.send_batch(topic, at(&[taken, refused])).await;
        let refusal = client.batch_answer().await;
        let offset = client.put(topic, at(&[taken, -1])).await.unwrap();

        assert_eq!(
            (error(refusal.error_code), refusal.record_errors[0].batch_index),
            (Some(InvalidTimestamp), 1)
        );
        assert!(refusal.error_message.unwrap().contains(setting));
        let records = client.get(topic, offset).await.records;
        assert_eq!(Vec::from_iter(records.iter().map(|record| record.timestamp)), [taken, -1]);
    }
}

#[tokio::test]
async fn ka_43_with_log_append_time_producers_and_consumers_get_the_time_of_the_broker() {
    let bed = Bed::start().await;
    let mut client = bed.client().await;
    create(&mut client, new_topic("t", 1, &[("message.timestamp.type", "LogAppendTime")])).await;
    let first = bed.broker.unix_ms();

    client.send_batch("t", at(&[5, i64::MAX])).await;
    let answer = client.batch_answer().await;
    bed.clock.advance(std::time::Duration::from_millis(7));
    client.put("t", at(&[-1])).await.unwrap();

    assert_eq!((answer.error_code, answer.log_append_time_ms), (0, first));
    let found = client.get("t", 0).await;
    assert!(found.has_append_time);
    assert_eq!(
        Vec::from_iter(found.records.iter().map(|record| record.timestamp)),
        [first, first, first + 7]
    );
}
