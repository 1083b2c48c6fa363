//! Keeps the lease of a node alive. Its keys in etcd end with the lease, so an answered keep-alive proves that they were
//! there when it was sent.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use narad_core::{
    clock::Clock,
    internal::metrics::{Histogram, WAIT_BOUNDS},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use crate::Coordinator;

/// A point in time whose [age](Lease::age) includes the time that the machine slept. The monotonic clock leaves that out.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stamp {
    instant: Instant,
    unix_ms: i64,
}

/// What a node knows of its lease.
#[derive(Debug, Clone, Default)]
pub(crate) struct Status {
    /// The lease, and when the last request was sent that etcd answered for it.
    answered: Option<(i64, Stamp)>,
    /// Since when etcd has answered without a break.
    steady_since: Option<Instant>,
    /// Since when etcd does not answer, and why.
    trouble: Option<(Instant, String)>,
}

pub(crate) struct Lease {
    time: Duration,
    /// The clock of the broker, which opens after this lease is made.
    clock: OnceLock<Arc<dyn Clock>>,
    /// Its watchers hear only of a new lease.
    pub(crate) status: watch::Sender<Status>,
    pub(crate) round_trips: Histogram,
}

impl Lease {
    pub(crate) fn new(time: Duration) -> Self {
        Self {
            time,
            clock: OnceLock::new(),
            status: watch::Sender::default(),
            round_trips: Histogram::new(WAIT_BOUNDS),
        }
    }

    /// Sets the clock of all stamps. Call it before the first stamp is taken.
    pub(crate) fn use_clock(&self, clock: Arc<dyn Clock>) {
        _ = self.clock.set(clock);
    }

    fn unix_ms(&self) -> i64 {
        self.clock.get().map_or(0, |clock| clock.unix_ms())
    }

    pub(crate) fn stamp(&self) -> Stamp {
        Stamp { instant: Instant::now(), unix_ms: self.unix_ms() }
    }

    /// Returns the time since `stamp`, by the clock that has moved more.
    pub(crate) fn age(&self, stamp: Stamp) -> Duration {
        let wall_ms = u64::try_from(self.unix_ms().saturating_sub(stamp.unix_ms)).unwrap_or(0);
        stamp.instant.elapsed().max(Duration::from_millis(wall_ms))
    }

    /// Returns the pause between two keep-alives.
    pub(crate) fn beat(&self) -> Duration {
        self.time / 5
    }

    /// Returns for how long a proof of ownership counts. No other node takes a shard over sooner.
    pub(crate) fn proof_time(&self) -> Duration {
        self.time - self.beat()
    }

    pub(crate) fn last_answer(&self) -> Option<(i64, Stamp)> {
        self.status.borrow().answered
    }

    pub(crate) fn id(&self) -> Option<i64> {
        self.last_answer().map(|(lease, _)| lease)
    }

    /// Returns true if etcd has answered without a break for a whole lease. Before that, a shard may lack its key only
    /// because etcd has dropped all leases, and its owner is about to write it again.
    pub(crate) fn is_steady(&self) -> bool {
        let status = self.status.borrow();
        status.steady_since.is_some_and(|since| since.elapsed() >= self.time)
            && status.answered.is_some_and(|(_, sent)| self.age(sent) < self.beat() * 2)
    }

    /// Returns for how long etcd has not answered, and why.
    pub(crate) fn trouble(&self) -> Option<(Duration, String)> {
        self.status.borrow().trouble.as_ref().map(|(since, why)| (since.elapsed(), why.clone()))
    }

    /// Keeps a lease alive for ever. Takes a new one if it has ended.
    pub(crate) async fn keep(&self, coordinator: &dyn Coordinator) {
        loop {
            let (sent, before) = (self.stamp(), self.last_answer());
            let outcome = self.renew(coordinator, before.map(|(lease, _)| lease)).await;
            let pause = if outcome.is_ok() { self.beat() } else { self.beat() / 5 };
            self.status.send_if_modified(|status| match outcome {
                Ok(lease) => {
                    self.round_trips.observe(sent.instant.elapsed());
                    let is_same = before.is_some_and(|(known, _)| known == lease);
                    // This process may have been paused.
                    let is_steady =
                        is_same && before.is_some_and(|(_, sent)| self.age(sent) < self.proof_time());
                    let steady_since = status.steady_since.filter(|_| is_steady).unwrap_or_else(Instant::now);
                    if status.trouble.is_some() {
                        tracing::info!("etcd answers again");
                    }
                    *status = Status {
                        answered: Some((lease, sent)),
                        steady_since: Some(steady_since),
                        trouble: None,
                    };
                    !is_same
                }
                Err(why) => {
                    if status.trouble.is_none() {
                        tracing::warn!(error = why, "etcd does not answer; takeovers and hand-overs wait");
                    }
                    let since = status.trouble.take().map_or(sent.instant, |(since, _)| since);
                    (status.steady_since, status.trouble) = (None, Some((since, why)));
                    false
                }
            });
            sleep_until(sent.instant + pause).await;
        }
    }

    /// Returns a lease that is alive: `known`, or a new one.
    async fn renew(&self, coordinator: &dyn Coordinator, known: Option<i64>) -> Result<i64, String> {
        match known {
            Some(lease) if coordinator.keep_alive(lease).await? => Ok(lease),
            _ => coordinator.grant(self.time).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use narad_core::testkit::ManualClock;

    use super::*;

    const TIME: Duration = Duration::from_secs(5);

    #[test]
    fn cl_11_a_proof_ages_while_the_machine_sleeps_and_while_the_wall_clock_is_set_back() {
        let lease = Lease::new(TIME);
        lease.use_clock(Arc::new(ManualClock::at(10_000)));
        let stamp = lease.stamp();

        assert!(lease.age(Stamp { unix_ms: 5_000, ..stamp }) >= TIME);
        assert!(lease.age(Stamp { unix_ms: 15_000, ..stamp }) < Duration::from_secs(3600));
        assert!(lease.age(Stamp { unix_ms: 15_000, instant: stamp.instant - TIME }) >= TIME);
    }
}
