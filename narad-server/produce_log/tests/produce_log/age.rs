//! Finished messages leave the files of the produce log by age, however few others come.

use std::{sync::Arc, time::Duration};

use narad_core::{
    internal::testkit::seed,
    runtime::{Runtime, RuntimeOptions},
    testkit::{ManualClock, SimDisk},
};
use narad_produce_log::{ProduceLog, Staged};
use tokio::time::{advance, pause, resume};

use crate::support::{BOUND, CHECKPOINT, Fake, ID, PRODUCE_LOG, message, open_with, quick, texts, until};

const HOUR: Duration = Duration::from_secs(3600);
const SECRET: &str = "the address of a customer";

struct Bed {
    disk: SimDisk,
    clock: ManualClock,
    fake: Arc<Fake>,
    produce_log: ProduceLog,
}

impl Bed {
    async fn new() -> Self {
        let clock = ManualClock::new();
        Self::on(SimDisk::with_clock(seed(), Arc::new(clock.clone())), clock).await
    }

    async fn on(disk: SimDisk, clock: ManualClock) -> Self {
        Self::parking_after(disk, clock, Duration::from_millis(20)).await
    }

    async fn parking_after(disk: SimDisk, clock: ManualClock, park_after: Duration) -> Self {
        let mut options = RuntimeOptions::default();
        options.disk = Arc::new(disk.process());
        options.clock = Arc::new(clock.clone());
        let runtime = Runtime::new(options);
        let fake = Fake::new(&runtime);
        let mut options = quick();
        options.park_after = park_after;
        options.prepare_segments = false;
        Self { produce_log: open_with(&runtime, &fake, options).await, disk, clock, fake }
    }

    /// Produces a message, and waits until the checkpoint has passed it.
    async fn send(&self, message: Staged) {
        let before = self.disk.contents(CHECKPOINT);
        self.produce_log.produce(vec![message]).await.unwrap();
        until("the checkpoint", || self.disk.contents(CHECKPOINT) != before).await;
        self.produce_log.sync_checkpoint().await.unwrap();
    }

    /// Moves the clock and the timers of tokio.
    async fn pass(&self, time: Duration) {
        self.clock.advance(time);
        pause();
        advance(time).await;
        resume();
    }

    fn has_secret(&self) -> bool {
        let files = self.disk.paths().into_iter().filter(|path| path.starts_with(PRODUCE_LOG));
        files
            .filter_map(|path| self.disk.contents(path))
            .any(|bytes| String::from_utf8_lossy(&bytes).contains(SECRET))
    }
}

#[tokio::test]
async fn cp_49_an_idle_log_deletes_its_last_segment_also_after_a_restart() {
    for restarts in [false, true] {
        let mut bed = Bed::new().await;
        bed.send(message(0, SECRET)).await;
        if restarts {
            bed.produce_log.close(BOUND).await;
            bed = Bed::on(bed.disk, bed.clock).await;
            tokio::task::yield_now().await;
        }
        assert!(bed.has_secret());

        bed.pass(2 * HOUR).await;

        until("the deletion", || !bed.has_secret()).await;
        bed.send(message(0, "next")).await;
        bed.produce_log.close(BOUND).await;
        assert_eq!(bed.fake.payloads("orders", ID, 0), [SECRET, "next"]);
    }
}

#[tokio::test]
async fn cp_49_a_message_that_waits_keeps_no_much_older_one() {
    let clock = ManualClock::new();
    let disk = SimDisk::with_clock(seed(), Arc::new(clock.clone()));
    let bed = Bed::parking_after(disk, clock, 100 * HOUR).await;
    bed.fake.set_unavailable(1, true);
    bed.send(message(0, SECRET)).await;

    bed.clock.advance(2 * HOUR);
    bed.produce_log.produce(vec![message(1, "waits")]).await.unwrap();
    bed.produce_log.sync_checkpoint().await.unwrap();

    assert!(!bed.has_secret());
    bed.fake.set_unavailable(1, false);
    assert_eq!(texts(&bed.fake.wait_for("orders", ID, 1, 1).await), ["waits"]);
}

#[tokio::test]
async fn cp_49_a_parked_message_keeps_no_copy_of_another_one() {
    let bed = Bed::new().await;
    for (partition, payload) in [(0, "stuck"), (1, SECRET)] {
        bed.fake.set_unavailable(partition, true);
        bed.send(message(partition, payload)).await;
    }
    bed.fake.set_unavailable(1, false);
    until("the dispatch", || bed.produce_log.backlog() == 1).await;
    bed.produce_log.sync_checkpoint().await.unwrap();

    bed.pass(2 * HOUR).await;

    until("the deletion", || !bed.has_secret()).await;
    bed.disk.power_loss();
    let bed = Bed::on(bed.disk, bed.clock).await;
    assert_eq!(texts(&bed.fake.wait_for("orders", ID, 0, 1).await), ["stuck"]);
}
