//! Requests that share a commit of the produce log.

use std::{pin::pin, sync::Arc, time::Duration};

use futures_util::{FutureExt, future::try_join_all};
use narad_core::{
    plugin::{CommitWait, NextCommit, SyncDecision, SyncPolicy, Synced, Unsynced},
    store::TopicSpec,
    testkit::{CallKind, Fault, Gate, SimDisk, seed},
};
use narad_produce_log::{ProduceLog, ProduceLogError, ProduceLogOptions, Staged};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::support::{BOUND, ID, SEGMENT, message, open, quick, spawn, until};

const OWN_SEGMENT: &str = "produce/*.log";

/// Gives each commit of the produce log the same wait, and notes what it is told.
#[derive(Debug, Default)]
struct Waits {
    wait: CommitWait,
    asked: Mutex<Vec<NextCommit>>,
    synced_records: Mutex<Vec<u64>>,
}

impl SyncPolicy for Waits {
    fn name(&self) -> &str {
        "waits"
    }

    fn decide(&self, _: &Unsynced) -> SyncDecision {
        SyncDecision::Now
    }

    fn synced(&self, synced: &Synced) {
        self.synced_records.lock().push(synced.what.records);
    }

    fn commit_wait(&self, commit: &NextCommit) -> CommitWait {
        if commit.is_copy {
            return CommitWait::default();
        }
        self.asked.lock().push(*commit);
        self.wait
    }
}

fn waiting(wait: CommitWait) -> (ProduceLogOptions, Arc<Waits>) {
    let (mut options, policy) = (quick(), Arc::new(Waits { wait, ..Waits::default() }));
    options.sync = Some(policy.clone());
    (options, policy)
}

/// Sends each message as a request. On a runtime with one thread, they share a commit.
async fn together(produce_log: &ProduceLog, messages: impl IntoIterator<Item = Staged>) {
    try_join_all(messages.into_iter().map(|one| produce_log.produce(vec![one]))).await.unwrap();
}

/// While a blocking task runs, a paused clock does not jump to the next timer.
fn stop_the_clock() -> std::sync::mpsc::Sender<()> {
    let (guard, dropped) = std::sync::mpsc::channel();
    tokio::task::spawn_blocking(move || dropped.recv());
    tokio::time::pause();
    guard
}

#[tokio::test]
async fn the_policy_is_asked_once_for_a_commit_and_counts_producers() {
    let (options, policy) = waiting(CommitWait::until(3, CommitWait::LONGEST));
    let (produce_log, _fake) = open(&SimDisk::new(seed()), options).await;
    let _stopped = stop_the_clock();

    let early = spawn(&produce_log, vec![message(0, "early"); 10]);
    while policy.asked.lock().is_empty() {
        tokio::task::yield_now().await;
    }
    together(&produce_log, vec![message(0, "late"); 2]).await;
    early.await.unwrap().unwrap();
    together(&produce_log, vec![message(0, "at once"); 4]).await;
    tokio::time::advance(Duration::from_millis(10)).await;
    together(&produce_log, vec![message(0, "after a pause"); 3]).await;

    let asked = policy.asked.lock();
    assert_eq!(*policy.synced_records.lock(), [12, 4, 3]);
    assert_eq!(asked.iter().map(|commit| commit.crowd).collect::<Vec<_>>(), [0, 3, 0]);
    assert!(asked.is_sorted_by(|one, next| one.fsyncs < next.fsyncs), "{asked:?}");
}

#[tokio::test]
async fn a_wait_for_more_ends_after_its_time() {
    for time in [Duration::from_micros(1900), Duration::from_millis(30)] {
        let (produce_log, _fake) = open(&SimDisk::new(seed()), waiting(CommitWait::until(2, time)).0).await;
        let began = Instant::now();

        for _ in 0..10 {
            produce_log.produce(vec![message(0, "alone")]).await.unwrap();
        }

        assert!(began.elapsed() >= 10 * time);
    }
}

#[tokio::test]
async fn a_request_is_left_out_if_its_producer_goes_before_the_commit() {
    let (produce_log, fake) = open(&SimDisk::new(seed()), quick()).await;

    assert!(produce_log.produce(vec![message(0, "gone")]).now_or_never().is_none());
    produce_log.produce(vec![message(0, "stays")]).await.unwrap();

    produce_log.close(BOUND).await;
    assert_eq!(fake.payloads("orders", ID, 0), ["stays"]);
}

#[tokio::test]
async fn a_request_whose_producer_has_gone_keeps_its_room_and_a_close_waits_for_it() {
    let (disk, gate, mut options) = (SimDisk::new(seed()), Gate::new(), quick());
    (options.pending_bytes, options.produce_wait) = (10, Duration::from_millis(10));
    let (produce_log, fake) = open(&disk, options).await;
    disk.inject(Fault::hold(CallKind::SyncData, &gate).named(OWN_SEGMENT));
    let gone = spawn(&produce_log, vec![message(0, "gone")]);
    until("the held fsync", || gate.arrived() == 1).await;
    gone.abort();

    let refused = tokio::time::timeout(BOUND, produce_log.produce(vec![message(0, "next")])).await;
    let mut close = pin!(produce_log.close(BOUND));
    assert!(close.as_mut().now_or_never().is_none());
    gate.open();
    close.await;

    assert!(matches!(refused, Ok(Err(ProduceLogError::Full))), "{refused:?}");
    assert_eq!(fake.payloads("orders", ID, 0), ["gone"]);
    assert!(produce_log.is_drained().await.unwrap());
}

#[tokio::test]
async fn requests_keep_their_order_if_the_memory_fills_between_them() {
    let (mut options, policy) = waiting(CommitWait::default());
    options.memory_records = 8;
    let (produce_log, fake) = open(&SimDisk::new(seed()), options).await;

    together(&produce_log, (0..20).map(|n| message(n % 10, n.to_string()))).await;

    produce_log.close(BOUND).await;
    assert_eq!((policy.synced_records.lock().clone(), produce_log.backlog()), (vec![20], 0));
    for n in 0..10 {
        assert_eq!(fake.payloads("orders", ID, n), [n.to_string(), (n + 10).to_string()]);
    }
}

#[tokio::test]
async fn a_bad_request_fails_alone() {
    let (produce_log, fake) = open(&SimDisk::new(seed()), quick()).await;
    let bad = vec![message(0, "beside it"), Staged { topic: "".into(), ..message(0, "bad") }];

    let (bad, good) = tokio::join!(produce_log.produce(bad), produce_log.produce(vec![message(0, "good")]));

    assert!(bad.is_err() && good.is_ok(), "{bad:?} {good:?}");
    produce_log.close(BOUND).await;
    assert_eq!(fake.payloads("orders", ID, 0), ["good"]);
}

#[tokio::test]
async fn encrypted_and_plain_messages_of_one_request_come_back_after_a_crash() {
    let disk = SimDisk::new(seed());
    let topic = Arc::new(TopicSpec::new("orders", ID, 3, Arc::new(narad_codecs::Zstd::default())));
    let encrypted = |text| Staged { encrypt_for: Some(Arc::clone(&topic)), ..message(0, text) };
    let (produce_log, fake) = open(&disk, quick()).await;
    fake.set_topic(&topic);
    fake.set_unavailable(0, true);
    produce_log
        .produce(vec![message(0, "a"), encrypted("b"), message(0, "c"), encrypted("d")])
        .await
        .unwrap();

    let (produce_log, fake) = open(&disk.fork(), quick()).await;
    fake.set_topic(&topic);
    produce_log.close(BOUND).await;

    assert_eq!(fake.payloads("orders", ID, 0), ["a", "b", "c", "d"]);
}

#[tokio::test]
async fn a_slow_direct_commit_is_matched_with_its_own_message_in_a_shared_commit() {
    let (disk, gate) = (SimDisk::new(seed()), Gate::new());
    let (mut options, policy) = waiting(CommitWait::until(2, CommitWait::LONGEST));
    options.note_commits = true;
    let (produce_log, fake) = open(&disk, options.clone()).await;
    fake.answers_at_once();
    disk.inject(Fault::hold(CallKind::SyncData, &gate).named(SEGMENT));

    together(&produce_log, [message(0, "slow"), message(0, "logged first")]).await;
    until("the held fsync", || gate.arrived() == 1).await;
    let crashed = disk.fork();
    gate.open();

    assert_eq!(*policy.synced_records.lock(), [2]);
    for (produce_log, fake) in [(produce_log, fake), open(&crashed, options).await] {
        produce_log.close(BOUND).await;
        assert_eq!(fake.payloads("orders", ID, 0), ["slow", "logged first"]);
    }
}
