//! Tells from the last commits of the produce log whether more messages are likely to come soon.

use std::{ops::Range, time::Duration};

use foldhash::HashMap;
use narad_core::{clock::Clock, format::Offset, identity::Incarnation};

/// Commits of the produce log with so many messages, so soon after each other, are a crowd.
const MANY: usize = 8;
const SOON: Duration = Duration::from_millis(5);

/// The last commit of the produce log, and the topics of the recent ones.
#[derive(Debug, Default)]
pub(crate) struct Arrivals {
    offsets: Range<Offset>,
    /// True if several requests shared it.
    pub(crate) is_shared: bool,
    /// By the monotonic clock.
    at: Option<Duration>,
    /// The time of the commit before it.
    before: Option<Duration>,
    topics: HashMap<Incarnation, Latest>,
}

/// The latest messages of a topic.
#[derive(Debug, Default)]
struct Latest {
    /// If the commits pass this time without the topic, it has paused.
    busy_until: Option<Duration>,
    ends_pause: bool,
}

impl Arrivals {
    /// Notes a request of the commit that ends at `end`.
    pub(crate) fn note(&mut self, request: Range<Offset>, end: Offset, clock: &dyn Clock) {
        if end != self.offsets.end {
            (self.offsets, self.is_shared) = (request.start..end, request.end < end);
            self.before = self.at.replace(clock.monotonic());
        }
    }

    /// Notes that the last commit has messages of a topic.
    pub(crate) fn note_topic(&mut self, id: Incarnation) {
        let latest = self.topics.entry(id).or_default();
        *latest =
            Latest { busy_until: self.at.map(|at| at + SOON), ends_pause: latest.busy_until < self.before };
    }

    /// Returns true if the latest messages of a topic came alone, so that any crowd is that of other topics.
    pub(crate) fn is_quiet(&self, id: Incarnation) -> bool {
        self.topics.get(&id).is_some_and(|latest| latest.ends_pause)
    }

    /// Frees the memory for the topics that have paused.
    pub(crate) fn forget_paused(&mut self) {
        self.topics.retain(|_, latest| latest.busy_until >= self.before);
    }

    /// Returns its time by the monotonic clock.
    pub(crate) fn last(&self) -> Option<Duration> {
        self.at
    }

    /// Returns the number of its messages if more are likely to come, and otherwise 0. While `others` commits run, any
    /// number counts.
    pub(crate) fn crowd(&self, others: bool) -> usize {
        let count = usize::try_from(self.offsets.end.since(self.offsets.start)).unwrap_or(usize::MAX);
        let follows = self.at <= self.before.map(|before| before + SOON);
        if others || (follows && count >= MANY) { count } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use narad_core::testkit::ManualClock;

    use super::*;

    #[test]
    fn a_batch_that_comes_alone_is_no_crowd_and_one_that_follows_is() {
        let (mut arrivals, at, clock) = (Arrivals::default(), Offset::from, ManualClock::new());
        arrivals.note(at(0u32)..at(50), at(100), &clock);
        arrivals.note(at(50)..at(100), at(100), &clock);
        assert_eq!((arrivals.crowd(false), arrivals.crowd(true)), (0, 100));
        clock.advance(SOON);
        arrivals.note(at(100)..at(108), at(108), &clock);
        assert_eq!(arrivals.crowd(false), 8);
        arrivals.note(at(108)..at(115), at(115), &clock);
        assert_eq!(arrivals.crowd(false), 0);
        clock.advance(SOON * 2);
        arrivals.note(at(115)..at(215), at(215), &clock);
        assert_eq!(arrivals.crowd(false), 0, "it comes alone again");
    }

    #[test]
    fn a_topic_is_quiet_after_commits_without_it_and_not_after_a_slow_one() {
        let (mut arrivals, clock) = (Arrivals::default(), ManualClock::new());
        let mut commit = |after_ms, topic| {
            let (start, id) = (arrivals.offsets.end, Incarnation::new(topic));
            clock.advance(Duration::from_millis(after_ms));
            arrivals.note(start..start.saturating_add(1), start.saturating_add(1), &clock);
            arrivals.note_topic(id);
            arrivals.forget_paused();
            (arrivals.is_quiet(id), arrivals.topics.len())
        };

        assert_eq!([commit(0, 1), commit(100, 1)], [(false, 1); 2]);
        assert_eq!([commit(1, 2), commit(5, 1), commit(1, 2)], [(true, 2), (false, 2), (false, 2)]);
        assert_eq!([commit(6, 1), commit(1, 2)], [(false, 2), (true, 2)]);
        assert_eq!([commit(6, 1), commit(1, 1)], [(false, 2), (false, 1)]);
    }
}
