//! Messages whose last lease has ended.

use serde_json::{Value, json};

use crate::support::{Bed, bodies, redrive};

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
