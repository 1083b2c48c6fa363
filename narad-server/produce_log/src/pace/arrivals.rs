//! Tells from the last commits of the produce log whether more messages are likely to come soon.
//!
//! Producers that wait for their consumers, as with requests and replies, send nothing more while a lane lingers. So
//! after a linger that ends in silence, the lanes commit at once for a while. So does a quiet topic beside a busy one.

use std::{ops::Range, time::Duration};

use foldhash::HashMap;
use narad_core::{format::Offset, identity::Incarnation};

use super::Company;

/// Commits of the produce log with so many messages, so soon after each other, are a crowd.
const MANY: usize = 8;
const SOON: Duration = Duration::from_millis(5);
/// For so long after a linger in vain, the sync policy is told that there is no crowd.
const EAGER: Duration = Duration::from_millis(50);
/// A linger was in vain if no message came in this last part of it.
const SILENT_PART: f64 = 0.4;

/// The last commit of the produce log, and the topics of the recent ones. Times are those of the monotonic clock.
#[derive(Debug, Default)]
pub(crate) struct Arrivals {
    offsets: Range<Offset>,
    /// True if several requests shared it.
    is_shared: bool,
    at: Option<Duration>,
    /// The time of the commit before it.
    before: Option<Duration>,
    topics: HashMap<Incarnation, Latest>,
    eager_until: Duration,
}

/// The latest messages of a topic.
#[derive(Debug, Default)]
struct Latest {
    /// If the commits pass this time without the topic, it has paused.
    busy_until: Option<Duration>,
    ends_pause: bool,
}

impl Arrivals {
    /// Notes a bundle of so many requests, in the commit that ends at `end`.
    pub(crate) fn note(&mut self, bundle: Range<Offset>, requests: usize, end: Offset, now: Duration) {
        if end != self.offsets.end {
            (self.offsets, self.is_shared) = (bundle.start..end, bundle.end < end);
            self.before = self.at.replace(now);
        }
        self.is_shared |= requests > 1;
    }

    /// Notes that the last commit has messages of a topic.
    pub(crate) fn note_topic(&mut self, id: Incarnation) {
        let latest = self.topics.entry(id).or_default();
        *latest =
            Latest { busy_until: self.at.map(|at| at + SOON), ends_pause: latest.busy_until < self.before };
    }

    /// Returns true if the latest messages of a topic came alone, so that any crowd is that of other topics.
    fn is_quiet(&self, id: Incarnation) -> bool {
        self.topics.get(&id).is_some_and(|latest| latest.ends_pause)
    }

    /// Frees the memory for the topics that have paused.
    pub(crate) fn forget_paused(&mut self) {
        self.topics.retain(|_, latest| latest.busy_until >= self.before);
    }

    /// Notes that a lane has lingered to the end. `is_idle` is true if no message waits for the disk or the sync policy.
    pub(crate) fn note_linger(&mut self, linger: Duration, is_idle: bool, now: Duration) {
        if is_idle && self.at < now.checked_sub(linger.mul_f64(SILENT_PART)) {
            self.eager_until = now + EAGER;
        }
    }

    /// Returns the snapshot for a lane of the topic `id`. `others` is true while other lanes commit.
    pub(crate) fn company(&self, id: Incarnation, others: bool, now: Duration) -> Company {
        let crowd = self.crowd(others);
        let is_eager = now < self.eager_until || self.is_quiet(id);
        Company { crowd: if is_eager { 0 } else { crowd }, is_busy: self.is_shared || crowd > 1 }
    }

    /// Returns the number of the last commit's messages if more are likely to come, and otherwise 0. While `others`
    /// commits run, any number counts.
    fn crowd(&self, others: bool) -> usize {
        let count = usize::try_from(self.offsets.end.since(self.offsets.start)).unwrap_or(usize::MAX);
        let follows = self.at <= self.before.map(|before| before + SOON);
        if others || (follows && count >= MANY) { count } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use narad_core::{clock::Clock, testkit::ManualClock};

    use super::*;

    #[test]
    fn a_batch_that_comes_alone_is_no_crowd_and_one_that_follows_is() {
        let (mut arrivals, at, clock) = (Arrivals::default(), Offset::from, ManualClock::new());
        arrivals.note(at(0u32)..at(50), 1, at(100), clock.monotonic());
        arrivals.note(at(50)..at(100), 1, at(100), clock.monotonic());
        assert_eq!((arrivals.crowd(false), arrivals.crowd(true)), (0, 100));
        clock.advance(SOON);
        arrivals.note(at(100)..at(108), 1, at(108), clock.monotonic());
        assert_eq!(arrivals.crowd(false), 8);
        arrivals.note(at(108)..at(115), 1, at(115), clock.monotonic());
        assert_eq!(arrivals.crowd(false), 0);
        clock.advance(SOON * 2);
        arrivals.note(at(115)..at(215), 1, at(215), clock.monotonic());
        assert_eq!(arrivals.crowd(false), 0, "it comes alone again");
    }

    #[test]
    fn a_topic_is_quiet_after_commits_without_it_and_not_after_a_slow_one() {
        let (mut arrivals, clock) = (Arrivals::default(), ManualClock::new());
        let mut commit = |after_ms, topic| {
            let (start, id) = (arrivals.offsets.end, Incarnation::new(topic));
            clock.advance(Duration::from_millis(after_ms));
            arrivals.note(start..start.saturating_add(1), 1, start.saturating_add(1), clock.monotonic());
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
