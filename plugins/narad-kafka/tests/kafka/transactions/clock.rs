//! Open transactions end after the wall clock was set back.

use std::time::Duration;

use kafka_protocol::ResponseError::ProducerFenced;

use super::producer::{Producer, Step::*, TIMEOUT, Version, pass, start, write};
use crate::rig::{Bed, until};

/// Sets the wall clock back by a year. No test lets it catch up.
fn set_back(bed: &Bed) {
    bed.clock.set_unix_ms(bed.broker.unix_ms() - 365 * 24 * 3_600_000);
}

#[tokio::test]
async fn tx_23_a_timeout_runs_after_the_clock_was_set_back() {
    for restarts in [false, true] {
        let bed = start().await;
        let mut late = Producer::start(&mut bed.client().await, "late", Version::Two).await;
        late.run(&mut bed.client().await, &[write(0, "late")]).await;

        set_back(&bed);
        let bed = if restarts { bed.restart().await } else { bed };
        let client = &mut bed.client().await;
        until(async || {
            bed.clock.advance(TIMEOUT / 100);
            client.is_stable(0).await
        })
        .await;

        assert_eq!(late.take(client, &Commit).await, Some(ProducerFenced));
        assert!(client.committed_values(0).await.is_empty());
    }
}

#[tokio::test]
async fn tx_23_each_transaction_has_its_whole_timeout_after_the_clock_was_set_back() {
    let bed = start().await;
    let client = &mut bed.client().await;
    let mut producer = Producer::start(client, "p", Version::One).await;

    for value in ["a", "b", "c"] {
        producer.run(client, &[write(0, value)]).await;
        set_back(&bed);
        pass(&bed, Duration::ZERO).await;
        pass(&bed, TIMEOUT * 3 / 4).await;
        producer.run(client, &[Commit]).await;
    }

    assert_eq!(client.committed_values(0).await, ["a", "b", "c"]);
}
