//! Decides how many messages a worker asks for: those that it can start soon. Does no I/O.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

/// The most messages in one answer of the broker.
pub(super) const MAX_POLL: usize = 100;
/// The worker takes as many messages ahead as it has finished in this time.
const SOON: Duration = Duration::from_millis(250);
/// The most messages to take ahead. One answer can arrive while the handlers work on another.
const MOST_AHEAD: usize = 2 * MAX_POLL;

#[derive(Debug, Default)]
pub(super) struct Intake {
    /// When the latest messages were finished.
    finished: VecDeque<Instant>,
    /// True if a message has only one delivery. A crash would make a dead letter of each that was taken ahead.
    pub(super) takes_none_ahead: bool,
}

impl Intake {
    pub(super) fn note_finished(&mut self, now: Instant) {
        if self.finished.len() == MOST_AHEAD {
            self.finished.pop_front();
        }
        self.finished.push_back(now);
    }

    /// Returns how many messages to ask for, if any. `free` messages could begin now, and `waiting` ones wait for a handler.
    pub(super) fn wanted(&mut self, now: Instant, free: usize, waiting: usize) -> Option<usize> {
        while self.finished.front().is_some_and(|ended| now.saturating_duration_since(*ended) > SOON) {
            self.finished.pop_front();
        }
        let ahead = if self.takes_none_ahead { 0 } else { self.finished.len() };
        let wanted = free.saturating_add(ahead).saturating_sub(waiting).min(MAX_POLL);
        // Waiting until half is used up keeps the batches large.
        (wanted > 0 && waiting <= ahead / 2).then_some(wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_takes_ahead_only_while_its_handlers_end_quickly() {
        let now = Instant::now();
        let mut intake = Intake::default();
        assert_eq!(intake.wanted(now, 8, 0), Some(8));
        assert_eq!(intake.wanted(now, 0, 0), None);

        (0..40).for_each(|_| intake.note_finished(now));

        assert_eq!(intake.wanted(now, 0, 20), Some(20));
        assert_eq!(intake.wanted(now, 0, 21), None);
        assert_eq!(intake.wanted(now, 500, 0), Some(MAX_POLL));
        assert_eq!(intake.wanted(now + 2 * SOON, 0, 0), None);
    }
}
