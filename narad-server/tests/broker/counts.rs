//! Every count includes a message from its acceptance on, also while it cannot reach its partition.

use std::sync::Arc;

use narad_core::{
    internal::testkit::{CallKind, Failure, Fault, seed},
    testkit::{ManualClock, SimDisk},
};
use narad_server::broker::{GroupStart, Message};
use serde_json::json;

use crate::simulated::{HOUR, Simulated, after, hold, message, scrape, until};

const SEGMENT: &str = "orders/p00000/*.log";

/// Starts a broker whose topic `orders` has a child and a group, which have all its messages.
async fn start() -> Simulated {
    let clock = ManualClock::new();
    let disk = SimDisk::with_clock(seed(), Arc::new(clock.clone()));
    let simulated =
        Simulated::start_with(disk, clock, |settings| settings.storage.direct_produce = false).await;
    let parent = simulated.create("orders", json!({})).await;
    let child = simulated.create("audit", json!({})).await;
    simulated.session.attach(&parent, &child, 0).await.unwrap();
    simulated.consumer("orders", "").create_group("billing", GroupStart::Earliest).await.unwrap();
    simulated.put("orders", message("first")).await;
    for group in ["", "billing"] {
        assert_eq!(simulated.drain("orders", group).await, ["first"]);
    }
    until(async || counts(&simulated).await.iter().all(|(_, count)| *count == 0)).await;
    simulated
}

async fn counts(simulated: &Simulated) -> Vec<(&'static str, u64)> {
    let session = &simulated.session;
    let metrics = scrape(&simulated.broker).await;
    let metric = |name: &'static str| {
        let line = metrics.lines().find(|line| line.starts_with(name) && line.contains("\"orders\""));
        (name, line.unwrap().rsplit(' ').next().unwrap().parse().unwrap())
    };
    let activity = session.activity(0).await.topics.into_iter().find(|one| &*one.topic == "orders").unwrap();
    let backlog = session.backlog("orders", None).await.unwrap();
    vec![
        ("partition", simulated.partitions("orders").await[0].lag()),
        ("group", simulated.consumer("orders", "").groups().await.unwrap()[0].lag.unwrap()),
        ("activity", activity.lag.unwrap()),
        ("child", session.children("orders").await.unwrap().1[0].lag.messages),
        ("queue", backlog.visible + backlog.leased + backlog.delayed),
        metric("narad_consumer_lag_messages"),
        metric("narad_group_lag_messages"),
        metric("narad_fanout_lag_messages"),
    ]
}

async fn produce(simulated: &Simulated, message: Message) {
    simulated.session.producer("orders").unwrap().produce(message).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_for_a_partition_that_fails_are_in_every_count() {
    let simulated = start().await;
    simulated.disk.inject(Fault::fail(CallKind::Write, Failure::Io).named(SEGMENT).onwards());

    produce(&simulated, message("now")).await;
    produce(&simulated, after(HOUR, "later")).await;

    let counts = counts(&simulated).await;
    assert!(counts.iter().all(|(_, count)| *count == 2), "{counts:?}");
    let backlog = simulated.session.backlog("orders", None).await.unwrap();
    assert_eq!((backlog.visible, backlog.delayed), (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_whose_commit_is_slow_is_in_every_count() {
    let simulated = start().await;
    let gate = hold(&simulated.disk, CallKind::SyncData, SEGMENT);

    produce(&simulated, message("slow")).await;

    let counts = counts(&simulated).await;
    gate.open();
    assert!(counts.iter().all(|(_, count)| *count == 1), "{counts:?}");
}
