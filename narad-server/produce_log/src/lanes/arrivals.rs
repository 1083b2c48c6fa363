//! Tells from the last commits of the produce log whether more messages are likely to come soon.

use std::{ops::Range, time::Duration};

use narad_core::{clock::Clock, format::Offset};

/// Commits of the produce log with so many messages, so soon after each other, are a crowd.
const MANY: usize = 8;
const SOON: Duration = Duration::from_millis(5);

/// The last commit of the produce log.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    offsets: Range<Offset>,
    /// By the monotonic clock.
    at: Option<Duration>,
    /// True if it came soon after the one before.
    follows: bool,
}

impl Arrivals {
    /// Notes a commit. It is given again, in part, for each of its requests.
    pub(super) fn note(&mut self, offsets: Range<Offset>, clock: &dyn Clock) {
        if offsets.end != self.offsets.end {
            let now = clock.monotonic();
            *self = Self { offsets, at: Some(now), follows: self.at.is_some_and(|at| now <= at + SOON) };
        }
    }

    /// Returns its time by the monotonic clock.
    pub(super) fn last(&self) -> Option<Duration> {
        self.at
    }

    /// Returns the number of its messages if more are likely to come, and otherwise 0. While `others` commits run, any
    /// number counts.
    pub(super) fn crowd(&self, others: bool) -> usize {
        let count = usize::try_from(self.offsets.end.since(self.offsets.start)).unwrap_or(usize::MAX);
        if others || (self.follows && count >= MANY) { count } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use narad_core::testkit::ManualClock;

    use super::*;

    #[test]
    fn a_batch_that_comes_alone_is_no_crowd_and_one_that_follows_is() {
        let (mut arrivals, at, clock) = (Arrivals::default(), Offset::from, ManualClock::new());
        arrivals.note(at(0u32)..at(100), &clock);
        arrivals.note(at(50)..at(100), &clock);
        assert_eq!((arrivals.crowd(false), arrivals.crowd(true)), (0, 100));
        clock.advance(SOON);
        arrivals.note(at(100)..at(108), &clock);
        assert_eq!(arrivals.crowd(false), 8);
        arrivals.note(at(108)..at(115), &clock);
        assert_eq!(arrivals.crowd(false), 0);
        clock.advance(SOON * 2);
        arrivals.note(at(115)..at(215), &clock);
        assert_eq!(arrivals.crowd(false), 0, "it comes alone again");
    }
}
