//! What readiness reports after a partition could not be opened at the start, or hangs.

use std::path::Path;

use narad_core::internal::testkit::{CallKind, Failure, Fault, Gate};
use narad_server::broker::{Broker, Readiness, default_plugins, settings::BrokerSettings};
use serde_json::json;

use crate::broker::simulated::{HOUR, Simulated, message, runtime, to, until};

#[tokio::test(flavor = "multi_thread")]
async fn the_failure_ends_for_good_with_an_open_or_with_its_topic() {
    let narad = Simulated::start().await;
    for name in ["mended", "replaced"] {
        narad.create(name, json!({"retention": "forever"})).await;
        narad.put(name, message("x")).await;
    }
    let (disk, clock) = narad.stop().await;
    disk.inject(Fault::fail(CallKind::List, Failure::Io).named("p00000").onwards());
    let narad = Simulated::start_on(disk, clock).await;
    assert!(matches!(narad.broker.readiness().await, Readiness::Ready { degraded } if degraded.len() == 2));

    narad.disk.clear_faults();
    assert_eq!(narad.drain("mended", "").await, ["x"]);
    until(async || {
        narad.clock.advance(HOUR);
        !narad.partitions("mended").await[0].stats.as_ref().unwrap().open
    })
    .await;
    narad.session.delete_topic(&narad.session.topic("replaced").await.unwrap()).await.unwrap();
    narad.create("replaced", json!({})).await;

    assert_eq!(narad.broker.readiness().await, Readiness::Ready { degraded: Vec::new() });
    narad.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn st_03_a_start_ends_without_the_partitions_that_hang_and_names_them() {
    let narad = Simulated::start().await;
    // These are more than the threads of a start, and come first.
    let hung: Vec<_> = (0..9).map(|number| format!("hung-{number}")).collect();
    for name in &hung {
        narad.create(name, json!({})).await;
        narad.put(name, message("waits")).await;
    }
    narad.create("orders", json!({"partitions": 2})).await;
    narad.put("orders", to(1, "served")).await;
    let (disk, clock) = narad.cut_power();
    let gate = Gate::new();
    disk.inject(Fault::hold(CallKind::List, &gate).named("hung-*/p00000").onwards());
    let settings = BrokerSettings::from(&test_support::http_support::config(Path::new("/data")));

    let broker = Broker::open(runtime(&disk, &clock), default_plugins().unwrap(), settings).await.unwrap();
    let narad = Simulated { disk, clock, session: crate::broker::session(&broker), broker };
    let waits = |name| format!("{name}/0: it has waited for the disk since the start");
    let named = Readiness::Ready { degraded: hung.iter().map(waits).collect() };
    narad.while_time_passes(until(async || narad.broker.readiness().await == named)).await;

    assert_eq!(narad.drain("orders", "").await, ["served"]);
    gate.open();
    until(async || narad.degraded().await.is_empty()).await;
    assert_eq!(narad.drain("hung-8", "").await, ["waits"]);
    narad.stop().await;
}
