//! Tracks which positions must be written to disk, and when the next step is due.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU32, AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;

use super::{
    Effort, Step, TICK, TopicPositions, TrackedPosition,
    details::Allowance,
    journaled::{Journaled, Listed},
    topic::{Change, Recorded},
    turns::{Then, Turn, Turns},
};
use crate::{
    Result,
    identity::{Incarnation, PartitionId},
    store::{
        Inner,
        side_by_side::{MOST_SYNCING, side_by_side},
    },
};

/// Tracks the partitions whose position in memory is newer than their files.
#[derive(Debug, Default)]
pub(in crate::store) struct Committer {
    /// A turn lasts for a whole pass, so that a close cannot miss consumers that another pass has taken off the list.
    turns: Turns,
    allowance: Mutex<Allowance>,
    /// Locked during a turn.
    journaled: Mutex<Journaled>,
    phases: AtomicU32,
}

impl Committer {
    /// Records a change. Returns true if the committer must be woken.
    pub(in crate::store) fn record(
        &self,
        topic: &Arc<TopicPositions>,
        incarnation: Incarnation,
        partition: PartitionId,
        change: Change,
    ) -> bool {
        let phase = || self.phases.fetch_add(1, Ordering::Relaxed);
        match topic.record(incarnation, partition, change, phase) {
            Recorded::Nothing => false,
            Recorded::Newer => true,
            Recorded::Unlisted(tracked) => {
                self.turns.push((topic.clone(), tracked));
                true
            }
        }
    }

    /// Writes the positions that are due. Returns when the next pass is due and, with `exact`, the first failure.
    ///
    /// Without `exact`, a pass begins fsyncs only for one tick, so that a slow disk does not delay the writes to open
    /// files. The positions that were late for it come first in the next pass.
    pub(in crate::store) fn pass(
        &self,
        store: &Inner,
        now: Duration,
        exact: bool,
    ) -> (Option<Duration>, Result<()>) {
        self.pass_over(store, now, exact, |_| true)
    }

    /// Like [`pass`](Self::pass), for the topics that are `chosen`.
    pub(super) fn pass_over(
        &self,
        store: &Inner,
        now: Duration,
        exact: bool,
        chosen: impl Fn(&TopicPositions) -> bool,
    ) -> (Option<Duration>, Result<()>) {
        loop {
            match self.pass_in(&self.turns.take(exact, &chosen), store, now, exact) {
                Some(outcome) => return outcome,
                None if exact => {}
                None => return (Some(now), Ok(())),
            }
        }
    }

    /// Returns `None` if the pass has lost its turn.
    fn pass_in(
        &self,
        turn: &Turn<'_>,
        store: &Inner,
        now: Duration,
        exact: bool,
    ) -> Option<(Option<Duration>, Result<()>)> {
        let mut allowance = std::mem::take(&mut *self.allowance.lock());
        let held = AtomicUsize::new(turn.work.iter().map(|(_, tracked)| tracked.held_files()).sum());
        let due = Mutex::new(turn.leaves_out.then(|| now.saturating_add(TICK)));
        let failure = OnceLock::new();
        // In the background, more threads would take the disk and the processor away from commits.
        let most = if exact { MOST_SYNCING } else { 1 };
        let step = |(topic, tracked): &Listed| {
            let effort = if exact {
                Effort::Everything
            } else if store.now().saturating_sub(now) > TICK {
                Effort::WritesOnly
            } else {
                Effort::Due
            };
            let step = Step { store, directory: &topic.directory, allowance: &allowance, now, effort };
            let (next, result) = step_within_limit(tracked, step, &held);
            if let Err(error) = result {
                store.count_error("consumer_state");
                if !tracked.keeps_failing() {
                    tracing::error!(topic = %topic.directory.name, partition = %tracked.partition, %error,
                        "could not write a consumer's position; it will be tried again");
                }
                _ = failure.set(error);
            }
            if next.is_none() && topic.forget_if_written(tracked) {
                return Then::Forget;
            }
            let (then, next) = if effort == Effort::WritesOnly {
                (Then::Prefer, now)
            } else {
                (Then::Keep, next.unwrap_or(now.saturating_add(TICK)))
            };
            let mut due = due.lock();
            *due = Some(due.map_or(next, |due| due.min(next)));
            then
        };
        side_by_side(&**store.runtime.clock(), &turn.work, 1..=most, |_| turn.step(step));
        if !turn.finish() {
            return None;
        }
        allowance.end_pass(now);
        *self.allowance.lock() = allowance;
        let (mut due, mut journaled) = (due.into_inner(), self.journaled.lock());
        if !exact {
            due = due.into_iter().chain(journaled.step(store, now, || self.turns.listed())).min();
        } else if let Err(error) = journaled.write(store, &self.turns.listed())
            // Otherwise the files have the higher sequences.
            && journaled.is_unapplied
        {
            _ = failure.set(error);
        }
        Some((due, failure.into_inner().map_or(Ok(()), Err)))
    }

    /// Gives the files what only the journal has. A failure does not prevent a start.
    pub(in crate::store) fn replay(&self, store: &Arc<Inner>, is_deleted: &dyn Fn(Incarnation) -> bool) {
        let mut journaled = self.journaled.lock();
        if let Err(error) = journaled.replay(store, is_deleted) {
            journaled.is_unapplied = true;
            store.count_error("consumer_state");
            tracing::warn!(%error, "could not read or clear the positions in the journal; acked messages may come again");
        }
    }

    /// Makes sure that the journal says nothing else about a topic than its open files do.
    pub(super) fn update_journal(&self, store: &Inner, id: Incarnation) -> Result<()> {
        if !self.journaled.lock().may_name(id) {
            return Ok(());
        }
        let _turn = self.turns.take(false, |_| false);
        self.journaled.lock().write(store, &self.turns.listed())
    }

    /// Closes the log of positions.
    pub(in crate::store) fn close(&self) -> Result<()> {
        self.journaled.lock().close()
    }
}

/// Runs a position's step. Then closes its files if `held`, the open files of all positions, is over the limit.
fn step_within_limit(
    tracked: &TrackedPosition,
    step: Step<'_>,
    held: &AtomicUsize,
) -> (Option<Duration>, Result<()>) {
    let before = tracked.held_files();
    let (next, mut result) = tracked.step(step);
    let after = tracked.held_files();
    held.fetch_add(after, Ordering::Relaxed);
    let all = held.fetch_sub(before, Ordering::Relaxed) - before;
    if all > step.store.options.held_position_files.max(1) && result.is_ok() && step.may_sync() {
        // The next write opens the files again.
        result = tracked.release_files();
        held.fetch_sub(after - tracked.held_files(), Ordering::Relaxed);
    }
    (next, result)
}
