//! Messages whose last lease has ended.

use std::time::Duration;

use narad_core::internal::testkit::{CallKind, Fault, Gate};
use serde_json::{Value, json};

use crate::sqs::support::{Bed, bodies, redrive};

/// Creates `q` and `dead` with this suffix, sends `sent`, and receives them for the only time. The leases last 30 s.
async fn last_leases(bed: &Bed, suffix: &str, sent: &[&str]) -> Vec<Value> {
    let (queue, dead) = (format!("q{suffix}"), format!("dead{suffix}"));
    bed.create(&dead, json!({})).await;
    bed.create(&queue, json!({ "RedrivePolicy": redrive(&dead, 1), "MessageRetentionPeriod": "60" })).await;
    for body in sent {
        bed.send(&queue, body).await;
    }
    bed.receive(&queue).await
}

#[tokio::test]
async fn a_message_that_waits_for_a_deleted_dead_letter_queue_counts_as_not_visible() {
    for suffix in ["", ".fifo"] {
        let (bed, queue) = (Bed::start().await, format!("q{suffix}"));
        last_leases(&bed, suffix, &["a"]).await;
        bed.at(&format!("dead{suffix}"), "DeleteQueue", json!({})).await.unwrap();

        bed.pass(31);
        assert_eq!(bed.counts(&queue).await, [0, 1, 0]);
        let bed = bed.restart().await;
        bed.pass(60);
        assert_eq!(bed.counts(&queue).await, [0, 1, 0], "it outlasts the retention period");

        bed.create(&format!("dead{suffix}"), json!({})).await;
        let dead = bed.receive_with(&format!("dead{suffix}"), json!({ "WaitTimeSeconds": 20 })).await;
        assert_eq!(bodies(&dead), ["a"]);
    }
}

#[tokio::test]
async fn sq_14_a_late_delete_takes_its_dead_letter_and_no_other() {
    let bed = Bed::start().await;
    let slow = last_leases(&bed, "", &["a", "b", "c"]).await;
    bed.create("other", json!({ "RedrivePolicy": redrive("dead", 1) })).await;
    bed.send("other", "same offset").await;
    bed.receive("other").await;
    bed.pass(31);
    assert_eq!(bed.counts("dead").await, [4, 0, 0]);

    bed.delete("q", &slow[0]).await.unwrap();
    bed.delete("q", &slow[0]).await.unwrap();
    let bed = bed.restart().await;
    let entries = json!([{ "Id": "c", "ReceiptHandle": slow[2]["ReceiptHandle"] }]);
    bed.at("q", "DeleteMessageBatch", json!({ "Entries": entries })).await.unwrap();

    let dead = bed.receive("dead").await;
    let mut dead = bodies(&dead);
    dead.sort_unstable();
    assert_eq!(dead, ["b", "same offset"]);
}

#[tokio::test]
async fn sq_14_a_late_delete_waits_for_the_dead_letter_that_is_on_its_way() {
    let (bed, gate) = (Bed::start().await, Gate::new());
    let slow = last_leases(&bed, "", &["a"]).await;
    bed.disk.inject(Fault::hold(CallKind::SyncData, &gate).onwards());
    bed.pass(31);
    assert_eq!(bed.counts("q").await, [0, 1, 0]);
    let mut delete = Box::pin(bed.delete("q", &slow[0]));

    let early = tokio::time::timeout(Duration::from_millis(200), &mut delete).await;
    gate.open();

    assert!(early.is_err(), "{early:?}");
    delete.await.unwrap();
    assert_eq!((bed.counts("q").await, bed.counts("dead").await), ([0, 0, 0], [0, 0, 0]));
}

#[tokio::test]
async fn sq_14_a_second_delete_leaves_the_dead_letter_of_an_earlier_queue_with_its_name() {
    let bed = Bed::start().await;
    let earlier = last_leases(&bed, "", &["a"]).await;
    bed.hide("q", &earlier[0], 0).await.unwrap();
    assert_eq!(bed.counts("dead").await, [1, 0, 0]);
    bed.at("q", "DeleteQueue", json!({})).await.unwrap();
    bed.pass(1);
    let later = last_leases(&bed, "", &["b"]).await;

    bed.delete("q", &later[0]).await.unwrap();
    bed.delete("q", &later[0]).await.unwrap();

    assert_eq!(bodies(&bed.receive("dead").await), ["a"]);
}

#[tokio::test]
async fn sq_22_a_late_delete_fails_on_a_fifo_queue_and_leaves_the_dead_letter() {
    let bed = Bed::start().await;
    let slow = last_leases(&bed, ".fifo", &["a"]).await;
    bed.pass(31);
    assert_eq!(bed.counts("dead.fifo").await, [1, 0, 0]);

    let refused = bed.delete("q.fifo", &slow[0]).await.unwrap_err();

    assert_eq!(refused.code, "InvalidParameterValue");
    assert_eq!(bodies(&bed.receive("dead.fifo").await), ["a"]);
}
