//! Every count includes a message from its acceptance on, also while its partition is stuck.

use narad_server::broker::GroupStart;
use serde_json::json;

use crate::broker::simulated::{HOUR, Simulated, after, message, scrape, until};

/// Starts a broker whose topic `orders` has a group, which has all its messages.
async fn start() -> Simulated {
    let simulated = Simulated::start().await;
    simulated.create("orders", json!({})).await;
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
        ("queue", backlog.visible + backlog.leased + backlog.delayed),
        metric("narad_consumer_lag_messages"),
        metric("narad_group_lag_messages"),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn jn_20_the_messages_of_a_stuck_partition_are_in_every_count() {
    let simulated = start().await;
    simulated.put("orders", message("now")).await;
    simulated.put("orders", after(HOUR, "later")).await;

    simulated.make_stuck("orders", 0).await;

    let counts = counts(&simulated).await;
    assert!(counts.iter().all(|(_, count)| *count == 2), "{counts:?}");
    let backlog = simulated.session.backlog("orders", None).await.unwrap();
    assert_eq!((backlog.visible, backlog.delayed), (1, 1));
}
