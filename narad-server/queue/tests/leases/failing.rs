//! Messages that consumers give back again and again, or in large numbers.

use std::time::Duration;

use narad_core::{internal::testkit::seed, testkit::SimDisk};
use narad_queue::leases::{Consume, Settle};

use crate::support::{BOUND, Bed, HOUR, pinned, text, wait};

const AT_ONCE: Settle = Settle::Release { after: Duration::ZERO };

#[tokio::test]
async fn ms_43_a_failing_message_keeps_coming_while_another_partition_has_a_backlog() {
    let bed = Bed::open(&SimDisk::new(seed()));
    bed.put(0, &["bad"]);
    bed.put(1, &["good"; 50]);
    for partition in [1, 0, 0, 0, 0, 0] {
        let delivery = bed.consume(pinned(partition, BOUND)).await.unwrap().remove(0);
        bed.settle(&delivery, AT_ONCE).await.unwrap();
    }

    let mut failures = 0;
    for _ in 0..40 {
        let delivery = bed.next().await;
        let is_bad = text(&delivery) == "bad";
        bed.settle(&delivery, if is_bad { AT_ONCE } else { Settle::Ack }).await.unwrap();
        failures += u32::from(is_bad);
    }

    assert!((3..10).contains(&failures), "{failures}");
}

#[tokio::test]
async fn acks_beside_many_retries_stay_if_the_queues_are_dropped_before_the_store_closes() {
    let bed = Bed::open(&SimDisk::new(seed()));
    bed.put(0, &["x"; 302]);
    let leased = bed.consume(Consume { max: 302, ..pinned(0, BOUND) }).await.unwrap();
    for delivery in &leased[..300] {
        bed.settle(delivery, Settle::Release { after: HOUR }).await.unwrap();
    }
    for delivery in &leased[300..] {
        bed.store.tick();
        bed.ack(delivery).await;
    }

    let Bed { disk, store, queues, .. } = bed;
    drop(queues);
    store.close().unwrap();

    let bed = Bed::open(&disk);
    bed.put(0, &["new"]);
    assert_eq!(text(&bed.consume(wait(BOUND)).await.unwrap()[0]), "new");
}
