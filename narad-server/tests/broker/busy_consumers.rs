//! While the consumers of many partitions are busy, messages stay in their lanes. A reader that needs them gets them.

use std::{sync::mpsc, time::Duration};

use narad_core::internal::testkit::{CallKind, Fault, Gate};
use narad_server::broker::{Consume, Message, PartitionId, Settle};
use serde_json::json;
use tokio::{task::yield_now, time::advance};

use crate::simulated::{PATIENCE, SECOND, Simulated, message, until};

const PARTITIONS: u32 = 48;
/// So many lanes of a topic commit at one time.
const SHARE: u32 = 15;
const DEFERRED: u64 = (PARTITIONS - SHARE) as u64;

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
        read_into_the_cache(&simulated).await;
        let (sender, dropped) = mpsc::channel();
        tokio::task::spawn_blocking(move || dropped.recv_timeout(Duration::from_secs(300)));
        tokio::time::pause();
        advance(SECOND).await;
        let deferred = Self { simulated, _keeps_the_clock: sender };
        assert_eq!(deferred.take(LONG_POLL).await, 1);
        crowd(&deferred.simulated).await;
        until(async || deferred.in_lanes().await == DEFERRED).await;
        // Lets the next lanes come to the front of their line.
        yield_now().await;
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

/// Leases the first message of each partition, and gives it back. A long poll that reads from the disk counts as waiting.
async fn read_into_the_cache(simulated: &Simulated) {
    let consumer = simulated.consumer("orders", "");
    for number in 0..PARTITIONS {
        let request = Consume { partition: Some(PartitionId(number)), wait: PATIENCE, ..LONG_POLL };
        let receipt = consumer.consume(request).await.unwrap()[0].receipt;
        consumer.settle(receipt, Settle::Release { after: Duration::ZERO }).await.unwrap();
    }
}

/// Produces to each partition, and ends the linger of all lanes before any commit has ended.
async fn crowd(simulated: &Simulated) {
    produce_to_each(simulated).await;
    let gate = Gate::new();
    simulated.disk.inject(Fault::hold(CallKind::SyncData, &gate).named("*.log").onwards());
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

    for _ in 1..2 * PARTITIONS {
        assert_eq!(deferred.take(LONG_POLL).await, 1);
    }

    assert_eq!(began.elapsed(), Duration::ZERO);
}

#[tokio::test]
async fn a_long_poll_that_finds_a_message_hurries_no_lane() {
    let deferred = Deferred::new().await;

    assert_eq!(deferred.take(LONG_POLL).await, 1);

    // Each look is a call to the threads that would run the commits.
    for _ in 0..10 {
        assert_eq!(deferred.in_lanes().await, DEFERRED);
    }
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
