//! A lane gathers for longer while its topic is not read, and never makes a caller wait for that.

use std::{sync::Arc, time::Duration};

use narad_core::{
    identity::Incarnation,
    internal::testkit::seed,
    plugin::{CommitWait, NextCommit, SyncDecision, SyncPolicy, Unsynced},
    testkit::SimDisk,
};
use narad_produce_log::{ProduceLog, ProduceLogOptions, Staged};
use tokio::time::timeout;

use crate::support::{BOUND, Fake, ID, message, open, quick, until};

const FOR_EVER: Duration = Duration::from_secs(3600);

/// Makes every lane gather, as a crowd of producers does.
#[derive(Debug)]
pub(crate) struct Gathers;

impl SyncPolicy for Gathers {
    fn name(&self) -> &str {
        "gathers"
    }

    fn decide(&self, _: &Unsynced) -> SyncDecision {
        SyncDecision::Now
    }

    fn commit_wait(&self, commit: &NextCommit) -> CommitWait {
        CommitWait::of(Duration::from_millis(commit.is_copy.into()))
    }
}

/// Returns a produce log where the lane of partition 0 has one message, and was given `leisure`.
async fn at_leisure(leisure: Duration, mut options: ProduceLogOptions) -> (ProduceLog, Arc<Fake>) {
    options.sync = Some(Arc::new(Gathers));
    options.direct = false;
    let (produce_log, fake) = open(&SimDisk::new(seed()), options).await;
    fake.answers_at_once();
    *fake.next_leisure.lock() = leisure;
    produce_log.produce(vec![message(0, "first")]).await.unwrap();
    until("the leisure", || fake.next_leisure.lock().is_zero()).await;
    (produce_log, fake)
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_share_one_commit_until_a_reader_comes() {
    let (produce_log, fake) = at_leisure(FOR_EVER, quick()).await;
    for _ in 0..20 {
        produce_log.produce(vec![message(0, "more")]).await.unwrap();
    }
    assert_eq!(produce_log.backlog(), 21);

    timeout(BOUND, produce_log.clear_of(ID)).await.unwrap();

    assert_eq!((fake.payloads("orders", ID, 0).len(), fake.lookups(0)), (21, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_of_another_topic_does_not_end_it() {
    let (produce_log, fake) = at_leisure(FOR_EVER, quick()).await;
    let other = Incarnation::new(2);
    for count in 1..=20 {
        // The reader mostly comes before this lane asks for its leisure.
        *fake.next_leisure.lock() = FOR_EVER;
        produce_log.produce(vec![Staged { id: other, ..message(0, "read") }]).await.unwrap();

        timeout(BOUND, produce_log.clear_of(other)).await.unwrap();

        assert_eq!(fake.payloads("orders", other, 0).len(), count);
    }
    assert!(produce_log.is_clear_of(other) && !produce_log.is_clear_of(ID));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_waits_for_every_commit_of_every_lane() {
    let mut options = quick();
    options.batch_records = 2;
    let (produce_log, fake) = at_leisure(FOR_EVER, options).await;
    produce_log.produce((0..300).map(|n| message(n % 3, "more")).collect()).await.unwrap();

    timeout(BOUND, produce_log.clear_of(ID)).await.unwrap();

    assert_eq!([0, 1, 2].map(|partition| fake.payloads("orders", ID, partition).len()), [101, 100, 100]);
}

#[tokio::test(flavor = "multi_thread")]
async fn it_does_not_put_off_opening_a_partition() {
    let (produce_log, fake) = at_leisure(FOR_EVER, quick()).await;
    fake.answers_later();
    *fake.next_leisure.lock() = FOR_EVER;

    produce_log.produce(vec![message(1, "opens")]).await.unwrap();

    assert_eq!(fake.wait_for("orders", ID, 1, 1).await[0].payload, "opens");
}

#[tokio::test(flavor = "multi_thread")]
async fn it_ends_by_itself() {
    let (_produce_log, fake) = at_leisure(Duration::from_millis(10), quick()).await;

    assert_eq!(fake.wait_for("orders", ID, 0, 1).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_append_ends_it() {
    let (produce_log, _fake) = at_leisure(FOR_EVER, quick()).await;

    assert_eq!(produce_log.append(vec![message(0, "second")]).await.unwrap().get(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_close_ends_it() {
    let (produce_log, fake) = at_leisure(FOR_EVER, quick()).await;

    produce_log.close(BOUND).await;

    assert_eq!(fake.payloads("orders", ID, 0), ["first"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_request_ends_it_and_so_does_memory_that_is_half_full() {
    let large = vec![message(0, "x".repeat(512 << 10))];
    let half_of_the_lane = vec![message(0, "x"); 3];
    let half_of_all_lanes = (1..32).map(|partition| message(partition, "x")).collect();
    for request in [large, half_of_the_lane, half_of_all_lanes] {
        let mut options = quick();
        options.memory_records = 64;
        let (produce_log, fake) = at_leisure(FOR_EVER, options).await;

        produce_log.produce(request).await.unwrap();

        assert_eq!(fake.wait_for("orders", ID, 0, 1).await[0].payload, "first");
    }
}
