//! Tracks which partitions fail, since when, and when to retry each.

use std::{sync::Arc, time::Duration};

use foldhash::HashMap;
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

/// The failures of a partition since its last success.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) error: Error,
    /// When to retry. The last failure was one `retry` interval earlier.
    pub(super) probe_at: Instant,
    since: Instant,
    may_reroute: bool,
    /// True once the rerouting of its messages has been logged.
    said: bool,
}

impl Failure {
    /// Returns when the partition's messages may start to go elsewhere; `None` if that would not help.
    pub(super) fn reroute_at(&self, options: &ProduceLogOptions) -> Option<Instant> {
        self.may_reroute.then(|| later(self.since, options.reroute_after))
    }
}

/// The partitions whose last commit failed.
#[derive(Debug, Default)]
pub(super) struct Failing(HashMap<Route, Failure>);

impl Failing {
    /// Notes that a commit to the partition failed. Returns true if it worked before.
    pub(super) fn failed(
        &mut self,
        route: &Route,
        error: Error,
        may_reroute: bool,
        options: &ProduceLogOptions,
        now: Instant,
    ) -> bool {
        let probe_at = later(now, options.retry);
        if let Some(failure) = self.0.get_mut(route) {
            (failure.probe_at, failure.error, failure.may_reroute) = (probe_at, error, may_reroute);
            return false;
        }
        self.0.retain(|_, failure| later(failure.probe_at, FORGET) > now);
        self.0.insert(route.clone(), Failure { error, probe_at, since: now, may_reroute, said: false });
        true
    }

    /// Notes that the partition works or was deleted. Returns true if it failed before.
    pub(super) fn remove(&mut self, route: &Route) -> bool {
        self.0.remove(route).is_some()
    }

    pub(super) fn of(&self, route: &Route) -> Option<&Failure> {
        self.0.get(route)
    }

    /// Returns the partitions that have failed recently.
    pub(super) fn list(&self) -> impl Iterator<Item = FailingPartition> {
        let recent = self.0.iter().filter(|(_, failure)| later(failure.probe_at, TELL) > Instant::now());
        recent.map(|(route, failure)| FailingPartition {
            topic: Arc::clone(&route.topic),
            partition: route.partition,
            error: failure.error.clone(),
        })
    }

    /// Notes that the partition's messages go elsewhere. Returns true the first time.
    pub(super) fn rerouted(&mut self, route: &Route) -> bool {
        self.0.get_mut(route).is_some_and(|failure| !std::mem::replace(&mut failure.said, true))
    }
}

/// Returns the topic's other partitions, in the order in which they substitute for `home`.
pub(super) fn siblings(home: &Route, count: u32) -> impl Iterator<Item = Route> {
    (1..count).filter_map(move |n| {
        let partition = home.partition.0.checked_add(n)?.checked_rem(count)?;
        Some(Route { partition: PartitionId(partition), ..home.clone() })
    })
}

/// Returns the time `wait` after `now`, or `now` if that overflows.
fn later(now: Instant, wait: Duration) -> Instant {
    now.checked_add(wait).unwrap_or(now)
}

#[cfg(test)]
mod tests {
    use narad_core::identity::Incarnation;

    use super::*;

    fn route(partition: u32) -> Route {
        let partition = PartitionId(partition);
        Route { topic: "t".into(), id: Incarnation::new(1), partition }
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
        assert!(failing.failed(&route(0), Error::Closed, true, &options, now));
        let next = now + options.retry;
        assert_eq!(failing.of(&route(0)).map(|failure| failure.probe_at), Some(next));
        assert!(!failing.failed(&route(0), Error::Closed, true, &options, next));
        assert_eq!(failing.of(&route(0)).map(|failure| failure.probe_at), Some(next + options.retry));
        assert_eq!(
            failing.of(&route(0)).and_then(|failure| failure.reroute_at(&options)),
            Some(now + options.reroute_after)
        );
        assert!(failing.rerouted(&route(0)) && !failing.rerouted(&route(0)), "said once");
        assert!(failing.remove(&route(0)) && !failing.remove(&route(0)));
        assert_eq!(failing.of(&route(0)).and_then(|failure| failure.reroute_at(&options)), None);
    }

    #[test]
    fn a_partition_that_is_not_tried_again_is_forgotten() {
        let (options, now, mut failing) = (ProduceLogOptions::default(), Instant::now(), Failing::default());
        failing.failed(&route(0), Error::Closed, true, &options, now);
        failing.failed(&route(1), Error::Closed, true, &options, now + FORGET);
        assert!(failing.of(&route(0)).is_some());
        failing.failed(&route(2), Error::Closed, true, &options, now + FORGET + options.retry);
        assert!(failing.of(&route(0)).is_none() && failing.of(&route(1)).is_some());
        let mut known: Vec<_> = failing.list().map(|one| one.partition.0).collect();
        known.sort_unstable();
        assert_eq!(known, [1, 2]);
    }
}
