//! Keeps the lease of a node alive. Its keys in etcd end with the lease, so an answered keep-alive proves that they were
//! there when it was sent.

use std::{
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use narad_core::metrics::{Histogram, WAIT_BOUNDS};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use crate::Coordinator;

/// Reads the wall time of the runtime's clock, in Unix milliseconds.
pub(crate) type WallClock = dyn Fn() -> i64 + Send + Sync;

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
    /// Weak, because the clock belongs to the broker, and the broker holds this lease.
    clock: OnceLock<Weak<WallClock>>,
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
    pub(crate) fn use_clock(&self, clock: &Arc<WallClock>) {
        _ = self.clock.set(Arc::downgrade(clock));
    }

    fn unix_ms(&self) -> Option<i64> {
        Some(self.clock.get()?.upgrade()?())
    }

    pub(crate) fn stamp(&self) -> Stamp {
        Stamp { instant: Instant::now(), unix_ms: self.unix_ms().unwrap_or(0) }
    }

    /// Returns the time since `stamp`, by the clock that has moved more. Without a clock, every stamp is too old.
    pub(crate) fn age(&self, stamp: Stamp) -> Duration {
        let Some(now_ms) = self.unix_ms() else { return Duration::MAX };
        let wall_ms = u64::try_from(now_ms.saturating_sub(stamp.unix_ms)).unwrap_or(0);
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
    use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

    use super::*;

    const TIME: Duration = Duration::from_secs(5);

    /// Returns a lease whose wall time is `unix_ms`, and the clock, which the caller must keep.
    fn lease_at(unix_ms: &'static AtomicI64) -> (Lease, Arc<WallClock>) {
        let clock: Arc<WallClock> = Arc::new(|| unix_ms.load(Relaxed));
        let lease = Lease::new(TIME);
        lease.use_clock(&clock);
        (lease, clock)
    }

    #[test]
    fn cl_11_a_proof_ages_while_the_machine_sleeps_and_while_the_wall_clock_is_set_back() {
        static UNIX_MS: AtomicI64 = AtomicI64::new(10_000);
        let (lease, _clock) = lease_at(&UNIX_MS);
        let stamp = lease.stamp();

        UNIX_MS.store(15_000, Relaxed);
        assert!(lease.age(stamp) >= TIME);

        UNIX_MS.store(5_000, Relaxed);
        assert!(lease.age(stamp) < Duration::MAX);
        assert!(lease.age(Stamp { instant: stamp.instant - TIME, ..stamp }) >= TIME);
    }

    #[test]
    fn cl_11_no_proof_counts_after_the_node_has_ended() {
        static UNIX_MS: AtomicI64 = AtomicI64::new(10_000);
        let (lease, clock) = lease_at(&UNIX_MS);
        let stamp = lease.stamp();

        drop(clock);

        assert_eq!(lease.age(stamp), Duration::MAX);
    }
}
