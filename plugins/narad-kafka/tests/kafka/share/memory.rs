//! Members, sessions and answers of share groups keep to their budgets.

use std::time::Duration;

use kafka_protocol::{ResponseError, messages::ShareFetchRequest};
use uuid::Uuid;

use super::reader::{Reader, append, heartbeat, join, millis, records};
use crate::{
    batches::COMPRESSIONS,
    memory::{as_client, with_small_budgets},
    rig::{Batch, PATIENCE, skip},
};

#[tokio::test]
async fn ka_61_a_subscription_counts_until_its_member_goes() {
    let bed = with_small_budgets().await;
    let mut client = bed.client().await;
    let names = Vec::from_iter((0..1000).map(|number| format!("{number:0200}")));
    let names = Vec::from_iter(names.iter().map(String::as_str));
    let epoch = client.call(1, join("g", "a", &names)).await.member_epoch;

    let refused = client.call(1, join("h", "b", &names)).await;

    assert_eq!(refused.error_code, ResponseError::CoordinatorNotAvailable.code());
    assert_eq!(client.call(1, heartbeat("g", "a", epoch)).await.error_code, 0);
    client.call(1, heartbeat("g", "a", -1)).await;
    assert_eq!(client.call(1, join("h", "b", &names)).await.error_code, 0);
}

#[tokio::test]
async fn ka_63_the_partitions_of_a_session_count() {
    let bed = with_small_budgets().await;
    let mut reader = Reader::new(bed.client().await, "g", Vec::new());
    reader.assigned = vec![(Uuid::nil(), (0..30_000).collect())];

    let refused = reader.fetch_with(|request| request).await;

    assert_eq!(refused.error_code, ResponseError::ShareSessionLimitReached.code());
}

#[tokio::test]
async fn ka_05_the_small_records_of_a_share_fetch_count_with_their_memory() {
    let bed = with_small_budgets().await;
    bed.create_topic("t", 1).await;
    let mut reader = Reader::join(&bed, "g", &["t"]).await;
    reader.poll().await;
    append(&bed, "t", 0, &vec!["x"; 1000]).await;
    let _unsent = as_client(&bed).count_response(vec![0; 2 << 20]);

    let answer =
        reader.fetch_with(|request| request.with_max_records(1000).with_max_wait_ms(millis(PATIENCE))).await;

    assert!((1..=256).contains(&records(&answer).len()), "{} records", records(&answer).len());
}

#[tokio::test]
async fn ka_05_a_share_fetch_gets_a_large_record_once_it_has_room() {
    let bed = with_small_budgets().await;
    bed.create_topic("t", 1).await;
    let mut reader = Reader::join(&bed, "g", &["t"]).await;
    reader.poll().await;
    let value = "x".repeat(5 << 20);
    let plain = Batch::of_values(&[&value]);
    let (_, attributes, zstd) = COMPRESSIONS[4];
    bed.client().await.put("t", Batch { attributes, body: zstd(&plain.body), ..plain }).await.unwrap();
    let unsent = as_client(&bed).count_response(vec![0; 2 << 20]);

    let refused = reader.fetch_with(|request| request.with_max_wait_ms(millis(PATIENCE))).await;

    assert_eq!(refused.responses[0].partitions[0].error_code, ResponseError::KafkaStorageError.code());
    drop(unsent);
    assert!(reader.wait().await == [value + "#1"]);
}

#[tokio::test]
async fn ka_05_a_share_fetch_gives_back_what_finds_no_room_after_its_wait() {
    let bed = with_small_budgets().await;
    bed.create_topic("t", 1).await;
    let mut reader = Reader::join(&bed, "g", &["t"]).await;
    reader.poll().await;
    let waiting = reader.next_fetch().with_max_wait_ms(millis(PATIENCE));
    reader.client.send(2, waiting).await;
    skip(Duration::ZERO).await;
    let value = "x".repeat(30_000);

    let unsent = as_client(&bed).count_response(vec![0; 2 << 20]);
    append(&bed, "t", 0, &[&*value; 4]).await;
    let mut all = records(&reader.client.receive::<ShareFetchRequest>().await.unwrap());
    drop(unsent);

    assert!(all.len() <= 2, "{} records", all.len());
    while all.len() < 4 {
        all.extend(reader.wait().await);
    }
    assert!(
        all.iter().all(|record| record.ends_with("#1")),
        "a record that was given back counts as delivered"
    );
}
