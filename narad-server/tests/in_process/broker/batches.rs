//! Settling and rejecting leases of several partitions at once.

use narad_server::broker::{Message, PartitionId, Receipt, Settle};
use serde_json::json;

use crate::broker::simulated::{self, PATIENCE, Simulated, message, scrape};

/// Returns the leases of six messages of one key, from two partitions in turn. The payloads are their indexes.
async fn leased() -> (Simulated, Vec<Receipt>) {
    let narad = Simulated::start().await;
    narad.create("dead", json!({})).await;
    narad.create("t", json!({"dead_letter": "dead", "partitions": 2})).await;
    let mut receipts = Vec::new();
    for index in 0..6 {
        let partition = Some(PartitionId(index % 2));
        narad.put("t", Message { key: "k".into(), partition, ..message(&index.to_string()) }).await;
        receipts.push(narad.take_within("t", "", PATIENCE).await[0].receipt);
    }
    (narad, receipts)
}

#[tokio::test(flavor = "multi_thread")]
async fn ms_32_rejects_keep_their_order_also_behind_a_handle_without_a_partition() {
    let (narad, receipts) = leased().await;
    let reject = async |receipts: &[Receipt]| {
        let outcomes = narad.consumer("t", "").reject_each(receipts, None).await.unwrap();
        Vec::from_iter(outcomes.iter().map(Result::is_ok))
    };

    assert_eq!(reject(&receipts[1..]).await, [true; 5]);
    assert_eq!(reject(&["9:0:1".parse().unwrap(), receipts[0]]).await, [false, true]);

    let dead = narad.take_within("dead", "", PATIENCE).await;
    assert_eq!(Vec::from_iter(dead.iter().map(simulated::text)), ["1", "2", "3", "4", "5", "0"]);
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_renewed_leases_of_a_batch_are_counted() {
    let (narad, mut receipts) = leased().await;
    receipts[0].nonce ^= 1;

    narad.consumer("t", "").settle_each(&receipts, Settle::Extend).await.unwrap();

    assert!(scrape(&narad.broker).await.contains("narad_ack_extended_total{topic=\"t\"} 5\n"));
    narad.stop().await;
}
