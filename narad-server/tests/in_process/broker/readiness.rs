//! What readiness reports after a partition could not be opened at the start.

use narad_core::internal::testkit::{CallKind, Failure, Fault};
use narad_server::broker::Readiness;
use serde_json::json;

use crate::broker::simulated::{HOUR, Simulated, message, until};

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
