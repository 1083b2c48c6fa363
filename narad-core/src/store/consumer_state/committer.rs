//! Tracks which positions must be written to disk, and when the next step is due.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;

use super::{
    Step, TICK, TopicPositions, TrackedPosition,
    details::Allowance,
    topic::{Change, Recorded},
};
use crate::{
    Result,
    identity::{Incarnation, PartitionId},
    store::Inner,
};

/// Tracks the partitions whose position in memory is newer than their files.
#[derive(Debug, Default)]
pub(in crate::store) struct Committer {
    trailing: Mutex<Vec<(Arc<TopicPositions>, Arc<TrackedPosition>)>>,
    /// Held for a whole pass, so that a close cannot miss consumers that another pass has taken off the list.
    turn: Mutex<Allowance>,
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
                self.trailing.lock().push((topic.clone(), tracked));
                true
            }
        }
    }

    /// Writes the positions that are due. Returns when the next pass is due and, with `exact`, the first failure.
    pub(in crate::store) fn pass(
        &self,
        store: &Inner,
        now: Duration,
        exact: bool,
    ) -> (Option<Duration>, Result<()>) {
        let mut allowance = self.turn.lock();
        let work = std::mem::take(&mut *self.trailing.lock());
        let most_held = store.options.held_position_files.max(1);
        let (mut still, mut due, mut outcome) = (Vec::new(), None::<Duration>, Ok(()));
        let mut held = work.iter().map(|(_, tracked)| tracked.held_files()).sum::<usize>();
        for (topic, tracked) in work {
            let held_before = tracked.held_files();
            let step = Step { store, directory: &topic.directory, allowance: &allowance, now, exact };
            let (next, mut result) = tracked.step(step);
            held = held + tracked.held_files() - held_before;
            if held > most_held && result.is_ok() {
                // The next write opens the files again.
                let before = tracked.held_files();
                result = tracked.release_files();
                held -= before - tracked.held_files();
            }
            if let Err(error) = result {
                store.count_error("consumer_state");
                if !tracked.keeps_failing() {
                    tracing::error!(topic = %topic.directory.name, partition = %tracked.partition, %error,
                        "could not write a consumer's position; it will be tried again");
                }
                outcome = outcome.and(Err(error));
            }
            if next.is_none() && topic.forget_if_written(&tracked) {
                continue;
            }
            let next = next.unwrap_or(now.saturating_add(TICK));
            due = Some(due.map_or(next, |due| due.min(next)));
            still.push((topic, tracked));
        }
        allowance.end_pass(now);
        self.trailing.lock().extend(still);
        (due, outcome)
    }
}
