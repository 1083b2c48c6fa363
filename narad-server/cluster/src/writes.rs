//! Writes to etcd, and notices when it refuses. An etcd that is full, or a role that may only read, still keeps leases
//! alive.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{Write, shared::Shared};

/// How many keys one transaction changes. etcd takes 128 operations by default.
pub(crate) const MOST_WRITES: usize = 100;
/// After so many beats without a write, a node tries one.
const IDLE_BEATS: u32 = 30;

/// How the last writes have ended.
pub(crate) struct Writes(Mutex<Outcomes>);

struct Outcomes {
    last: Instant,
    /// Since when all have failed, and why the last one has.
    failing: Option<(Instant, String)>,
}

impl Default for Writes {
    fn default() -> Self {
        Self(Mutex::new(Outcomes { last: Instant::now(), failing: None }))
    }
}

impl Shared {
    /// Calls [`Coordinator::write`](crate::Coordinator::write), and notes the outcome.
    pub(crate) async fn write(
        &self,
        unchanged: Vec<(String, i64)>,
        writes: Vec<Write>,
    ) -> Result<bool, String> {
        let outcome = self.services.coordinator.write(unchanged, writes).await;
        let mut outcomes = self.writes.0.lock();
        outcomes.last = Instant::now();
        match (&outcome, outcomes.failing.take()) {
            (Ok(_), None) => {}
            (Ok(_), Some(_)) => tracing::info!("etcd takes writes again"),
            (Err(why), None) => {
                tracing::warn!(error = why, "a write to etcd has failed; takeovers and hand-overs wait");
                outcomes.failing = Some((outcomes.last, why.clone()));
            }
            (Err(why), Some((since, _))) => outcomes.failing = Some((since, why.clone())),
        }
        outcome
    }

    /// Tries a write that changes nothing, if there was no other for a while. So operators hear of a refusal before a
    /// takeover needs etcd, and they hear of its end.
    pub(crate) async fn probe_writes(&self) {
        let is_due = {
            let outcomes = self.writes.0.lock();
            let beats = if outcomes.failing.is_some() { 1 } else { IDLE_BEATS };
            outcomes.last.elapsed() >= self.lease.beat() * beats
        };
        if is_due && self.lease.trouble().is_none() {
            // No key has this revision. etcd checks its space and the role's rights first.
            let never = ("probe".to_owned(), -1);
            _ = self.write(vec![never], vec![Write::Put("probe".to_owned(), String::new(), 0)]).await;
        }
    }

    /// Returns for how long etcd has taken no write, and why. Failures within one beat do not count.
    pub(crate) fn refusal(&self) -> Option<(Duration, String)> {
        let outcomes = self.writes.0.lock();
        let (since, why) = outcomes.failing.as_ref()?;
        (outcomes.last - *since >= self.lease.beat()).then(|| (since.elapsed(), why.clone()))
    }
}
