//! The messages of a busy topic stay in their lanes while it is not read. No reader can tell.

use std::time::Duration;

use narad_core::internal::testkit::{CallKind, Fault, Gate};
use narad_server::broker::{Offset, PartitionId, ReadRun, Replayed};
use serde_json::json;
use tokio::{task::yield_now, time::advance};

use crate::simulated::{Simulated, message, until};

const ZERO: PartitionId = PartitionId(0);
/// The messages of a batch that counts as a crowd.
const CROWD: u64 = 10;

/// Starts a broker with the topic `orders`. tokio's clock then moves only by `advance`, until the sender is dropped.
async fn start() -> (Simulated, std::sync::mpsc::Sender<()>) {
    let simulated = Simulated::start().await;
    simulated.create("orders", json!({})).await;
    let (sender, dropped) = std::sync::mpsc::channel();
    tokio::task::spawn_blocking(move || dropped.recv_timeout(Duration::from_secs(300)));
    tokio::time::pause();
    advance(Duration::from_secs(1)).await;
    (simulated, sender)
}

/// Waits until the lanes are empty, without reading the topic.
async fn arrival(simulated: &Simulated) {
    until(async || simulated.broker.gauges().await.backlog == 0).await;
}

/// Produces two batches, and lets the usual wait of the second one's lane pass.
async fn crowd(simulated: &Simulated) {
    simulated.clock.advance(Duration::from_secs(1));
    for _ in 0..2 {
        arrival(simulated).await;
        let batch = vec![message("x"); CROWD as usize];
        simulated.session.producer("orders").unwrap().produce_batch(batch).await.unwrap();
    }
    for _ in 0..50 {
        advance(Duration::from_millis(1)).await;
        yield_now().await;
    }
}

#[tokio::test]
async fn each_kind_of_reader_finds_what_has_stayed_in_a_lane() {
    let (simulated, _paused) = start().await;
    let consumer = simulated.consumer("orders", "");
    for (round, reader) in (1..).zip(["consume", "describe", "replay", "run"]) {
        advance(Duration::from_secs(1)).await;
        crowd(&simulated).await;
        assert_eq!(simulated.broker.gauges().await.backlog, CROWD, "{reader}");
        let end = round * 2 * CROWD;
        let last = Offset::new(end - 1).unwrap();
        let run = ReadRun { partition: ZERO, from: last, max: 1, max_bytes: 1, wait: Duration::ZERO };

        let finds_all = match reader {
            "consume" => simulated.take("orders", "").await.len() as u64 == end,
            "describe" => simulated.end("orders").await == end,
            "replay" => consumer.replay(ZERO, last).await.unwrap() != Replayed::PastTheEnd,
            _ => consumer.read_run(run).await.unwrap().records.len() == 1,
        };

        assert!(finds_all, "{reader}");
    }
}

#[tokio::test]
async fn nothing_stays_in_a_lane_while_a_reader_waits() {
    let (simulated, _paused) = start().await;
    let (consumer, began) = (simulated.consumer("orders", ""), tokio::time::Instant::now());
    let from = Offset::new(CROWD).unwrap();
    let run = ReadRun { partition: ZERO, from, max: 1, max_bytes: 1, wait: Duration::from_secs(10) };

    let (read, ()) = tokio::join!(consumer.read_run(run), crowd(&simulated));

    assert_eq!(read.unwrap().records.len(), 1);
    assert_eq!(began.elapsed(), Duration::from_millis(50));
}

#[tokio::test]
async fn a_reader_waits_for_a_hung_partition_only_briefly_and_then_the_lanes_get_no_leisure() {
    let (simulated, _paused) = start().await;
    crowd(&simulated).await;
    let (gate, consumer) = (Gate::new(), simulated.consumer("orders", ""));
    simulated.disk.inject(Fault::hold(CallKind::SyncData, &gate).named("p00000/*.log").at(1));

    let hang = async {
        until(async || gate.arrived() == 1).await;
        advance(Duration::from_secs(1)).await;
    };
    let (read, ()) = tokio::join!(consumer.replay(ZERO, Offset::ZERO), hang);

    assert_ne!(read.unwrap(), Replayed::PastTheEnd);
    gate.open();
    advance(Duration::from_secs(1)).await;
    crowd(&simulated).await;
    arrival(&simulated).await;
}
