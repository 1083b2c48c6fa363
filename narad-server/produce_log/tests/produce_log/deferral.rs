//! While consumers are busy, the lanes beyond their topic's share of the commits wait for more messages.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use narad_core::{
    identity::Incarnation,
    internal::testkit::{CallKind, Fault, Gate, seed},
    testkit::SimDisk,
};
use narad_produce_log::{ProduceLog, Staged};
use tokio::{sync::Notify, time::timeout};

use crate::{
    leisure::Gathers,
    support::{BOUND, Fake, ID, message, open, quick, until},
};

const FOR_EVER: Duration = Duration::from_secs(3600);

/// A topic with busy consumers and a share of one commit. Partition 0 has got its message. The lanes of 1 and 2 have come
/// during that commit, so they stand in line, in this order.
struct Line {
    produce_log: ProduceLog,
    fake: Arc<Fake>,
    consumers: Arc<Notify>,
    disk: SimDisk,
}

impl Line {
    async fn new(defer_for: Duration) -> Self {
        Self::with_share(1, defer_for).await
    }

    /// Like `new`, but the first `share` partitions have got their messages, and the next two stand in line.
    async fn with_share(share: u32, defer_for: Duration) -> Self {
        let disk = SimDisk::new(seed());
        let mut options = quick();
        options.sync = Some(Arc::new(Gathers));
        options.direct = false;
        options.parallel_commits = share as usize + 1;
        options.defer_for = defer_for;
        let (produce_log, fake) = open(&disk, options).await;
        let consumers = Arc::new(Notify::new());
        *fake.busy_consumers.lock() = Some(Arc::clone(&consumers));
        for partition in 0..share + 2 {
            fake.log("orders", ID, partition);
        }
        let gate = Gate::new();
        for partition in 0..share {
            disk.inject(Fault::hold(CallKind::SyncData, &gate).named(format!("p{partition:05}/*.log")));
        }
        for partition in 0..share + 2 {
            produce_log.produce(vec![message(partition, "first")]).await.unwrap();
            until("the end of the linger", || fake.asked_for_leisure.load(Ordering::SeqCst) > partition)
                .await;
        }
        gate.open();
        for partition in 0..share {
            fake.wait_for("orders", ID, partition, 1).await;
        }
        Self { produce_log, fake, consumers, disk }
    }

    /// Waits until one lane waits for the consumers, and so many messages are left.
    async fn defers(&self, left: u64) {
        // This struct and `fake` have the other references.
        let is_so = || Arc::strong_count(&self.consumers) == 3 && self.produce_log.backlog() == left;
        until("the deferral", is_so).await;
    }
}

#[tokio::test]
async fn a_consumer_that_waits_gets_the_front_of_the_line_in_one_commit() {
    let line = Line::new(FOR_EVER).await;
    line.defers(2).await;
    line.produce_log.produce(vec![message(1, "second")]).await.unwrap();

    line.consumers.notify_waiters();

    line.defers(1).await;
    assert_eq!(line.fake.payloads("orders", ID, 1), ["first", "second"]);
    assert_eq!([1, 2].map(|partition| line.fake.lookups(partition)), [1, 0]);
}

#[tokio::test]
async fn the_whole_line_commits_while_a_consumer_keeps_waiting() {
    let line = Line::new(FOR_EVER).await;
    line.defers(2).await;

    *line.fake.busy_consumers.lock() = None;
    line.consumers.notify_waiters();

    assert_eq!(line.fake.wait_for("orders", ID, 2, 1).await.len(), 1);
}

#[tokio::test]
async fn the_rest_of_the_front_stays_if_the_leading_lane_serves_the_consumer() {
    let line = Line::with_share(2, FOR_EVER).await;
    until("two deferrals", || Arc::strong_count(&line.consumers) == 4).await;
    // If the first commit ended before the other lane has woken, that lane would lead too.
    let gate = Gate::new();
    for segment in ["p00002/*.log", "p00003/*.log"] {
        line.disk.inject(Fault::hold(CallKind::SyncData, &gate).named(segment));
    }

    line.consumers.notify_waiters();
    line.defers(2).await;
    gate.open();

    line.defers(1).await;
    assert_eq!(line.fake.lookups(2) + line.fake.lookups(3), 1);
}

#[tokio::test]
async fn a_slow_leading_lane_does_not_hold_up_the_front() {
    let line = Line::with_share(2, FOR_EVER).await;
    until("two deferrals", || Arc::strong_count(&line.consumers) == 4).await;
    let gate = Gate::new();
    for segment in ["p00002/*.log", "p00003/*.log"] {
        line.disk.inject(Fault::hold(CallKind::SyncData, &gate).named(segment));
    }

    *line.fake.busy_consumers.lock() = None;
    line.consumers.notify_waiters();

    until("both commits", || line.fake.lookups(2) > 0 && line.fake.lookups(3) > 0).await;
    gate.open();
    assert_eq!(line.fake.wait_for("orders", ID, 3, 1).await.len(), 1);
}

#[tokio::test]
async fn no_partition_starves_while_the_consumers_stay_busy() {
    let line = Line::new(Duration::from_millis(20)).await;

    for partition in [1, 2] {
        assert_eq!(line.fake.wait_for("orders", ID, partition, 1).await.len(), 1);
    }
}

#[tokio::test]
async fn a_lane_with_enough_for_a_commit_passes_the_line() {
    let line = Line::new(FOR_EVER).await;
    line.defers(2).await;

    line.produce_log.produce(vec![message(2, "x".repeat(512 << 10))]).await.unwrap();

    assert_eq!(line.fake.wait_for("orders", ID, 2, 2).await.len(), 2);
    assert_eq!(line.fake.lookups(1), 0);
}

#[tokio::test]
async fn a_caller_that_waits_for_the_topic_ends_it() {
    let line = Line::new(FOR_EVER).await;
    line.defers(2).await;

    timeout(BOUND, line.produce_log.clear_of(ID)).await.unwrap();

    assert_eq!([1, 2].map(|partition| line.fake.payloads("orders", ID, partition).len()), [1, 1]);
}

#[tokio::test]
async fn another_topic_has_its_own_line() {
    let line = Line::new(FOR_EVER).await;
    line.defers(2).await;
    let other = Incarnation::new(2);

    line.produce_log.produce(vec![Staged { id: other, ..message(0, "other") }]).await.unwrap();

    assert_eq!(line.fake.wait_for("orders", other, 0, 1).await.len(), 1);
}
