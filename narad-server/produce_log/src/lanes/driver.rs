//! The task that empties one lane. It runs one commit at a time, so the partition keeps the order of the produce log.
//!
//! If a partition fails, only its own messages wait. After a while, those without a chosen partition go to the topic's
//! next working one. A message is in one lane and in at most one commit at any time. So none is committed twice, unless
//! a failed commit turns out to be on disk after a crash.

use std::sync::Arc;

use tokio::{
    sync::{Notify, OwnedRwLockWriteGuard, RwLock},
    time::{Instant, timeout, timeout_at},
};

use super::{
    Lanes,
    commit::{Stop, calmly},
    failing::siblings,
    lane::{Lane, Place},
};
use crate::{log::destination::Route, pace::Company};

/// What a driver does next.
enum Plan {
    /// Commit to its own partition. Unless `company` is `None`, first gather more messages.
    Own { company: Option<Company> },
    /// Commit to a substitute. If there is none, wait until its own partition is to be tried again.
    Elsewhere(Instant),
    /// Wait until this time, or for another message.
    Wait(Instant),
}

impl Lanes {
    /// Runs until the lane is empty.
    pub(super) async fn drive(self: Arc<Self>, route: Route, wake: Arc<Notify>) {
        loop {
            let woken = wake.notified();
            match self.plan(&route) {
                None => return,
                Some(Plan::Own { company }) => {
                    let _front = match company {
                        Some(company) => self.gather(&route, company, woken).await,
                        None => None,
                    };
                    let _turn = self.turn(&route).write_owned().await;
                    self.commit_next(&route, &route).await;
                }
                Some(Plan::Elsewhere(probe_at)) => match Box::pin(self.stand_in(&route)).await {
                    Some((target, _turn)) => self.commit_next(&route, &target).await,
                    None => tokio::time::sleep_until(probe_at).await,
                },
                Some(Plan::Wait(at)) => _ = timeout_at(at, woken).await,
            }
        }
    }

    /// Returns `None` if the lane is empty. The next message then brings a new driver.
    fn plan(&self, route: &Route) -> Option<Plan> {
        let state = &mut *self.state.lock();
        let lane = state.lanes.get_mut(route)?;
        lane.has_driver = lane.oldest().is_some();
        lane.has_driver.then(|| match state.failing.of(route) {
            None if lane.has_full_load(&self.options) => Plan::Own { company: None },
            None => {
                let now = self.runtime.clock().monotonic();
                Plan::Own { company: Some(state.arrivals.company(route.id, self.slots.is_any_taken(), now)) }
            }
            Some(failure) if failure.probe_at <= Instant::now() => Plan::Own { company: None },
            Some(failure) => match failure.reroute_at(&self.options).filter(|_| lane.has_free()) {
                Some(at) if at <= Instant::now() => Plan::Elsewhere(failure.probe_at),
                Some(at) => Plan::Wait(at.min(failure.probe_at)),
                None => Plan::Wait(failure.probe_at),
            },
        })
    }

    fn turn(&self, route: &Route) -> Arc<RwLock<()>> {
        self.state.lock().with_lane(route, |lane| Arc::clone(&lane.turn))
    }

    /// Returns a partition to use instead of `home`, and its turn: one that works, or else a failing one that is due
    /// for a try and has no driver to make it.
    async fn stand_in(&self, home: &Route) -> Option<(Route, OwnedRwLockWriteGuard<()>)> {
        let count = self.partitions.count(&home.topic, home.id);
        let works = |target: &Route| {
            let log = self.partitions.open_log(&target.topic, target.id, target.partition);
            let (of_log, state) = (log.and_then(|log| log.committing_for()), self.state.lock());
            // A driver can also hang before its commit, while it opens the log.
            let running = of_log.max(state.lanes.get(target).and_then(Lane::committing_for));
            running.is_none_or(|time| time < self.options.reroute_after) && state.failing.of(target).is_none()
        };
        let is_due = |target: &Route| {
            let state = self.state.lock();
            state.failing.of(target).is_some_and(|failure| failure.probe_at <= Instant::now())
                && state.lanes.get(target).is_none_or(Lane::is_unused)
        };
        let is_here = |target: &Route| self.partitions.is_here(&target.topic, target.id, target.partition);
        let here = || siblings(home, count).filter(is_here);
        for target in here().filter(works).chain(here().filter(is_due)) {
            if let Ok(turn) = timeout(self.options.reroute_after, self.turn(&target).write_owned()).await {
                if self.state.lock().failing.rerouted(home) {
                    tracing::warn!(
                        topic = &*home.topic, partition = %home.partition, to = %target.partition,
                        "messages go to another partition until theirs takes messages again"
                    );
                }
                return Some((target, turn));
            }
        }
        None
    }

    pub(super) async fn is_open(&self, route: &Route) -> bool {
        let log = calmly(async { self.partitions.open_log(&route.topic, route.id, route.partition) });
        matches!(log.await, Ok(Some(_)))
    }

    /// Commits the next messages of a lane to `target`. The caller has the turn of `target`.
    async fn commit_next(&self, route: &Route, target: &Route) {
        let _slot = self.slots.take(route.id, self.is_open(target).await).await;
        let mut load = self.state.lock().with_lane(route, |lane| lane.take(target != route, &self.options));
        let taken = load.places.len();
        let outcome = calmly(self.commit(target, &mut load)).await;
        let done = taken - load.places.len();
        let dropped =
            self.settle(route, target, load.places, outcome.unwrap_or_else(|e| Err(Stop::Refused(e))));
        self.finish((done + dropped) as u64);
    }

    /// Ends a commit that has left over the messages `rest`. Returns how many messages it drops for good.
    fn settle(&self, route: &Route, target: &Route, rest: Vec<Place>, outcome: Result<(), Stop>) -> usize {
        let state = &mut *self.state.lock();
        self.parked.release(&state.with_lane(route, |lane| lane.put_back(rest)));
        let (failed, error, may_reroute) = match outcome {
            Ok(()) => {
                if state.failing.remove(target) {
                    tracing::info!(topic = &*target.topic, partition = %target.partition, "partition takes messages again");
                }
                return 0;
            }
            Err(Stop::Gone) => {
                let messages = self.remove(state, route, |_| true);
                state.failing.remove(route);
                state.failing.remove(target);
                tracing::warn!(
                    topic = &*route.topic, id = %route.id, partition = %route.partition, messages,
                    "messages of a topic that is no more were dropped"
                );
                return messages;
            }
            Err(Stop::Refused(error)) => (target, error, true),
            Err(Stop::Unread(error)) => (route, error, false),
        };
        state.with_lane(failed, Lane::spill);
        if state.failing.failed(failed, error.clone(), may_reroute, &self.options, Instant::now()) {
            tracing::error!(
                topic = &*failed.topic, partition = %failed.partition, %error,
                "partition does not take messages; they wait in the produce log"
            );
        }
        0
    }
}
