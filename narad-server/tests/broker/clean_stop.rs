//! A broker that stops first waits for the dead letters on their way.

use std::time::Duration;

use narad_core::testkit::{CallKind, Fault, Gate, ManualClock, SimDisk, seed};
use narad_server::broker::{Settle, settings::BrokerSettings};
use serde_json::json;
use tokio::time::sleep;

use crate::simulated::{Simulated, message, until};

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

async fn give_back(bed: &Simulated) {
    bed.settle("t", "", &bed.take("t", "").await[0], Settle::Release { after: Duration::ZERO }).await;
}
