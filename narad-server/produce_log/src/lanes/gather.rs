//! Lets a lane wait for more messages before its commit, as long as [`pace`] says. The produce log has its messages, so
//! they are safe. While no reader waits, the number of fsyncs then follows the bytes, and not the number of partitions.

use std::sync::Arc;

use futures_util::FutureExt;
use narad_core::{format::Offset, identity::Incarnation};
use tokio::{
    sync::futures::{Notified, OwnedNotified},
    time::timeout,
};

use super::{Lanes, lane::Lane, slots::Front, table::State};
use crate::{
    log::destination::Route,
    pace::{self, Company},
};

impl Lanes {
    /// Lingers, and then takes the topic's leisure or defers the commit. If `woken` comes first, it waits no longer.
    pub(super) async fn gather(&self, route: &Route, company: Company, woken: Notified<'_>) -> Option<Front> {
        let clock = self.runtime.clock();
        let wait = pace::wait(company, &self.options, clock.monotonic());
        if !wait.linger.is_zero() {
            if timeout(wait.linger, woken).await.is_ok() {
                return None;
            }
            let is_idle = self.has_no_pending();
            let now = clock.monotonic();
            self.state.lock().arrivals.note_linger(wait.linger, is_idle, now);
        }
        if wait.takes_leisure { self.take_time(route).await } else { None }
    }

    /// Waits as long as the topic allows, until the lane has enough for a commit, or until it is hurried.
    async fn take_time(&self, route: &Route) -> Option<Front> {
        let hurried = {
            let state = self.state.lock();
            let may_wait = |lane: &&Lane| {
                lane.oldest() >= Some(state.hurried_to.max(lane.hurried_to))
                    && !lane.held().hurries_lane(&self.options)
            };
            let lane = state.lanes.get(route).filter(may_wait)?;
            Arc::clone(&lane.hurried).notified_owned()
        };
        let leisure = self.partitions.leisure(&route.topic, route.id);
        if leisure.is_zero() {
            return self.defer(route, hurried).await;
        }
        // Waiting would delay opening a closed partition, and so its first reader.
        if self.is_open(route).await {
            _ = timeout(leisure, hurried).await;
        }
        None
    }

    /// Stands in the topic's line, and at its front waits until a consumer needs messages. Gives up its place when the
    /// time is over, or when it is hurried.
    async fn defer(&self, route: &Route, hurried: OwnedNotified) -> Option<Front> {
        let (due, front) = self.slots.line(route.id);
        let longest = pace::deferral(due, &self.options);
        if longest.is_zero() {
            return front.now_or_never().flatten();
        }
        let needed = async {
            let mut front = front.await?;
            self.until_needed(route).await;
            let leads = self.slots.leads(route.id);
            front.lead = Arc::clone(&leads).try_acquire_owned().ok();
            if front.lead.is_none() {
                front.lead = timeout(pace::HEAD_START, leads.acquire_owned()).await.ok().and_then(Result::ok);
                // The leading lanes may have served the consumer.
                self.until_needed(route).await;
            }
            Some(front)
        };
        tokio::select! {
            biased;
            front = needed => front,
            _ = timeout(longest, hurried) => None,
        }
    }

    async fn until_needed(&self, route: &Route) {
        if let Some(needed) = self.partitions.busy_until(&route.topic, route.id) {
            needed.await;
        }
    }
}

impl State {
    /// Ends the leisure of the messages below `end`, in one topic or in all. Returns the lanes that have some.
    pub(super) fn hurry_topic(&mut self, id: Option<Incarnation>, end: Offset) -> Vec<Route> {
        let mut routes = Vec::new();
        for (route, lane) in self
            .lanes
            .iter_mut()
            .filter(|(route, lane)| id.is_none_or(|id| route.id == id) && lane.has_below(end))
        {
            lane.hurried_to = lane.hurried_to.max(end);
            lane.hurried.notify_waiters();
            routes.push(route.clone());
        }
        routes
    }

    /// Ends the leisure of all messages that the produce log has now.
    pub(super) fn hurry(&mut self) {
        if std::mem::replace(&mut self.hurried_to, self.logged) < self.logged {
            self.lanes.values().for_each(|lane| lane.hurried.notify_waiters());
        }
    }
}
