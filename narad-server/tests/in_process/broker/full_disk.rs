//! A full disk can be emptied by a purge, a trim, a smaller limit or a delete, also after a restart.

use std::time::Duration;

use narad_core::testkit::{ManualClock, SimDisk};
use narad_server::broker::{BrokerError, PartitionId, Topic, TopicEdit};
use serde_json::json;

use crate::broker::simulated::{Simulated, message, until};

#[derive(Debug, Clone, Copy)]
enum Remedy {
    Purge,
    Trim,
    Limit,
    Delete,
}

async fn start_on((disk, clock): (SimDisk, ManualClock)) -> Simulated {
    Simulated::start_sweeping(disk, clock, Duration::from_secs(1), |_| ()).await
}

async fn send(narad: &Simulated, topic: &str) -> Result<(), BrokerError> {
    narad.session.producer(topic)?.produce(message(&"x".repeat(40_000))).await.map(drop)
}

/// Sends to `t` until it refuses for some seconds. The journal has preallocated some room, and a checkpoint frees more.
async fn use_up_the_rest(narad: &Simulated) {
    let mut refused = 0;
    while refused < 50 {
        narad.clock.advance(Duration::from_millis(100));
        refused = match send(narad, "t").await {
            Ok(()) => 0,
            Err(BrokerError::DiskFull) => refused + 1,
            Err(error) => panic!("{error}"),
        };
    }
}

async fn apply(narad: &Simulated, topic: &Topic, remedy: Remedy) {
    let session = &narad.session;
    match remedy {
        Remedy::Purge => _ = session.purge_topic(topic, false).await.unwrap(),
        Remedy::Trim => {
            let end = narad.partitions("t").await[0].end();
            session.trim(topic, PartitionId(0), end).await.unwrap();
        }
        Remedy::Limit => {
            let settings =
                serde_json::from_value(json!({"retention": {"name": "size", "max": 10_000}})).unwrap();
            session.update_topic(topic, TopicEdit { settings, ..TopicEdit::default() }).await.unwrap();
        }
        Remedy::Delete => session.delete_topic(topic).await.unwrap(),
    }
}

/// Fills a disk while the topic `t` has `count` messages, of which the newest are only in the journal.
async fn each_remedy_makes_room(count: usize, restarts: bool) {
    for remedy in [Remedy::Purge, Remedy::Trim, Remedy::Limit, Remedy::Delete] {
        let narad = start_on(Simulated::start().await.stop().await).await;
        let topic = narad.create("t", json!({"codec": "none"})).await;
        narad.create("other", json!({"codec": "none"})).await;
        narad.put("other", message("kept")).await;
        narad.drain("t", "").await;
        for _ in 0..count {
            send(&narad, "t").await.unwrap();
        }
        narad.disk.set_capacity(Some(narad.disk.used_bytes()));
        let narad = if restarts { start_on(narad.stop().await).await } else { narad };
        use_up_the_rest(&narad).await;

        apply(&narad, &topic, remedy).await;

        if !matches!(remedy, Remedy::Delete) {
            let is_empty = async || narad.partitions("t").await[0].lag() == 0;
            narad.while_time_passes(until(is_empty)).await;
        }
        narad.while_time_passes(until(async || send(&narad, "other").await.is_ok())).await;
        let narad = start_on(narad.cut_power()).await;
        assert_eq!(narad.end("other").await, 2, "{remedy:?}");
        if !matches!(remedy, Remedy::Delete) {
            assert!(narad.drain("t", "").await.is_empty(), "{remedy:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_is_emptied_while_the_broker_runs() {
    each_remedy_makes_room(20, false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_is_emptied_after_a_restart() {
    each_remedy_makes_room(20, true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_is_emptied_although_only_the_journal_has_messages() {
    each_remedy_makes_room(8, true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_keeps_the_newest_segment_once_the_disk_has_room_again() {
    let narad = start_on(Simulated::start().await.stop().await).await;
    let topic = narad.create("t", json!({"codec": "none"})).await;
    narad.create("late", json!({"codec": "none", "retention": {"name": "size", "max": 10_000}})).await;
    narad.drain("t", "").await;
    for _ in 0..20 {
        send(&narad, "t").await.unwrap();
    }
    narad.disk.set_capacity(Some(narad.disk.used_bytes()));
    use_up_the_rest(&narad).await;
    narad.disk.set_capacity(None);
    narad.clock.advance(Duration::from_secs(1));

    narad.while_time_passes(until(async || send(&narad, "late").await.is_ok())).await;
    // The older segment of `t` goes, which shows that a sweep has run.
    apply(&narad, &topic, Remedy::Limit).await;
    narad.while_time_passes(until(async || narad.partitions("t").await[0].lag() == 0)).await;

    assert_eq!(narad.drain("late", "").await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_loss_of_damaged_messages_can_be_accepted_on_a_full_disk() {
    let narad = Simulated::start().await;
    let topic = narad.create("t", json!({"codec": "none"})).await;
    narad.put("t", message(&"x".repeat(100_000))).await;
    narad.put("t", message("behind")).await;
    let (disk, clock) = narad.stop().await;
    disk.alter("/data/topics/t/p00000/00000000000000000000.log", |bytes| bytes[1000] ^= 1);
    let narad = Simulated::start_on(disk, clock).await;
    assert!(narad.degraded().await.contains("damage"));
    narad.disk.set_capacity(Some(narad.disk.used_bytes()));

    narad.session.accept_loss(&topic).await.unwrap();

    assert!(!narad.degraded().await.contains("damage"));
}
