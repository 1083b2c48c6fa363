//! Shared setup of the shuttle tests: the schedule search, and a log on a simulated disk.

use std::{path::Path, sync::Arc};

use shuttle::{
    Config, Runner,
    scheduler::{PctScheduler, RandomScheduler, ReplayScheduler},
};

use crate::{
    format::{Batch, Offset},
    log::{Log, LogOptions},
    runtime::{Runtime, RuntimeOptions},
    testkit::{self, ManualClock, SeedGuard, SimDisk, Verbatim},
};

/// The number of preemptions in a low-preemption (PCT) schedule.
const PREEMPTIONS: usize = 3;

/// Runs the model under `schedules` schedules, or under the one in `NARAD_SCHEDULE`.
pub(super) fn explore(schedules: usize, model: impl Fn() + Send + Sync + 'static) {
    let mut config = Config::new();
    // The engine's stack frames need more than shuttle's default stack.
    config.stack_size = 1 << 20;
    config.silence_warnings = true;
    if let Ok(schedule) = std::env::var("NARAD_SCHEDULE") {
        Runner::new(ReplayScheduler::new_from_encoded(&schedule), config).run(model);
        return;
    }
    let factor = std::env::var("NARAD_SCHEDULES").map_or(1, |factor| factor.parse().unwrap());
    let seed = SeedGuard::new(testkit::seed());
    let (model, half) = (Arc::new(model), (schedules * factor).div_ceil(2));
    let again = Arc::clone(&model);
    let random = RandomScheduler::new_from_seed(seed.get(), half);
    Runner::new(random, config.clone()).run(move || model());
    let few = PctScheduler::new_from_seed(seed.get(), PREEMPTIONS, half);
    Runner::new(few, config).run(move || again());
}

/// A log on a simulated disk.
pub(super) struct Rig {
    pub(super) disk: SimDisk,
    pub(super) runtime: Runtime,
    pub(super) log: Log,
}

impl Rig {
    /// A log with `workers` workers. With none, background work runs in the thread that causes it.
    pub(super) fn new(workers: usize) -> Self {
        Self::with(workers, options())
    }

    pub(super) fn with(workers: usize, options: LogOptions) -> Self {
        let clock = Arc::new(ManualClock::new());
        // The seed comes from the schedule, so a repeated schedule gets the same disk.
        let disk = SimDisk::with_clock(0, Arc::clone(&clock) as _);
        let runtime = if workers == 0 {
            Runtime::driven_by_hand(Arc::new(disk.clone()), clock)
        } else {
            let disk = Arc::new(disk.clone());
            Runtime::new(RuntimeOptions { disk, clock, workers, ..RuntimeOptions::default() })
        };
        let log = Log::open(&runtime, Path::new("/data/p00000"), options).unwrap();
        Self { disk, runtime, log }
    }

    /// Returns every record from the oldest to the watermark, and checks that all are readable.
    pub(super) fn visible(&self) -> Vec<String> {
        let found = self.log.read_batch(self.log.oldest_offset(), 100, 1 << 20).unwrap();
        assert_eq!(found.next, self.log.high_watermark());
        found.records.iter().map(|record| text(&record.payload)).collect()
    }
}

pub(super) fn options() -> LogOptions {
    let mut options = LogOptions::new("modelled", Arc::new(Verbatim));
    // As in a store. A model counts descriptors.
    options.lock_dir = false;
    options
}

pub(super) fn record(payload: &str) -> Batch {
    Batch::of(b"", payload.as_bytes())
}

pub(super) fn offset(value: u32) -> Offset {
    Offset::from(value)
}

pub(super) fn text(payload: &[u8]) -> String {
    String::from_utf8(payload.to_vec()).unwrap()
}
