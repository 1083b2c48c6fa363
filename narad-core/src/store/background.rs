//! The store's background threads. One writes consumer positions, one maintains the open logs, one applies retention to
//! the closed ones, and one compacts logs and passes samples to codecs. So a slow recovery or a long pass delays neither positions nor a
//! reopening. A fifth thread touches no file and replaces threads that hang.
//!
//! A thread holds only a weak reference to the store, so the threads do not keep it open.

use std::{
    sync::{Arc, Weak},
    thread::JoinHandle,
    time::Duration,
};

use parking_lot::{Condvar, Mutex};

use super::{Inner, cold_walk, consumer_state::TICK, maintenance};
use crate::{Error, Result};

/// The longest sleep of a thread. Bounded, so that a thread ends soon after its store is dropped.
const LONGEST_SLEEP: Duration = Duration::from_secs(60);
/// A thread that has shown no progress for this long counts as hung.
const HANGS_AFTER: Duration = Duration::from_secs(60);
/// How often to look for hung threads.
const WATCH_INTERVAL: Duration = Duration::from_secs(15);
/// The maximum number of hung threads that are replaced. Beyond that, the disk is considered dead, and this is logged.
const MOST_REPLACED: u64 = 16;

/// The progress of the threads that may hang.
#[derive(Debug, Default)]
pub(super) struct Beats {
    positions: Beat,
    pub(super) reaper: Beat,
    pub(super) cold_walk: Beat,
    /// Also that of compaction, which has the same thread.
    pub(super) maintenance: Beat,
}

/// When the thread last showed progress. `None` while it rests.
#[derive(Debug, Default)]
pub(super) struct Beat(Mutex<Option<Duration>>);

impl Beat {
    pub(super) fn at_work(&self, now: Duration) {
        *self.0.lock() = Some(now);
    }

    pub(super) fn rests(&self) {
        *self.0.lock() = None;
    }

    fn hangs(&self, now: Duration) -> bool {
        self.0.lock().is_some_and(|seen| now.saturating_sub(seen) > HANGS_AFTER)
    }
}

/// The repeated work of a thread.
#[derive(Debug, Clone, Copy)]
struct Job {
    name: &'static str,
    /// Does the work that is due, and returns the time until more is due.
    step: fn(&Inner, Duration) -> Duration,
    /// True if the step is due as soon as a position has moved.
    heeds_positions: bool,
    /// Where the thread reports progress, if its step may hang and the thread may have to be replaced.
    beat: Option<fn(&Inner) -> &Beat>,
}

const JOBS: [Job; 5] = [
    Job {
        name: "narad-positions",
        step: write_positions,
        heeds_positions: true,
        beat: Some(|store| &store.beats.positions),
    },
    Job { name: "narad-reaper", step: reap, heeds_positions: false, beat: Some(|store| &store.beats.reaper) },
    Job {
        name: "narad-cold-walk",
        step: walk,
        heeds_positions: false,
        beat: Some(|store| &store.beats.cold_walk),
    },
    Job {
        name: "narad-maintain",
        step: maintain,
        heeds_positions: false,
        beat: Some(|store| &store.beats.maintenance),
    },
    Job { name: "narad-watch", step: watch, heeds_positions: false, beat: None },
];

fn write_positions(store: &Inner, now: Duration) -> Duration {
    store.beats.positions.at_work(now);
    let (due, _) = store.committer.pass(store, now, false);
    store.beats.positions.rests();
    due.map_or(LONGEST_SLEEP, |due| due.saturating_sub(now))
}

fn reap(store: &Inner, now: Duration) -> Duration {
    store.reaper.step(store, now).saturating_sub(now)
}

fn walk(store: &Inner, now: Duration) -> Duration {
    cold_walk::step(store, now).map_or(LONGEST_SLEEP, |due| due.saturating_sub(now))
}

fn maintain(store: &Inner, now: Duration) -> Duration {
    maintenance::step(store, now).min(store.compactor.step(store, now)).saturating_sub(store.now())
}

fn watch(store: &Inner, now: Duration) -> Duration {
    store.background.replace_those_that_hang(store, now);
    WATCH_INTERVAL
}

/// The threads, and the signal that wakes them.
#[derive(Debug, Default)]
pub(super) struct Background {
    threads: Mutex<Threads>,
    signal: Arc<Signal>,
}

#[derive(Debug, Default)]
struct Threads {
    store: Weak<Inner>,
    /// In the order of [`JOBS`].
    running: Vec<JoinHandle<()>>,
    replaced: u64,
}

#[derive(Debug, Default)]
struct Signal {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    stop: bool,
    /// True if a position has moved since the committer's last pass.
    moved: bool,
    /// For each job, the number of its current thread. The first has 0, and each replacement a higher one.
    numbers: [u64; JOBS.len()],
}

impl Background {
    /// Starts the threads if they do not run yet.
    pub(super) fn start(&self, store: &Arc<Inner>) -> Result<()> {
        let mut threads = self.threads.lock();
        if !threads.running.is_empty() {
            return Ok(());
        }
        threads.store = Arc::downgrade(store);
        for job in 0..JOBS.len() {
            let thread = self.spawn(&threads.store, job, 0)?;
            threads.running.push(thread);
        }
        Ok(())
    }

    fn spawn(&self, store: &Weak<Inner>, index: usize, number: u64) -> Result<JoinHandle<()>> {
        let job = JOBS.get(index).copied().ok_or(Error::Internal { what: "a thread without a job" })?;
        let (store, signal) = (store.clone(), self.signal.clone());
        let run = move || {
            let mut wait = Duration::ZERO;
            while signal.sleep(wait, job.heeds_positions) && signal.is_current(index, number) {
                let Some(store) = store.upgrade() else { return };
                wait = (job.step)(&store, store.now());
            }
        };
        let spawned = std::thread::Builder::new().name(job.name.to_owned()).spawn(run);
        spawned.map_err(|error| Error::io("spawn", job.name, error))
    }

    /// Replaces threads that hang or have panicked. A hung thread ends when its step returns.
    pub(super) fn replace_those_that_hang(&self, store: &Inner, now: Duration) {
        let mut threads = self.threads.lock();
        for (index, job) in JOBS.iter().enumerate().take(threads.running.len()) {
            let Some(beat) = job.beat.map(|beat| beat(store)).filter(|beat| beat.hangs(now)) else {
                continue;
            };
            if threads.replaced >= MOST_REPLACED {
                tracing::error!(thread = job.name, "it hangs, as those before it; not starting another");
                continue;
            }
            tracing::error!(thread = job.name, "it has not moved for a minute; another takes its place");
            let number = threads.replaced + 1;
            match self.spawn(&threads.store, index, number) {
                Ok(thread) => {
                    self.signal.replace(index, number);
                    threads.running.splice(index..=index, [thread]).for_each(drop);
                    threads.replaced += 1;
                    beat.rests();
                    store.counts.lock().reaper_restarts += 1;
                }
                Err(error) => tracing::error!(thread = job.name, %error, "could not start another"),
            }
        }
    }

    /// Wakes the committer because a position has moved.
    pub(super) fn position_moved(&self) {
        if !std::mem::replace(&mut self.signal.state.lock().moved, true) {
            self.signal.changed.notify_all();
        }
    }

    /// Stops the threads and waits for them, except those that were replaced.
    pub(super) fn stop(&self) {
        self.signal.stop();
        let me = std::thread::current().id();
        let running = std::mem::take(&mut self.threads.lock().running);
        for handle in running.into_iter().filter(|handle| handle.thread().id() != me) {
            if handle.join().is_err() {
                tracing::error!("a background thread of the store had panicked");
            }
        }
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        self.signal.stop();
    }
}

impl Signal {
    fn stop(&self) {
        self.state.lock().stop = true;
        self.changed.notify_all();
    }

    /// Sleeps for `wait`, or less when `positions` is set and a position moves. Returns false when the thread must end.
    fn sleep(&self, wait: Duration, positions: bool) -> bool {
        let mut state = self.state.lock();
        let woken = |state: &State| state.stop || (positions && state.moved);
        self.changed.wait_while_for(&mut state, |state| !woken(state), wait.min(LONGEST_SLEEP));
        // Positions that move within one tick share a write. A `wait` of zero follows a pass that took a whole tick.
        if positions && std::mem::take(&mut state.moved) && !state.stop && !wait.is_zero() {
            self.changed.wait_while_for(&mut state, |state| !state.stop, TICK);
            state.moved = false;
        }
        !state.stop
    }

    fn replace(&self, index: usize, number: u64) {
        if let Some(current) = self.state.lock().numbers.get_mut(index) {
            *current = number;
        }
    }

    fn is_current(&self, index: usize, number: u64) -> bool {
        // A replacement may start before its number is stored here.
        self.state.lock().numbers.get(index).is_some_and(|&current| current <= number)
    }
}
