//! Finds out what this node misses, and applies the [rule](crate::fitness) to it.
//!
//! A node tries the bucket and the other nodes only when its own work stalls, or when another node misses something. So
//! a sound cluster sends nothing for this. The outcome goes into the node's record, where the others compare it with theirs.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use narad_broker::internal::{ShardHost, cluster::Cluster};
use narad_core::internal::Replica;
use object_store::{ObjectStoreExt, PutPayload, path::Path};
use tokio::time::{Instant, sleep_until, timeout};

use crate::{
    fitness::{self, Cause, Checkup},
    shared::Shared,
    state::{Phase, State},
};

/// Returns the object with which this node tries the bucket.
fn probe_of(shared: &Shared) -> Path {
    shared.services.prefix.clone().join("check").join("nodes").join(shared.name())
}

/// Deletes that object, which an earlier process of this name may have left too. After a failure it stays.
pub(crate) async fn remove_probe(shared: &Shared) {
    _ = timeout(shared.lease.beat(), shared.services.store.delete(&probe_of(shared))).await;
}

pub(crate) struct Examiner {
    shared: Arc<Shared>,
    host: ShardHost,
    /// The last outcome of trying the bucket, while it is of interest.
    bucket: Option<Result<(), String>>,
    /// Since when this node owns a shard that it does not serve.
    opening_since: Option<Instant>,
}

impl Examiner {
    pub(crate) fn new(shared: Arc<Shared>, host: ShardHost) -> Self {
        Self { shared, host, bucket: None, opening_since: None }
    }

    /// Runs for ever.
    pub(crate) async fn run(mut self) {
        let mut last = Instant::now();
        loop {
            let next = Instant::now() + self.shared.lease.beat();
            let checkup = self.examine().await;
            let cause = checkup.as_ref().and_then(|checkup| self.judge(checkup));
            self.announce(checkup, cause, last.elapsed());
            last = Instant::now();
            sleep_until(next).await;
        }
    }

    /// Returns how long a write or a call may take before it counts as failed.
    fn timeout(&self) -> Duration {
        self.shared.lease.beat() * 2
    }

    /// Returns `None` while no node is known to miss anything.
    async fn examine(&mut self) -> Option<Checkup> {
        let state = Arc::clone(&self.shared.state.borrow());
        let is_asked = state.checkups().any(|(_, checkup)| checkup.misses_anything());
        // Shards must not go to this node on old evidence. Once they have moved, an idle cluster writes nothing again.
        let has_shards = |node: &str| state.owners.values().any(|owner| owner.value == node);
        let tries_bucket = self.bucket_stalls(&state)
            || match self.bucket {
                None => is_asked,
                Some(Ok(())) => fitness::unfit(&state).into_keys().any(has_shards),
                Some(Err(_)) => true,
            };
        let tries_nodes = self.calls_stall() || is_asked;
        let (bucket, unreached) = tokio::join!(
            async { if tries_bucket { Some(self.try_bucket().await) } else { self.bucket.clone() } },
            async { if tries_nodes { self.unreached(&state).await } else { BTreeSet::new() } },
        );
        let checkup = Checkup { reaches_bucket: bucket.as_ref().map(Result::is_ok), unreached };
        let is_of_interest = is_asked || checkup.misses_anything();
        self.bucket = bucket.filter(|_| is_of_interest);
        is_of_interest.then_some(checkup)
    }

    /// Returns true if a write hangs, or a shard does not open.
    fn bucket_stalls(&mut self, state: &State) -> bool {
        let (shared, limit) = (&self.shared, self.timeout());
        let disks: Vec<_> = shared.serving.lock().values().map(|one| Arc::clone(&one.disk)).collect();
        let owned = state.owners.values().filter(|owner| owner.value == shared.name()).count();
        self.opening_since = (owned > disks.len()).then(|| self.opening_since.unwrap_or_else(Instant::now));
        disks.iter().any(|disk| disk.away_for() >= limit)
            || self.opening_since.is_some_and(|since| since.elapsed() >= shared.options.lease)
            || !shared.failing.lock().is_empty()
    }

    /// Returns true if etcd or a node has not answered.
    fn calls_stall(&self) -> bool {
        self.shared.has_failed_call.swap(false, Relaxed)
            || self.host.misses_a_node()
            || self.shared.lease.trouble().is_some()
    }

    /// Writes an empty object, because a store can refuse writes and still answer reads. Each node keeps to one name.
    async fn try_bucket(&self) -> Result<(), String> {
        let name = probe_of(&self.shared);
        match timeout(self.timeout(), self.shared.services.store.put(&name, PutPayload::new())).await {
            Ok(written) => written.map(drop).map_err(|error| error.to_string()),
            Err(_) => Err("no answer".to_owned()),
        }
    }

    async fn unreached(&self, state: &State) -> BTreeSet<String> {
        let others = state.members.iter().filter(|(name, _)| *name != self.shared.name());
        let calls = others.map(|(name, member)| async move {
            let call = self.shared.services.network.call(&member.value.addr, Bytes::new());
            // A node that stops closes its listener before its key ends.
            let is_missed = member.value.phase != Phase::Leaving
                && !matches!(timeout(self.timeout(), call).await, Ok(Ok(_)));
            is_missed.then(|| name.clone())
        });
        join_all(calls).await.into_iter().flatten().collect()
    }

    /// Returns why this node is unfit, if it is.
    fn judge(&self, checkup: &Checkup) -> Option<String> {
        let (shared, name) = (&self.shared, self.shared.name());
        let mut state = State::clone(&shared.state.borrow());
        if shared.membership().is_none() {
            let served: Vec<u32> = shared.serving.lock().keys().copied().collect();
            let serves_a_shard = served.into_iter().any(|shard| shared.has_proof(shard));
            return fitness::is_stranded(&state, name, checkup, serves_a_shard)
                .then(|| "it is cut off from etcd and from other nodes, and serves no shard".to_owned());
        }
        // etcd still has the checkup before this one.
        state.members.get_mut(name)?.value.checkup = Some(checkup.clone());
        Some(match fitness::unfit(&state).get(name)? {
            Cause::Bucket => {
                format!("other nodes reach the bucket, and it does not: {}", self.bucket.clone()?.err()?)
            }
            Cause::CutOffFrom(node) => format!("it is cut off from node {node}"),
        })
    }

    fn announce(&self, checkup: Option<Checkup>, cause: Option<String>, passed: Duration) {
        let before = self.shared.record();
        *self.shared.checkup.lock() = checkup;
        let mut fitness = self.shared.fitness.lock();
        let was_unfit = fitness.why_unfit().is_some();
        fitness.note(cause, passed, Instant::now());
        match fitness.why_unfit() {
            Some(reason) if !was_unfit => {
                tracing::error!(reason, "this node cannot work, and gives its shards up")
            }
            None if was_unfit => tracing::info!("this node can work again"),
            _ => {}
        }
        drop(fitness);
        if self.shared.record() != before {
            self.shared.has_news.notify_one();
        }
    }
}
