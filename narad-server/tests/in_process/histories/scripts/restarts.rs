//! What a stop in order keeps.

use narad_server::broker::{GroupStart, Settle};
use serde_json::json;

use super::setup::{FIRST, ON_A_DISK, SECOND, WITH_A_BUCKET};
use crate::histories::{
    clients::{GROUPS, LONGEST_PAUSE},
    machine::Shape,
    model::{DEAD, DEFAULT, ORDERS},
    run, run_on,
};

#[test]
fn the_last_lease_of_a_message_is_acked_after_a_restart() {
    let machines = [(Shape::Single, WITH_A_BUCKET), (Shape::Shards, ON_A_DISK), (Shape::Nodes, ON_A_DISK)];
    for (shape, seed) in machines {
        run_on(shape, seed, async |history| {
            history.make_orders_plain().await;
            history.edit(ORDERS, json!({"max_deliveries": 1})).await.unwrap();
            history.model.topic(ORDERS).max_deliveries = 1;
            history.create_group(ORDERS, GROUPS[0], GroupStart::Earliest).await;
            history.produce_of("a").await;
            for group in [DEFAULT, GROUPS[0]] {
                history.consume(ORDERS, group, 1).await;
            }

            history.restart().await;

            for group in [DEFAULT, GROUPS[0]] {
                history.settle(ORDERS, group, FIRST, Some(Settle::Extend)).await;
                history.settle(ORDERS, group, FIRST, Some(Settle::Ack)).await;
            }
            history.catch_up().await;
            assert!(history.model.topics[DEAD].records.is_empty());
        });
    }
}

#[test]
fn a_lease_and_a_retry_end_on_time_after_two_restarts() {
    run(ON_A_DISK, async |history| {
        history.make_orders_ordered().await;
        for key in ["a", "b", "b"] {
            history.produce_of(key).await;
        }
        while history.consume(ORDERS, DEFAULT, 10).await {}
        history.settle(ORDERS, DEFAULT, FIRST, Some(Settle::Release { after: LONGEST_PAUSE })).await;

        // No consumer asks between the two.
        for _ in 0..2 {
            history.restart().await;
            history.pass(5 * SECOND).await;
        }

        assert!(!history.consume(ORDERS, DEFAULT, 10).await);
        for _pause_then_lease in 0..2 {
            history.pass(10 * SECOND).await;
            assert!(history.consume(ORDERS, DEFAULT, 10).await);
        }
    });
}
