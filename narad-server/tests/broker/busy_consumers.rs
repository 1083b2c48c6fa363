//! While the consumers of many partitions are busy, messages stay in their lanes. A reader that needs them gets them.

use std::{sync::mpsc, time::Duration};

use narad_core::testkit::CallKind;
use narad_server::broker::{Consume, Message, PartitionId};
use serde_json::json;
use tokio::{task::yield_now, time::advance};

use crate::simulated::{SECOND, Simulated, hold, message, until};

const PARTITIONS: u32 = 48;
/// So many lanes of a topic commit at one time.
const SHARE: u32 = 15;

/// A broker whose topic `orders` has a busy consumer and two messages for each partition. Some of the second ones are
/// still in their lanes. tokio's clock stands, so no wait ends by itself.
struct Deferred {
    simulated: Simulated,
    _keeps_the_clock: mpsc::Sender<()>,
}

impl Deferred {
    async fn new() -> Self {
        let simulated = Simulated::start().await;
        simulated.create("orders", json!({ "partitions": PARTITIONS })).await;
        produce_to_each(&simulated).await;
        until(async || simulated.broker.gauges().await.backlog == 0).await;
        let (sender, dropped) = mpsc::channel();
        tokio::task::spawn_blocking(move || dropped.recv_timeout(Duration::from_secs(300)));
        tokio::time::pause();
        advance(SECOND).await;
        let deferred = Self { simulated, _keeps_the_clock: sender };
        // A batch waits until all partitions are open.
        assert_eq!(deferred.take(Consume { max: 2, ..LONG_POLL }).await, 2);
        crowd(&deferred.simulated).await;
        until(async || deferred.in_lanes().await <= u64::from(PARTITIONS - SHARE)).await;
        deferred
    }

    async fn in_lanes(&self) -> u64 {
        self.simulated.broker.gauges().await.backlog
    }

    /// Returns how many messages a consume gets.
    async fn take(&self, request: Consume) -> usize {
        let consumer = self.simulated.consumer("orders", "");
        consumer.consume(request).await.unwrap().len()
    }
}

const LONG_POLL: Consume =
    Consume { wait: SECOND, partition: None, max: 1, max_bytes: 1 << 20, visibility: None };

async fn produce_to_each(simulated: &Simulated) {
    let batch =
        (0..PARTITIONS).map(|number| Message { partition: Some(PartitionId(number)), ..message("x") });
    simulated.session.producer("orders").unwrap().produce_batch(batch.collect()).await.unwrap();
}

/// Produces to each partition, and ends the linger of all lanes before any commit has ended.
async fn crowd(simulated: &Simulated) {
    produce_to_each(simulated).await;
    let gate = hold(&simulated.disk, CallKind::SyncData, "*.log");
    for _ in 0..20 {
        advance(Duration::from_millis(1)).await;
        yield_now().await;
    }
    gate.open();
}

#[tokio::test]
async fn long_polls_get_every_message_without_waiting_for_a_timer() {
    let deferred = Deferred::new().await;
    let began = tokio::time::Instant::now();

    for _ in 2..2 * PARTITIONS {
        assert_eq!(deferred.take(LONG_POLL).await, 1);
    }

    assert_eq!(began.elapsed(), Duration::ZERO);
}

#[tokio::test]
async fn a_long_poll_that_finds_a_message_hurries_no_lane() {
    let deferred = Deferred::new().await;

    assert_eq!(deferred.take(LONG_POLL).await, 1);

    assert!(deferred.in_lanes().await > 0);
}

#[tokio::test]
async fn a_consume_with_a_short_wait_first_waits_for_the_lanes() {
    let deferred = Deferred::new().await;

    deferred.take(Consume { wait: SECOND / 2, ..LONG_POLL }).await;

    assert_eq!(deferred.in_lanes().await, 0);
}

#[tokio::test]
async fn a_consumer_of_one_partition_first_waits_for_the_lanes() {
    let deferred = Deferred::new().await;

    let taken =
        deferred.take(Consume { partition: Some(PartitionId(PARTITIONS - 1)), max: 2, ..LONG_POLL }).await;

    assert!(taken > 0);
    assert_eq!(deferred.in_lanes().await, 0);
}

#[tokio::test]
async fn no_lane_defers_just_after_another_kind_of_reader() {
    let Deferred { simulated, _keeps_the_clock } = Deferred::new().await;
    assert_eq!(simulated.end("orders").await, u64::from(2 * PARTITIONS));

    crowd(&simulated).await;

    until(async || simulated.broker.gauges().await.backlog == 0).await;
}
