//! What retention must keep, and what follows when it deletes.

use std::time::Duration;

use narad_server::broker::Settle;
use serde_json::json;

use super::setup::{FIRST, HOUR, ON_A_DISK, SECOND};
use crate::histories::{
    model::{AUDIT, DEFAULT, HOUR_MS, ORDERS},
    retention::Retention,
    run,
};

#[test]
fn a_message_outlasts_its_retention_while_it_waits_for_a_retry() {
    run(ON_A_DISK, async |history| {
        history.make_orders_plain().await;
        history.set_retention(ORDERS, Retention::Age(HOUR_MS)).await;
        history.produce_of("a").await;
        history.consume(ORDERS, DEFAULT, 1).await;
        history.settle(ORDERS, DEFAULT, FIRST, Some(Settle::Release { after: 12 * HOUR })).await;

        history.pass(3 * HOUR).await;

        // The copy in the child shows that retention has run.
        history.set_retention(AUDIT, Retention::Age(HOUR_MS)).await;
        history.wait_for_a_deletion(AUDIT).await;
    });
}

#[test]
fn a_size_below_the_quota_keeps_the_newest_messages() {
    run(ON_A_DISK, async |history| {
        history.make_orders_plain().await;
        history.set_retention(ORDERS, Retention::Size(800_000)).await;
        history.edit(ORDERS, json!({"max_bytes": 1_200_000})).await.unwrap();
        history.model.topic(ORDERS).has_quota = true;

        for _ in 0..15 {
            let id = history.compose(Duration::ZERO, false);
            history.sent[id as usize].message.payload = format!("{}{id}", "text-".repeat(20_000)).into();
            history.send(&[id]).await;
            history.catch_up().await;
            history.pass(2 * SECOND).await;
        }

        history.wait_for_a_deletion(ORDERS).await;
    });
}

#[test]
fn retention_wakes_the_consumer_that_waits_behind_a_deleted_message() {
    run(ON_A_DISK, async |history| {
        history.make_orders_ordered().await;
        history.fill_two_segments().await;
        history.pass(Duration::from_secs(3595)).await;
        while history.consume(ORDERS, DEFAULT, 10).await {}
        let waiting = history.begin_to_wait(ORDERS, DEFAULT, 1).await;

        // The lease of the first message goes on.
        history.pass(10 * SECOND).await;
        history.wait_for_a_deletion(ORDERS).await;

        history.end_wait(ORDERS, DEFAULT, waiting).await;
    });
}
