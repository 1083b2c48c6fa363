//! The newest settings count, in whichever order they and the requests arrive.

use std::time::Duration;

use narad_core::{internal::testkit::seed, testkit::SimDisk};
use narad_queue::leases::{QueueTopic, Settle};

use crate::support::Bed;

fn with_one_delivery(topic: &QueueTopic) -> QueueTopic {
    QueueTopic { version: topic.version + 1, has_dead_letter: true, max_deliveries: 1, ..topic.clone() }
}

async fn assert_one_delivery(bed: &Bed) {
    bed.put(0, &["once"]);
    bed.settle(&bed.next().await, Settle::Release { after: Duration::ZERO }).await.unwrap();
    assert_eq!(bed.now().await, None);
}

#[tokio::test]
async fn a_first_consume_from_before_a_change_gets_the_new_settings() {
    let bed = Bed::open(&SimDisk::new(seed()));

    bed.queues.configure(&with_one_delivery(&bed.topic));
    bed.queues.configure(&bed.topic);

    assert_one_delivery(&bed).await;
}

#[tokio::test]
async fn a_consume_that_brings_new_settings_applies_their_limit() {
    let mut bed = Bed::open(&SimDisk::new(seed()));
    bed.put(0, &["opens the partition"]);
    bed.ack(&bed.next().await).await;

    bed.topic = with_one_delivery(&bed.topic);

    assert_one_delivery(&bed).await;
}
