//! A large body is read off the threads of the connections.

use std::{pin::pin, time::Duration};

use serde_json::json;

use crate::{busy::occupy_threads, sqs::support::Bed};

#[tokio::test]
async fn a_large_body_waits_for_a_thread_of_its_caller_and_a_small_one_needs_none() {
    let bed = Bed::start().await;
    bed.create("q", json!({})).await;
    let busy = occupy_threads(&bed.broker, &bed.session.clone().at(bed.addr.ip()), 4).await;
    let text = "x".repeat(1 << 20);

    let mut large = pin!(bed.send("q", &text));
    assert!(tokio::time::timeout(Duration::from_millis(500), &mut large).await.is_err());
    bed.send("q", "small").await;

    drop(busy);
    assert!(large.await["MessageId"].is_string());
}
