//! Under load, small requests that arrive together go to the produce log as one batch.
//!
//! The tests run on one thread, so an open bundle stays open until the test awaits something.

use std::{sync::Arc, thread, time::Duration};

use futures_util::{
    FutureExt,
    future::{BoxFuture, join_all, try_join_all},
};
use narad_core::{
    internal::testkit::{CallKind, Failure, Fault, Gate, seed},
    runtime::{Runtime, RuntimeOptions},
    testkit::{ManualClock, SimDisk},
};
use narad_produce_log::{ProduceLog, ProduceLogError, ProduceLogOptions, spans};
use opentelemetry::{Context, trace::TraceContextExt};
use tokio::{task::yield_now, time::timeout};

use crate::support::{BOUND, Fake, ID, SEGMENT, message, open_with, quick, until};

const SEGMENTS: &str = "produce/*.log";
/// In this time, the log would begin a commit.
const MOMENT: Duration = Duration::from_millis(10);

type Produce<'a> = BoxFuture<'a, Result<(), ProduceLogError>>;

struct Rig {
    produce_log: ProduceLog,
    fake: Arc<Fake>,
    clock: ManualClock,
    disk: SimDisk,
}

impl Rig {
    /// Returns a produce log whose last commit had so many requests, all for partition 1.
    async fn after(requests: usize) -> Self {
        Self::new(requests, |_| {}).await
    }

    async fn new(requests: usize, change: fn(&mut ProduceLogOptions)) -> Self {
        let (disk, clock, mut runtime) =
            (SimDisk::new(seed()), ManualClock::new(), RuntimeOptions::default());
        (runtime.disk, runtime.clock) = (Arc::new(disk.process()), Arc::new(clock.clone()));
        let (runtime, mut options) = (Runtime::new(runtime), quick());
        options.direct = false;
        change(&mut options);
        let fake = Fake::new(&runtime);
        let rig = Self { produce_log: open_with(&runtime, &fake, options).await, fake, clock, disk };
        let (gate, mut all) = (rig.hold(), vec![rig.begin(1, "x")]);
        gate.wait_for(1);
        all.extend((0..requests).map(|_| rig.begin(1, "x")));
        gate.open();
        try_join_all(all).await.unwrap();
        until("empty lanes", || rig.produce_log.backlog() == 0).await;
        rig
    }

    /// Holds the next fsync of the produce log.
    fn hold(&self) -> Gate {
        let gate = Gate::new();
        self.disk.inject(Fault::hold(CallKind::SyncData, &gate).named(SEGMENTS).at(1));
        gate
    }

    fn begin(&self, partition: u32, payload: &str) -> Produce<'_> {
        let mut produce = self.produce_log.produce(vec![message(partition, payload)]).boxed();
        assert!(produce.as_mut().now_or_never().is_none());
        produce
    }

    /// Sends three requests before any other task runs. Returns how many fsyncs they take.
    async fn fsyncs_of_three(&self) -> usize {
        let (before, gate, mut all) =
            (self.disk.count_on(CallKind::SyncData, SEGMENTS), self.hold(), Vec::new());
        for payload in ["a", "b", "c"] {
            all.push(self.begin(0, payload));
            thread::sleep(MOMENT);
        }
        gate.open();
        try_join_all(all).await.unwrap();
        self.disk.count_on(CallKind::SyncData, SEGMENTS) - before
    }

    async fn stored(&self) -> Vec<String> {
        self.produce_log.close(BOUND).await;
        self.fake.payloads("orders", ID, 0)
    }
}

#[tokio::test]
async fn a_burst_shares_one_fsync_and_keeps_its_order() {
    let rig = Rig::after(8).await;

    assert_eq!(rig.fsyncs_of_three().await, 1);
    assert_eq!(rig.stored().await, ["a", "b", "c"]);
}

#[tokio::test]
async fn one_small_commit_does_not_end_a_crowd() {
    let rig = Rig::after(32).await;
    rig.begin(1, "x").await.unwrap();

    assert_eq!(rig.fsyncs_of_three().await, 1);
}

#[tokio::test]
async fn without_a_crowd_a_request_leaves_at_once() {
    let rig = Rig::after(8).await;
    rig.begin(1, "x").await.unwrap();

    let (gate, produce) = (rig.hold(), rig.begin(0, "a"));
    gate.wait_for(1);
    gate.open();

    produce.await.unwrap();
    assert_eq!(rig.stored().await, ["a"]);
}

#[tokio::test]
async fn a_full_bundle_leaves_at_once_and_has_no_answer_before_its_fsync() {
    let rig = Rig::after(8).await;

    let (gate, mut all) = (rig.hold(), Vec::from_iter((0..22).map(|_| rig.begin(0, "a"))));
    gate.wait_for(1);
    tokio::time::sleep(MOMENT).await;

    assert!(all.iter_mut().all(|produce| produce.now_or_never().is_none()));
    gate.open();
    try_join_all(all).await.unwrap();
    assert_eq!(rig.stored().await.len(), 22);
}

#[tokio::test]
async fn a_bundle_grows_with_the_crowd_up_to_a_limit() {
    for (crowd, full) in [(8, 22), (100, 50), (280, 128)] {
        let rig = Rig::after(crowd).await;

        let (gate, mut all) = (rig.hold(), Vec::from_iter((1..full).map(|_| rig.begin(0, "a"))));
        thread::sleep(MOMENT);
        assert_eq!(gate.arrived(), 0);
        all.push(rig.begin(0, "a"));
        gate.wait_for(1);

        gate.open();
        try_join_all(all).await.unwrap();
    }
}

#[tokio::test]
async fn a_bundle_waits_while_it_grows_but_not_for_long() {
    for (each_takes, fsyncs) in [(Duration::ZERO, 0), (Duration::from_millis(1), 1)] {
        let rig = Rig::after(8).await;
        let (gate, mut all) = (rig.hold(), Vec::new());

        for _ in 0..8 {
            all.push(rig.begin(0, "a"));
            rig.clock.advance(each_takes);
            yield_now().await;
        }
        gate.wait_for(fsyncs);
        thread::sleep(MOMENT);

        assert_eq!(gate.arrived(), fsyncs);
        gate.open();
        try_join_all(all).await.unwrap();
    }
}

#[tokio::test]
async fn a_large_request_leaves_at_once_behind_the_open_bundle() {
    let (rig, large) = (Rig::after(8).await, "x".repeat(5000));

    let (gate, both) = (rig.hold(), [rig.begin(0, "a"), rig.begin(0, &large)]);
    gate.wait_for(1);
    gate.open();

    try_join_all(both).await.unwrap();
    assert_eq!(rig.stored().await, ["a", &large]);
}

#[tokio::test]
async fn each_producer_learns_that_its_bundle_has_failed() {
    let rig = Rig::after(8).await;
    rig.disk.inject(Fault::fail(CallKind::Write, Failure::NoSpace).named(SEGMENTS).at(1));

    let answers = join_all([rig.begin(0, "a"), rig.begin(0, "b")]).await;
    rig.begin(0, "c").await.unwrap();

    assert!(answers.iter().all(|answer| matches!(answer, Err(ProduceLogError::DiskFull(_)))), "{answers:?}");
    assert_eq!(rig.stored().await, ["c"]);
}

#[tokio::test]
async fn a_bundle_is_left_out_only_if_all_its_producers_have_gone() {
    let rig = Rig::after(32).await;
    let (gate, first) = (rig.hold(), rig.begin(1, &"x".repeat(5000)));
    gate.wait_for(1);

    let gone = [rig.begin(0, "a"), rig.begin(0, "b")];
    let between = rig.begin(1, &"x".repeat(5000));
    let (also_gone, stays) = (rig.begin(0, "c"), rig.begin(0, "d"));
    drop((gone, also_gone));
    gate.open();

    try_join_all([first, between, stays]).await.unwrap();
    assert_eq!(rig.stored().await, ["c", "d"]);
}

#[tokio::test]
async fn a_close_waits_for_the_open_bundle() {
    let rig = Rig::after(8).await;
    let both = [rig.begin(0, "a"), rig.begin(0, "b")];

    assert_eq!(rig.stored().await, ["a", "b"]);
    try_join_all(both).await.unwrap();
}

#[test]
fn a_bundle_leaves_even_if_the_runtime_of_the_lanes_has_ended() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let rig = runtime().block_on(Rig::after(8));

    let answer =
        runtime().block_on(async { timeout(BOUND, rig.produce_log.produce(vec![message(0, "a")])).await });

    assert!(matches!(answer, Ok(Ok(()))), "{answer:?}");
}

#[tokio::test]
async fn traced_requests_share_a_bundle_with_others_and_keep_their_order() {
    let (rig, traceparent) = (Rig::after(8).await, format!("00-{:032}-{:016}-01", 1, 2));
    let trace = Context::new().with_remote_span_context(spans::remote(&traceparent, None).unwrap());
    let before = rig.disk.count_on(CallKind::SyncData, SEGMENTS);

    let begin = |payload: &str| {
        let _in_trace = payload.starts_with("traced").then(|| trace.clone().attach());
        rig.begin(0, payload)
    };
    let payloads = ["a", "traced 1", "traced 2", "b", "traced 3", "c"];
    try_join_all(payloads.map(begin)).await.unwrap();

    assert_eq!(rig.disk.count_on(CallKind::SyncData, SEGMENTS), before + 1);
    assert_eq!(rig.stored().await, payloads);
}

#[tokio::test]
async fn a_slow_direct_commit_is_not_taken_for_a_message_of_the_open_bundle() {
    let rig = Rig::new(8, |options| (options.direct, options.direct_patience) = (true, MOMENT * 20)).await;
    let gate = Gate::new();
    rig.fake.answers_at_once();
    _ = rig.fake.log("orders", ID, 0);
    rig.disk.inject(Fault::hold(CallKind::SyncData, &gate).named(SEGMENT).at(1));
    let slow = rig.begin(0, "slow");
    gate.wait_for(1);
    tokio::time::sleep(MOMENT * 21).await;

    try_join_all([rig.begin(0, "a"), slow]).await.unwrap();
    gate.open();

    assert_eq!(rig.stored().await, ["slow", "a"]);
}

#[tokio::test]
async fn each_request_of_a_bundle_keeps_its_room() {
    let rig = Rig::new(8, |options| (options.pending_bytes, options.produce_wait) = (1000, MOMENT)).await;
    let (gate, payload) = (rig.hold(), "x".repeat(400));
    let both = [rig.begin(0, &payload), rig.begin(0, &payload)];

    let third = timeout(BOUND, rig.produce_log.produce(vec![message(0, payload)])).await;
    gate.open();

    assert!(matches!(third, Ok(Err(ProduceLogError::Full))), "{third:?}");
    try_join_all(both).await.unwrap();
}

#[tokio::test]
async fn a_small_bundle_gives_its_lane_leisure_like_any_shared_commit() {
    let rig = Rig::after(8).await;
    rig.fake.answers_at_once();
    *rig.fake.next_leisure.lock() = BOUND;

    try_join_all([rig.begin(0, "a"), rig.begin(0, "b")]).await.unwrap();

    until("the leisure", || rig.fake.next_leisure.lock().is_zero()).await;
    assert_eq!(rig.stored().await, ["a", "b"]);
}
