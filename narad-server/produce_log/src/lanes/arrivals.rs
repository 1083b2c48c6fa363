//! Tells from the last commits of the produce log whether more messages are likely to come soon.

use std::{ops::Range, time::Duration};

use narad_core::format::Offset;
use tokio::time::Instant;

/// Commits of the produce log with so many messages, so soon after each other, are a crowd.
const MANY: usize = 8;
const SOON: Duration = Duration::from_millis(5);

/// The last commit of the produce log.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    offsets: Range<Offset>,
    at: Option<Instant>,
    /// True if it came soon after the one before.
    follows: bool,
}

impl Arrivals {
    /// Notes a commit. It is given again, in part, for each of its requests.
    pub(super) fn note(&mut self, offsets: Range<Offset>) {
        if offsets.end != self.offsets.end {
            let now = Instant::now();
            *self = Self { offsets, at: Some(now), follows: self.at.is_some_and(|at| now - at <= SOON) };
        }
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
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_batch_that_comes_alone_is_no_crowd_and_one_that_follows_is() {
        let (mut arrivals, at) = (Arrivals::default(), Offset::from);
        arrivals.note(at(0u32)..at(100));
        arrivals.note(at(50)..at(100));
        assert_eq!((arrivals.crowd(false), arrivals.crowd(true)), (0, 100));
        tokio::time::advance(SOON).await;
        arrivals.note(at(100)..at(108));
        assert_eq!(arrivals.crowd(false), 8);
        arrivals.note(at(108)..at(115));
        assert_eq!(arrivals.crowd(false), 0);
        tokio::time::advance(SOON * 2).await;
        arrivals.note(at(115)..at(215));
        assert_eq!(arrivals.crowd(false), 0, "it comes alone again");
    }
}
