//! Schedules the dispatcher's reads of the produce log. Tracks whether one is running, when the next may start, and how
//! many records the last one returned.
//!
//! Reads nothing itself.

use std::time::Duration;

use tokio::time::Instant;

/// The state of the reads.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    runs: bool,
    /// After a failed read: when the next one may start.
    rests_until: Option<Instant>,
    /// True if the last read failed, so that the failure is logged once.
    fails: bool,
    brought: usize,
    /// When the last read succeeded. `follows` is true if that was soon after the one before.
    worked_at: Option<Instant>,
    follows: bool,
}

impl Reads {
    /// Returns true if a read may start now.
    pub(crate) fn may_begin(&self, now: Instant) -> bool {
        !self.runs && self.rests_until.is_none_or(|at| at <= now)
    }

    /// Notes that a read started.
    pub(crate) fn begin(&mut self) {
        (self.runs, self.rests_until) = (true, None);
    }

    /// Notes that the read ended, with or without success.
    pub(crate) fn end(&mut self) {
        self.runs = false;
    }

    /// Notes that the read returned `records` records. Reads within `soon` of each other count as successive.
    pub(crate) fn worked(&mut self, records: usize, now: Instant, soon: Duration) {
        self.follows = self.worked_at.is_some_and(|before| now.saturating_duration_since(before) <= soon);
        (self.fails, self.brought, self.worked_at) = (false, records, Some(now));
    }

    /// Notes that the read failed. Returns true if the one before did not.
    pub(crate) fn failed(&mut self) -> bool {
        !std::mem::replace(&mut self.fails, true)
    }

    /// Forbids reads before `at`.
    pub(crate) fn rest(&mut self, at: Option<Instant>) {
        self.rests_until = at;
    }

    /// Returns when the next read may start, if the last one failed.
    pub(crate) fn rests_until(&self) -> Option<Instant> {
        self.rests_until
    }

    /// Returns true if many messages are arriving: successive reads each bring at least `many`. While `others` is true
    /// (other commits run), two messages are enough.
    pub(crate) fn come_in_numbers(&self, many: usize, others: bool) -> bool {
        (self.follows && self.brought >= many) || (others && self.brought > 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_that_comes_alone_is_no_number_and_one_that_follows_is() {
        let (mut reads, soon, start) = (Reads::default(), Duration::from_millis(5), Instant::now());
        reads.worked(100, start, soon);
        assert!(!reads.come_in_numbers(8, false) && reads.come_in_numbers(8, true));
        reads.worked(8, start + soon, soon);
        assert!(reads.come_in_numbers(8, false));
        reads.worked(7, start + soon, soon);
        assert!(!reads.come_in_numbers(8, false));
        reads.worked(1, start + soon, soon);
        assert!(!reads.come_in_numbers(8, true));
        reads.worked(100, start + soon * 3, soon);
        assert!(!reads.come_in_numbers(8, false), "it comes alone again");
    }

    #[test]
    fn a_read_begins_when_none_runs_and_none_has_just_failed() {
        let (mut reads, now) = (Reads::default(), Instant::now());
        assert!(reads.may_begin(now));
        reads.begin();
        assert!(!reads.may_begin(now));
        reads.end();
        let later = now + Duration::from_secs(1);
        reads.rest(Some(later));
        assert!(!reads.may_begin(now) && reads.may_begin(later));
        assert!(reads.failed() && !reads.failed(), "said once");
        reads.worked(1, now, Duration::ZERO);
        assert!(reads.failed());
    }
}
