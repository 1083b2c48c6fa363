//! Says when a checkpoint is due, and when commits must wait for one. Tries again each second what has failed.
//!
//! A journal has one timer, and none while it is idle.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use super::{
    Shared,
    checkpoint::{Round, SLOW},
};
use crate::{
    error::{Error, Result},
    runtime::{Due, TimerEntry},
    sync::atomic::Ordering,
};

/// How often the journal looks at what waits, hangs or has failed.
const TICK: Duration = Duration::from_secs(1);
/// A checkpoint begins when the journal has taken the free space divided by this, but not below `LEAST_BYTES`.
const SHARE: u64 = 16;
const LEAST_BYTES: u64 = 1 << 20;

/// Sizes are those of entries with their bookkeeping, and times are monotonic.
#[derive(Default)]
pub(super) struct Plan {
    /// The size at which a checkpoint begins.
    limit: u64,
    /// All that was written, and the part of it that a checkpoint has passed.
    pub(super) written: u64,
    passed: u64,
    /// What the last checkpoint has written again for stuck logs.
    apart: u64,
    /// When the first entry came that no checkpoint has passed.
    pub(super) since: Option<Duration>,
    /// True if the disk is full, so that a checkpoint should free what it can.
    is_urgent: bool,
    /// Checkpoints do not wait for their time until they have passed this much.
    must_pass: u64,
    /// Why the last checkpoint has failed, and when the next may begin.
    setback: Option<(Error, Duration)>,
    pub(super) is_running: bool,
    pub(super) round: Option<Arc<Round>>,
    /// Why the last write has failed.
    pub(super) failure: Option<Error>,
    is_reopening: bool,
    wants_tick: bool,
    is_stopped: bool,
    armed: Option<TimerEntry>,
}

impl Plan {
    /// The entries of stuck logs count apart, up to the same bound, so that other logs go on.
    fn load(&self) -> u64 {
        self.written - self.passed + self.apart.saturating_sub(self.bound())
    }

    fn bound(&self) -> u64 {
        self.limit.saturating_mul(2)
    }

    /// Returns when the next checkpoint is due; `None` while one runs, or if there is nothing to pass.
    fn due_at(&self, interval: Duration) -> Option<Duration> {
        let since = self.since.filter(|_| !self.is_running && !self.is_stopped)?;
        let is_due = self.is_urgent
            || self.passed < self.must_pass
            || self.written - self.passed >= self.limit
            || self.load() >= self.bound();
        let at = if is_due { since } else { since.saturating_add(interval) };
        Some(self.setback.as_ref().map_or(at, |(_, retry_at)| at.max(*retry_at)))
    }

    /// Returns the error for a commit that has waited for room in vain.
    pub(super) fn no_room(&self) -> Error {
        match &self.setback {
            Some((error, _)) if error.is_disk_full() => error.clone(),
            _ => Error::BufferFull { bytes: self.load(), limit: self.bound() },
        }
    }
}

impl Due for Shared {
    fn due(self: Arc<Self>) {
        let now = self.now();
        let (round, reopens) = self.change_plan(|plan| {
            plan.armed.take_if(|entry| entry.at <= now);
            plan.wants_tick = false;
            let reopens = matches!(plan.failure, Some(Error::Poisoned { .. })) && !plan.is_reopening;
            plan.is_reopening |= reopens;
            (plan.round.clone(), reopens)
        });
        if reopens {
            let journal = Arc::clone(&self);
            self.log.runtime.spawn(&self.log.group, move || journal.reopen());
        }
        round.inspect(|round| self.pass_slow_flushes(round));
        let stuck = self.accounts.lock().stuck();
        if !stuck.is_empty() {
            self.watch();
        }
        stuck.iter().filter(|log| !log.hangs()).for_each(|log| log.flush_on_worker(log.high_watermark()));
        self.checkpoint_if_due();
        self.release();
    }
}

impl Shared {
    /// Changes the plan, and sets the timer and `is_full` accordingly.
    pub(super) fn change_plan<T>(&self, change: impl FnOnce(&mut Plan) -> T) -> T {
        let mut plan = self.plan.lock();
        let outcome = change(&mut plan);
        let is_full = plan.load() >= plan.bound();
        self.is_full.store(is_full, Ordering::SeqCst);
        let is_poisoned = matches!(plan.failure, Some(Error::Poisoned { .. }));
        let ticks = (plan.wants_tick || plan.is_running || is_poisoned) && !plan.is_stopped;
        let tick = ticks.then(|| self.now() + if is_full && plan.is_running { SLOW / 2 } else { TICK });
        let wanted = plan.due_at(self.options.interval).into_iter().chain(tick).min();
        if let Some(other) = plan.armed.take_if(|entry| wanted.is_none_or(|at| at < entry.at)) {
            self.log.runtime.cancel(other);
        }
        if let (Some(at), None) = (wanted, plan.armed) {
            plan.armed = Some(self.log.runtime.schedule(at, self.me.clone() as Weak<dyn Due>));
        }
        outcome
    }

    /// `recovered` is the size of the entries that the open has found. They never keep commits out: their logs are about
    /// to open.
    pub(super) fn begin_plan(&self, recovered: u64) {
        let limit = self.measure_limit();
        self.change_plan(|plan| {
            plan.limit = limit;
            plan.written = recovered.min(limit.saturating_sub(1));
            plan.since = (recovered > 0).then(|| self.now());
        });
    }

    /// Otherwise entries that no log needs could fill a small volume. Blocks.
    fn measure_limit(&self) -> u64 {
        let available = self.log.runtime.disk().available_bytes(&self.log.dir).unwrap_or(u64::MAX);
        self.options.bytes.clamp(1, (available / SHARE).max(LEAST_BYTES))
    }

    /// Notes the outcome of a write, or that entries have become useless. A checkpoint follows if it has a weight.
    pub(in crate::log) fn note_write(&self, outcome: Result<u64, &Error>) {
        self.change_plan(|plan| {
            plan.failure = outcome.err().cloned();
            plan.is_urgent |= outcome.is_err_and(Error::is_disk_full);
            self.add(plan, outcome.unwrap_or(0));
        });
    }

    /// Makes sure that a checkpoint follows, because no log needs some entries any more.
    pub(super) fn note_waste(&self) {
        self.change_plan(|plan| {
            if plan.load() >= plan.bound() {
                plan.setback = None;
            }
            self.add(plan, 1);
        });
    }

    /// Makes a checkpoint follow at once, because it can free room on a full disk.
    pub(super) fn free_soon(&self) {
        self.change_plan(|plan| {
            self.add(plan, 1);
            plan.must_pass = plan.written;
        });
    }

    fn add(&self, plan: &mut Plan, weight: u64) {
        if weight > 0 {
            plan.written += weight;
            plan.since.get_or_insert_with(|| self.now());
        }
    }

    /// Notes the end of a checkpoint that began at `began`, with all that was `written` by then. On success, it has
    /// written so much again.
    pub(super) fn note_checkpoint(&self, (began, written): (Duration, u64), outcome: Result<u64, &Error>) {
        let limit = self.measure_limit();
        self.change_plan(|plan| {
            plan.limit = limit;
            plan.is_urgent = false;
            plan.setback = outcome.err().map(|error| (error.clone(), self.now() + TICK));
            if let Ok(apart) = outcome {
                plan.apart = apart;
                plan.passed = plan.passed.max(written);
                plan.since = (plan.written > plan.passed || plan.load() >= plan.bound()).then_some(began);
            }
            if plan.load() >= plan.bound() && plan.written == plan.passed {
                // Only stuck logs fill the journal, and another checkpoint would not change that.
                plan.setback = Some((plan.no_room(), self.now() + self.options.interval));
            }
        });
    }

    /// Makes the timer look at held commits and stuck logs within a second.
    pub(super) fn watch(&self) {
        self.change_plan(|plan| plan.wants_tick = true);
    }

    /// Starts a checkpoint on a worker if one is due.
    pub(in crate::log) fn checkpoint_if_due(&self) {
        let is_due = |plan: &Plan| plan.due_at(self.options.interval).is_some_and(|at| at <= self.now());
        if is_due(&self.plan.lock())
            && self.change_plan(|plan| is_due(plan) && !std::mem::replace(&mut plan.is_running, true))
            && let Some(journal) = self.me.upgrade()
        {
            self.log.runtime.spawn(&self.checkpointers, move || journal.run_checkpoint());
        }
    }

    fn reopen(&self) {
        let outcome = self.log.reopen();
        if let Err(error) = &outcome {
            tracing::error!(journal = %self.log.dir.display(), %error, "the journal could not be reopened; trying again");
        }
        self.change_plan(|plan| {
            plan.is_reopening = false;
            plan.failure.take_if(|_| self.log.failure().is_none());
        });
    }

    /// Ends the timer, and refuses the held commits.
    pub(super) fn stop(&self) {
        self.change_plan(|plan| plan.is_stopped = true);
        self.release();
    }
}
