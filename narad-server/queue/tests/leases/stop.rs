//! Stopping the moves to dead-letter topics.

use std::time::Duration;

use narad_queue::leases::{Consume, Runs, Settle};
use tokio::time::timeout;

use crate::{
    freed::{bed_with_dead_letters, rest},
    support::{BOUND, HOUR, poll, wait},
};

#[tokio::test]
async fn a_stop_waits_until_its_deadline_for_a_reject_whose_caller_has_gone() {
    let (bed, dead) = bed_with_dead_letters();
    bed.put(0, &["first"]);
    let receipt = bed.next().await.receipt;
    assert!(poll(&mut Box::pin(bed.queues.reject_each(&bed.topic, &[receipt], "why".into()))).is_none());
    timeout(BOUND, bed.queues.stop_dead_letters(Duration::from_millis(1))).await.unwrap();
    let mut stop = Box::pin(bed.queues.stop_dead_letters(HOUR));
    assert!(poll(&mut stop).is_none(), "the dead-letter topic hangs");

    dead.0.add_permits(1);

    timeout(BOUND, stop).await.unwrap();
}

#[tokio::test]
async fn after_a_stop_only_a_reject_begins_a_move() {
    let (bed, dead) = bed_with_dead_letters();
    bed.put(0, &["returned", "rejected"]);
    let (returned, rejected) = (bed.next().await, bed.next().await);
    dead.0.add_permits(2);
    bed.queues.stop_dead_letters(HOUR).await;

    bed.settle(&returned, Settle::Release { after: Duration::ZERO }).await.unwrap();
    rest().await;
    bed.queues.reject_each(&bed.topic, &[rejected.receipt], "why".into()).await.unwrap().remove(0).unwrap();

    assert_eq!(dead.0.available_permits(), 1);
}

#[tokio::test]
async fn a_stop_waits_for_one_batch_of_a_key_and_leaves_the_others() {
    let (mut bed, dead) = bed_with_dead_letters();
    bed.topic.ordered = true;
    bed.put_with("k", &[], &"x".repeat(4 << 20));
    bed.put_with("k", &[], "second");
    let request = Consume { max: 2, max_bytes: 8 << 20, ..wait(HOUR) };
    let run = bed.queues.consume_runs(&bed.topic, request, Runs::default()).await.unwrap();
    assert_eq!(run.len(), 2);
    for delivery in &run {
        bed.settle(delivery, Settle::Release { after: Duration::ZERO }).await.unwrap();
    }
    rest().await;
    let mut stop = Box::pin(bed.queues.stop_dead_letters(HOUR));
    assert!(poll(&mut stop).is_none(), "the dead-letter topic hangs");

    dead.0.add_permits(2);

    timeout(BOUND, stop).await.unwrap();
    assert_eq!(dead.0.available_permits(), 1);
}
