//! Tells from the last commits of the produce log whether more messages are likely to come soon.

use std::time::Duration;

/// Commits of the produce log with so many messages, so soon after each other, are a crowd.
const MANY: usize = 8;
const SOON: Duration = Duration::from_millis(5);

/// The last commit of the produce log.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    messages: u64,
    /// By the monotonic clock.
    at: Option<Duration>,
    /// True if it came soon after the one before.
    follows: bool,
}

impl Arrivals {
    /// Notes a commit of so many messages.
    pub(super) fn note(&mut self, messages: u64, now: Duration) {
        *self = Self { messages, at: Some(now), follows: self.at.is_some_and(|at| now <= at + SOON) };
    }

    /// Returns the number of its messages if more are likely to come, and otherwise 0. While `others` commits run, any
    /// number counts.
    pub(super) fn crowd(&self, others: bool) -> usize {
        let count = usize::try_from(self.messages).unwrap_or(usize::MAX);
        if others || (self.follows && count >= MANY) { count } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_that_comes_alone_is_no_crowd_and_one_that_follows_is() {
        let mut arrivals = Arrivals::default();
        arrivals.note(100, Duration::ZERO);
        assert_eq!((arrivals.crowd(false), arrivals.crowd(true)), (0, 100));
        arrivals.note(8, SOON);
        assert_eq!(arrivals.crowd(false), 8);
        arrivals.note(7, SOON);
        assert_eq!(arrivals.crowd(false), 0);
        arrivals.note(100, SOON * 3);
        assert_eq!(arrivals.crowd(false), 0, "it comes alone again");
    }
}
