//! A broker that stops in order waits for the dead letters on their way, and keeps its leases.

use std::{path::Path, sync::Arc, time::Duration};

use narad_core::{
    internal::testkit::{CallKind, Fault, Gate, seed},
    runtime::{Runtime, RuntimeOptions},
    testkit::{ManualClock, SimDisk},
};
use narad_server::broker::{Broker, Settle, default_plugins, settings::BrokerSettings};
use serde_json::json;
use tokio::time::sleep;

use crate::broker::simulated::{HOUR, NOTHING, SECOND, Simulated, message, text, until};

#[tokio::test]
async fn a_clean_stop_repeats_no_dead_letter() {
    for shards in [1, 3] {
        let settings = |settings: &mut BrokerSettings| settings.shards = shards;
        let bed = Simulated::start_with(SimDisk::new(seed()), ManualClock::new(), settings).await;
        bed.create("dead", json!({})).await;
        bed.create("t", json!({"dead_letter": "dead", "max_deliveries": 1})).await;
        bed.put("dead", message("before")).await;
        bed.put("t", message("first")).await;
        let gate = Gate::new();
        bed.disk.inject(Fault::hold(CallKind::Write, &gate).named("*.log").at(1));
        give_back(&bed).await;
        until(async || gate.arrived() > 0).await;

        let ((disk, clock), ()) = tokio::join!(bed.stop(), async {
            sleep(Duration::from_millis(200)).await;
            gate.open();
        });

        let bed = Simulated::start_with(disk, clock, settings).await;
        bed.put("t", message("second")).await;
        give_back(&bed).await;
        until(async || bed.end("dead").await > 2).await;
        assert_eq!(bed.drain("dead", "").await, ["before", "first", "second"], "{shards} shards");
    }
}

#[tokio::test]
async fn ms_31_a_clean_stop_keeps_leases_receipts_counts_and_retry_delays() {
    for (shards, group) in [(1, ""), (1, "named"), (3, "")] {
        let settings = |settings: &mut BrokerSettings| settings.shards = shards;
        let bed = Simulated::start_with(SimDisk::new(seed()), ManualClock::new(), settings).await;
        bed.create("t", json!({"visibility_timeout_ms": 60_000})).await;
        for payload in ["finished", "forgotten", "retried"] {
            bed.put("t", message(payload)).await;
        }
        let leased = bed.take("t", group).await;
        bed.settle("t", group, &leased[2], Settle::Release { after: HOUR }).await;
        bed.clock.advance(40 * SECOND);

        let (disk, clock) = bed.stop().await;
        let (disk, clock) = Simulated::start_with(disk, clock, settings).await.stop().await;
        let bed = Simulated::start_with(disk, clock, settings).await;

        bed.settle("t", group, &leased[0], Settle::Ack).await;
        bed.clock.advance(19 * SECOND);
        assert_eq!(bed.drain("t", group).await, NOTHING, "{shards} shards, group {group:?}");
        bed.clock.advance(SECOND);
        let again: Vec<_> =
            bed.take("t", group).await.iter().map(|one| (text(one), one.deliveries)).collect();
        assert_eq!(again, [("forgotten".to_owned(), 2)], "{shards} shards, group {group:?}");
    }
}

#[tokio::test]
async fn ms_31_receipts_from_before_a_clean_stop_hold_while_the_start_still_opens_partitions() {
    let bed = Simulated::start().await;
    for topic in ["a-slow", "single", "batch"] {
        bed.create(topic, json!({})).await;
        bed.put(topic, message("job")).await;
    }
    let single = bed.take("single", "").await[0].receipt;
    let batch = bed.take("batch", "").await[0].receipt;
    let (disk, clock) = bed.stop().await;
    let gate = Gate::new();
    disk.inject(Fault::hold(CallKind::Open, &gate).named("a-slow/p00000/*.log"));
    let mut options = RuntimeOptions::default();
    (options.disk, options.clock) = (Arc::new(disk.process()), Arc::new(clock));
    let settings = BrokerSettings::from(&test_support::http_support::config(Path::new("/data")));
    let broker = Broker::open(Runtime::new(options), default_plugins().unwrap(), settings).await.unwrap();
    let session = crate::broker::session(&broker);
    until(async || gate.arrived() > 0).await;

    let one = session.consumer("single").unwrap().settle(single, Settle::Ack).await;
    let several = session.consumer("batch").unwrap().settle_each(&[batch, batch], Settle::Ack).await;

    gate.open();
    one.unwrap();
    assert_eq!(several.unwrap().iter().map(Result::is_ok).collect::<Vec<_>>(), [true, false]);
}

async fn give_back(bed: &Simulated) {
    bed.settle("t", "", &bed.take("t", "").await[0], Settle::Release { after: Duration::ZERO }).await;
}
