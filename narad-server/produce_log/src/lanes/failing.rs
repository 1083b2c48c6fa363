//! Tracks which partitions fail, since when, and when to retry each.
//!
//! The dispatcher decides what to do about them.

use std::{collections::HashMap, sync::Arc, time::Duration};

use narad_core::{Error, identity::PartitionId};
use tokio::time::Instant;

use crate::{ProduceLogOptions, log::destination::Route};

/// A partition that was not tried for this long is forgotten, so that deleted topics do not stay in the list.
const FORGET: Duration = Duration::from_secs(60);
/// How long a partition is still reported after its retry was due. Partitions without messages are not retried.
const TELL: Duration = Duration::from_secs(5);

/// A partition that does not accept messages.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct FailingPartition {
    /// The partition's topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: PartitionId,
    /// Why its last commit failed.
    pub error: Error,
}

#[derive(Debug)]
struct Failure {
    error: Error,
    /// The first failure since the last success.
    since: Instant,
    /// When to retry. The last failure was one `retry` interval earlier.
    probe_at: Instant,
    /// True once the rerouting of its messages has been logged.
    said: bool,
}

/// The partitions whose last commit failed.
#[derive(Debug, Default)]
pub(crate) struct Failing(HashMap<Arc<Route>, Failure>);

impl Failing {
    /// Notes that a commit to the partition failed. Returns true if it worked before.
    pub(crate) fn failed(
        &mut self,
        route: &Arc<Route>,
        error: Error,
        options: &ProduceLogOptions,
        now: Instant,
    ) -> bool {
        let probe_at = later(now, options.retry);
        if let Some(failure) = self.0.get_mut(route) {
            (failure.probe_at, failure.error) = (probe_at, error);
            return false;
        }
        self.0.retain(|_, failure| later(failure.probe_at, FORGET) > now);
        self.0.insert(Arc::clone(route), Failure { error, since: now, probe_at, said: false });
        true
    }

    /// Notes that the partition works or was deleted. Returns true if it failed before.
    pub(crate) fn remove(&mut self, route: &Route) -> bool {
        self.0.remove(route).is_some()
    }

    pub(crate) fn contains(&self, route: &Route) -> bool {
        self.0.contains_key(route)
    }

    /// Returns all failing partitions, each with the time until which it is reported.
    pub(crate) fn list(&self) -> Vec<(Instant, FailingPartition)> {
        let entry = |(route, failure): (&Arc<Route>, &Failure)| {
            let (topic, partition) = (Arc::clone(&route.topic), route.partition);
            let failing = FailingPartition { topic, partition, error: failure.error.clone() };
            (later(failure.probe_at, TELL), failing)
        };
        self.0.iter().map(entry).collect()
    }

    /// Returns when to retry a partition; `None` if it does not fail.
    pub(crate) fn probe_at(&self, route: &Route) -> Option<Instant> {
        self.0.get(route).map(|failure| failure.probe_at)
    }

    /// Returns when the partition's messages may start to be rerouted; `None` if it is not failing.
    pub(crate) fn reroute_at(&self, route: &Route, options: &ProduceLogOptions) -> Option<Instant> {
        self.0.get(route).map(|failure| later(failure.since, options.reroute_after))
    }

    /// Notes that the partition's messages go elsewhere. Returns true the first time.
    pub(crate) fn rerouted(&mut self, route: &Route) -> bool {
        self.0.get_mut(route).is_some_and(|failure| !std::mem::replace(&mut failure.said, true))
    }
}

/// Returns the topic's other partitions, in the order in which they substitute for `home`.
pub(crate) fn siblings(home: &Route, count: u32) -> impl Iterator<Item = Route> {
    (1..count).filter_map(move |n| {
        let partition = home.partition.0.checked_add(n)?.checked_rem(count)?;
        Some(Route { partition: PartitionId(partition), ..home.clone() })
    })
}

/// Returns the time `wait` after `now`, or `now` if that overflows.
pub(crate) fn later(now: Instant, wait: Duration) -> Instant {
    now.checked_add(wait).unwrap_or(now)
}

#[cfg(test)]
mod tests {
    use narad_core::identity::Incarnation;

    use super::*;

    fn route(partition: u32) -> Arc<Route> {
        let partition = PartitionId(partition);
        Arc::new(Route { topic: "t".into(), id: Incarnation::new(1), partition })
    }

    #[test]
    fn those_behind_it_stand_in_first_and_it_never_does() {
        let of =
            |home, count| siblings(&route(home), count).map(|route| route.partition.0).collect::<Vec<_>>();
        assert_eq!(of(1, 4), [2, 3, 0]);
        assert!(of(0, 1).is_empty() && of(0, 0).is_empty());
    }

    #[test]
    fn the_time_runs_from_the_first_failure_and_ends_with_a_success() {
        let (options, now, mut failing) = (ProduceLogOptions::default(), Instant::now(), Failing::default());
        assert!(failing.failed(&route(0), Error::Closed, &options, now));
        let next = now + options.retry;
        assert_eq!(failing.probe_at(&route(0)), Some(next));
        assert!(!failing.failed(&route(0), Error::Closed, &options, next));
        assert_eq!(failing.probe_at(&route(0)), Some(next + options.retry));
        assert_eq!(failing.reroute_at(&route(0), &options), Some(now + options.reroute_after));
        assert!(failing.rerouted(&route(0)) && !failing.rerouted(&route(0)), "said once");
        assert!(failing.remove(&route(0)) && !failing.remove(&route(0)));
        assert_eq!(failing.reroute_at(&route(0), &options), None);
    }

    #[test]
    fn a_partition_that_is_not_tried_again_is_forgotten() {
        let (options, now, mut failing) = (ProduceLogOptions::default(), Instant::now(), Failing::default());
        failing.failed(&route(0), Error::Closed, &options, now);
        failing.failed(&route(1), Error::Closed, &options, now + FORGET);
        assert!(failing.contains(&route(0)));
        failing.failed(&route(2), Error::Closed, &options, now + FORGET + options.retry);
        assert!(!failing.contains(&route(0)) && failing.contains(&route(1)));
        let mut known: Vec<_> = failing.list().iter().map(|(_, one)| one.partition.0).collect();
        known.sort_unstable();
        assert_eq!(known, [1, 2]);
    }
}
