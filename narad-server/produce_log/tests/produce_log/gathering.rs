//! Lanes do not gather for a quiet topic, nor for a while after the producers have fallen silent.

use std::{sync::Arc, time::Duration};

use narad_core::{
    identity::Incarnation,
    internal::testkit::{CallKind, Fault, Gate, seed},
    plugin::{CommitWait, NextCommit, SyncDecision, SyncPolicy, Unsynced},
    runtime::{Runtime, RuntimeOptions},
    testkit::{ManualClock, SimDisk},
};
use narad_produce_log::ProduceLog;
use parking_lot::Mutex;

use crate::support::{Fake, ID, message, open_with, quick, spawn, until};

/// Makes the copy of a crowd `wait`, and lets `silence` pass on the clock meanwhile.
#[derive(Debug)]
struct Watcher {
    clock: Arc<ManualClock>,
    wait: Duration,
    silence: Duration,
    crowds: Mutex<Vec<usize>>,
}

impl SyncPolicy for Watcher {
    fn name(&self) -> &str {
        "watcher"
    }

    fn decide(&self, _: &Unsynced) -> SyncDecision {
        SyncDecision::Now
    }

    fn commit_wait(&self, commit: &NextCommit) -> CommitWait {
        if !commit.is_copy {
            return CommitWait::default();
        }
        self.crowds.lock().push(commit.crowd);
        if commit.crowd == 0 {
            return CommitWait::default();
        }
        self.clock.advance(self.silence);
        CommitWait::of(self.wait)
    }
}

struct Rig {
    produce_log: ProduceLog,
    fake: Arc<Fake>,
    policy: Arc<Watcher>,
    disk: SimDisk,
}

impl Rig {
    /// Returns a produce log whose next batch is a crowd.
    async fn new(wait_ms: u64, silence_ms: u64) -> Self {
        let (clock, mut runtime, mut options) =
            (Arc::new(ManualClock::new()), RuntimeOptions::default(), quick());
        let (disk, [wait, silence]) =
            (SimDisk::new(seed()), [wait_ms, silence_ms].map(Duration::from_millis));
        runtime.disk = Arc::new(disk.process());
        runtime.clock = clock.clone();
        let policy = Arc::new(Watcher { clock, wait, silence, crowds: Mutex::default() });
        options.sync = Some(policy.clone());
        let runtime = Runtime::new(runtime);
        let fake = Fake::new(&runtime);
        let rig = Self { produce_log: open_with(&runtime, &fake, options).await, fake, policy, disk };
        assert_eq!(rig.batch().await, 0);
        rig
    }

    /// Brings 8 messages to their partition, and returns the crowd that the policy was told.
    async fn batch(&self) -> usize {
        self.produce_log.produce(vec![message(0, "x"); 8]).await.unwrap();
        self.produce_log.clear_of(ID).await;
        self.policy.crowds.lock().pop().unwrap()
    }

    /// On a busy machine, the produce may still lack its answer when the lane looks.
    async fn until_it_stops_gathering(&self) {
        for _ in 0..100 {
            if self.batch().await == 0 {
                return;
            }
        }
        unreachable!("the lane still gathers");
    }
}

#[tokio::test]
async fn it_goes_on_while_the_producers_do() {
    let rig = Rig::new(5, 1).await;

    assert_eq!([rig.batch().await, rig.batch().await, rig.batch().await], [8; 3]);
}

#[tokio::test]
async fn it_stops_after_a_silence_and_begins_again_later() {
    let rig = Rig::new(5, 3).await;
    rig.until_it_stops_gathering().await;
    assert_eq!(rig.batch().await, 0);

    rig.policy.clock.advance(Duration::from_millis(50));

    assert_eq!([rig.batch().await, rig.batch().await], [0, 8]);
}

#[tokio::test]
async fn a_topic_that_is_not_read_keeps_its_leisure() {
    let rig = Rig::new(5, 3).await;
    rig.until_it_stops_gathering().await;
    rig.fake.answers_at_once();
    *rig.fake.next_leisure.lock() = Duration::from_secs(3600);

    rig.produce_log.produce(vec![message(0, "x"); 8]).await.unwrap();

    until("the leisure", || rig.fake.next_leisure.lock().is_zero()).await;
    assert_eq!(rig.produce_log.backlog(), 8);
}

#[tokio::test]
async fn two_producers_that_share_a_commit_are_enough_for_leisure() {
    let (rig, gate, next_gate) = (Rig::new(5, 1).await, Gate::new(), Gate::new());
    rig.disk.inject(Fault::hold(CallKind::SyncData, &gate).named("produce/*.log").at(1));
    let alone = spawn(&rig.produce_log, vec![message(0, "x"); 2]);
    until("the first fsync", || gate.arrived() == 1).await;
    rig.disk.inject(Fault::hold(CallKind::SyncData, &next_gate).named("produce/*.log").at(1));
    let _both = ["a", "b"].map(|payload| spawn(&rig.produce_log, vec![message(0, payload)]));
    tokio::task::yield_now().await;
    gate.open();
    alone.await.unwrap().unwrap();
    until("the first copy", || rig.produce_log.backlog() == 0).await;
    rig.fake.answers_at_once();
    *rig.fake.next_leisure.lock() = Duration::from_secs(3600);

    next_gate.open();

    until("the leisure", || rig.fake.next_leisure.lock().is_zero() && rig.produce_log.backlog() == 2).await;
    assert_eq!(*rig.policy.crowds.lock(), [0, 0]);
}

#[tokio::test]
async fn a_produce_that_waits_is_no_silence() {
    let (rig, gate) = (Rig::new(1000, 500).await, Gate::new());
    rig.produce_log.produce(vec![message(0, "x"); 8]).await.unwrap();
    until("the wait", || rig.policy.crowds.lock().len() == 1).await;
    rig.disk.inject(Fault::hold(CallKind::SyncData, &gate).named("produce/*.log").at(1));
    let slow = spawn(&rig.produce_log, vec![message(0, "x"); 8]);

    rig.produce_log.clear_of(ID).await;

    gate.open();
    slow.await.unwrap().unwrap();
    rig.produce_log.clear_of(ID).await;
    assert_eq!(rig.batch().await, 8);
}

#[tokio::test]
async fn a_quiet_topic_does_not_wait_for_the_crowd_of_another() {
    let (rig, id) = (Rig::new(5, 1).await, Incarnation::new(2));
    assert_eq!(rig.batch().await, 8);
    let mut other = message(0, "x");
    other.id = id;

    for _ in 0..2 {
        rig.produce_log.produce(vec![other.clone(); 8]).await.unwrap();
        rig.produce_log.clear_of(id).await;
    }

    assert_eq!(*rig.policy.crowds.lock(), [0, 8]);
}

#[tokio::test]
async fn one_batch_for_several_partitions_leaves_its_topic_quiet() {
    let (rig, id) = (Rig::new(5, 1).await, Incarnation::new(2));
    let mut batch = Vec::from_iter((0..8).map(|number| message(number % 2, "x")));
    batch.iter_mut().for_each(|message| message.id = id);

    rig.produce_log.produce(batch).await.unwrap();
    rig.produce_log.clear_of(id).await;

    assert_eq!(*rig.policy.crowds.lock(), [0, 0]);
}
