//! What the tasks of a node share, and what its broker sees of the cluster.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use narad_broker::{
    internal::{
        ShardHost,
        cluster::{CallError, Cluster, Order, View, is_local_shard},
    },
    metric_names,
    series::{Families, Labels},
};
use narad_bucket::BucketDisk;
use narad_core::{
    disk::Disk,
    internal::metrics::{Histogram, WAIT_BOUNDS},
};
use object_store::{ObjectStore, path::Path};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep},
};

use crate::{
    Coordinator, Error, Network, NetworkError, Write,
    fitness::{Checkup, Fitness, Standing},
    lease::{Lease, Stamp},
    missing::Missing,
    state::{PROTOCOL, Phase, Record, State, drain_key, place_key},
    writes::{MOST_WRITES, Writes},
};

/// What a node works with. Tests simulate each of them.
#[derive(Clone)]
pub struct Services {
    /// etcd.
    pub coordinator: Arc<dyn Coordinator>,
    /// The way to the other nodes.
    pub network: Arc<dyn Network>,
    /// The bucket.
    pub store: Arc<dyn ObjectStore>,
    /// Where shard 0 lies in the bucket.
    pub prefix: Path,
    /// The local disk.
    pub disk: Arc<dyn Disk>,
}

/// The settings of a node.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Options {
    /// Its name.
    pub name: String,
    /// The URL of the bucket. All nodes must have the same.
    pub bucket_url: String,
    /// Where clients reach it.
    pub advertise: String,
    /// Where other nodes reach it.
    pub addr: String,
    /// How many shards the cluster has at least.
    pub shards: u32,
    /// How long a node counts as alive after its last sign. Others wait as long before they take its shards.
    pub lease: Duration,
    /// How long a single broker on the bucket must be silent until the cluster takes over.
    pub takeover_after: Duration,
    /// How long a node keeps its shards before their load can take one away or bring another. The load is an average
    /// over about a fifth of this.
    pub rest: Duration,
    /// The options of each shard in the bucket. The shards of a node share `keep_local_bytes`.
    pub bucket: narad_bucket::Options,
}

impl Default for Options {
    /// 6 shards, a lease of 5 seconds, a rest of 5 minutes, and no names.
    fn default() -> Self {
        let (name, bucket_url, advertise, addr, bucket) = Default::default();
        let (lease, takeover_after) = (Duration::from_secs(5), Duration::from_secs(6));
        let rest = Duration::from_secs(300);
        Self { name, bucket_url, advertise, addr, shards: 6, lease, takeover_after, rest, bucket }
    }
}

/// A shard that this node serves.
pub(crate) struct Serving {
    pub(crate) disk: Arc<BucketDisk>,
    /// When the last entry was sent that the bucket took as proof.
    pub(crate) proved: Option<Stamp>,
}

pub(crate) struct Shared {
    pub(crate) services: Services,
    pub(crate) options: Options,
    /// Set before the node becomes a member.
    pub(crate) bucket_id: OnceLock<String>,
    /// The keys as etcd has last shown them.
    pub(crate) state: watch::Sender<Arc<State>>,
    pub(crate) phase: watch::Sender<Phase>,
    pub(crate) lease: Lease,
    pub(crate) writes: Writes,
    /// The highest number of shards that this node has heard of. Its own setting counts only once it is let in.
    pub(crate) shards: AtomicU32,
    pub(crate) serving: Mutex<BTreeMap<u32, Serving>>,
    /// The shards that lie on this node's disk.
    pub(crate) local_shards: Mutex<Vec<u32>>,
    /// Wakes the supervisor, because etcd lacks a new epoch or a change of this node's record.
    pub(crate) has_news: Notify,
    front_ends: Mutex<BTreeMap<String, String>>,
    /// Why shards that this node owns are not open.
    pub(crate) failing: Mutex<BTreeMap<u32, String>>,
    /// True if a call to another node has failed since the last checkup.
    pub(crate) has_failed_call: AtomicBool,
    pub(crate) checkup: Mutex<Option<Checkup>>,
    pub(crate) fitness: Mutex<Fitness>,
    /// The first error that no retry can mend.
    pub(crate) fatal: Mutex<Option<Error>>,
    pub(crate) has_failed: Notify,
    /// How long shards took to open after a takeover.
    pub(crate) takeovers: Histogram,
    /// How long shards took to open after a hand-over.
    pub(crate) hand_overs: Histogram,
    missing: Mutex<Missing>,
    view: watch::Sender<Arc<View>>,
}

impl Shared {
    pub(crate) fn new(services: Services, options: Options) -> Self {
        Self {
            bucket_id: OnceLock::new(),
            state: watch::Sender::default(),
            phase: watch::Sender::default(),
            lease: Lease::new(options.lease),
            writes: Writes::default(),
            shards: 0.into(),
            serving: Mutex::default(),
            local_shards: Mutex::default(),
            has_news: Notify::new(),
            front_ends: Mutex::default(),
            failing: Mutex::default(),
            has_failed_call: false.into(),
            checkup: Mutex::default(),
            fitness: Mutex::new(Fitness::new(options.lease)),
            fatal: Mutex::default(),
            has_failed: Notify::new(),
            takeovers: Histogram::new(WAIT_BOUNDS),
            hand_overs: Histogram::new(WAIT_BOUNDS),
            missing: Mutex::default(),
            view: watch::Sender::default(),
            services,
            options,
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.options.name
    }

    pub(crate) fn record(&self) -> Record {
        let (advertise, addr) = (self.options.advertise.clone(), self.options.addr.clone());
        let version = env!("CARGO_PKG_VERSION").to_owned();
        let standing = self.fitness.lock().standing(Instant::now());
        let checkup = self.checkup.lock().clone();
        let phase = match *self.phase.borrow() {
            Phase::Ready if standing != Standing::Fit => Phase::Joining,
            phase => phase,
        };
        let (front_ends, local_shards) = (self.front_ends.lock().clone(), self.local_shards.lock().clone());
        Record {
            advertise,
            front_ends,
            addr,
            version,
            protocols: (PROTOCOL, PROTOCOL),
            phase,
            standing,
            checkup,
            local_shards,
        }
    }

    fn why_paused(&self) -> Option<String> {
        let fitness = self.fitness.lock();
        Some(format!("this node takes no more shards for now: {}", fitness.why_paused(Instant::now())?))
    }

    /// Reads all keys again.
    pub(crate) async fn refresh(&self) -> Result<Arc<State>, String> {
        let before = self.state.borrow().revision;
        let state = Arc::new(State::of(self.services.coordinator.list().await?));
        // Another task may have read later keys meanwhile. Otherwise a lower revision is that of a new etcd.
        self.adopt(&state, |known| known == before || known < state.revision);
        Ok(state)
    }

    /// While this node is cut off from etcd, gets the keys from the other nodes. So it finds the next owners of its shards.
    pub(crate) async fn follow_others(&self, host: ShardHost) {
        loop {
            sleep(self.lease.beat() / 2).await;
            if self
                .lease
                .last_answer()
                .is_some_and(|(_, sent)| self.lease.age(sent) >= self.lease.proof_time())
                && let Some(keys) = host.etcd_keys_of_another().await
                && let Ok(state) = serde_json::from_slice::<State>(&keys).map(Arc::new)
                && self.check_bucket(&state).is_ok()
            {
                self.adopt(&state, |known| known < state.revision);
            }
        }
    }

    /// Makes `state` the known keys, if it `replaces` their revision.
    fn adopt(&self, state: &Arc<State>, replaces: impl FnOnce(i64) -> bool) {
        self.shards.fetch_max(state.shards.value, Relaxed);
        self.state.send_if_modified(|known| {
            let before = Arc::clone(known);
            if replaces(known.revision) {
                *known = Arc::clone(state);
            }
            let mut missing = self.missing.lock();
            missing.follow(self.name(), &before, known, self.options.lease);
            let view = Arc::new(missing.added_to(State::clone(known)).view(self.shards.load(Relaxed)));
            self.view.send_if_modified(|known| std::mem::replace(known, Arc::clone(&view)) != view);
            *known != before
        });
    }

    /// Returns when the keep-alive was sent that last proved this node to be the owner of `shard`.
    pub(crate) fn proved_by_lease(&self, shard: u32) -> Option<Stamp> {
        let (state, (lease, sent)) = (self.state.borrow(), self.lease.last_answer()?);
        state.owners.get(&shard).filter(|owner| owner.lease == lease).map(|_| sent)
    }

    pub(crate) fn check_bucket(&self, state: &State) -> Result<(), Error> {
        let ours = &self.options.bucket_url;
        match &state.bucket {
            Some(theirs) if theirs != ours => {
                Err(Error::OtherBucket { theirs: theirs.clone(), ours: ours.clone() })
            }
            _ if state.bucket_id.as_ref().zip(self.bucket_id.get()).is_some_and(|(id, own)| id != own) => {
                Err(Error::OtherStore { url: ours.clone() })
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn fail(&self, error: Error) {
        self.fatal.lock().get_or_insert(error);
        self.has_failed.notify_one();
    }

    pub(crate) fn add_series(&self, out: &mut Families) {
        let (none, view) = (Labels::none(), Arc::clone(&self.view.borrow()));
        out.add(metric_names::CLUSTER_MEMBERS, &none, view.members.len());
        out.add(
            metric_names::CLUSTER_UNOWNED,
            &none,
            view.owners.iter().filter(|owner| owner.is_none()).count(),
        );
        for (shard, serving) in &*self.serving.lock() {
            out.add(
                metric_names::CLUSTER_EPOCH,
                &Labels::new([("shard", &*shard.to_string())]),
                serving.disk.log().session(),
            );
        }
        for (how, opens) in [("takeover", &self.takeovers), ("hand_over", &self.hand_overs)] {
            out.add_known(metric_names::CLUSTER_OPENS, &Labels::new([("how", how)]), opens.snapshot());
        }
        out.add_known(metric_names::CLUSTER_ETCD, &none, self.lease.round_trips.snapshot());
        out.add(
            metric_names::CLUSTER_ETCD_AWAY,
            &none,
            self.lease.trouble().or_else(|| self.refusal()).map(|(time, _)| time).unwrap_or_default(),
        );
    }
}

#[async_trait]
impl Cluster for Shared {
    fn view(&self) -> watch::Receiver<Arc<View>> {
        self.view.subscribe()
    }

    fn has_proof(&self, shard: u32) -> bool {
        let is_fresh = |stamp: Stamp| self.lease.age(stamp) < self.lease.proof_time();
        // No node takes a local shard over.
        is_local_shard(shard)
            || self.proved_by_lease(shard).is_some_and(is_fresh)
            || self.serving.lock().get(&shard).and_then(|serving| serving.proved).is_some_and(is_fresh)
    }

    async fn refresh_view(&self) -> bool {
        self.refresh().await.is_ok()
    }

    fn etcd_keys(&self) -> Option<Bytes> {
        self.membership().filter(|_| self.lease.trouble().is_none())?;
        let state = Arc::clone(&self.state.borrow());
        serde_json::to_vec(&*state).ok().map(Bytes::from)
    }

    fn announce(&self, local_shards: Vec<u32>) {
        *self.local_shards.lock() = local_shards;
    }

    fn membership(&self) -> Option<i64> {
        let (lease, sent) = self.lease.last_answer()?;
        let is_member = self.state.borrow().members.get(self.name()).is_some_and(|own| own.lease == lease);
        (is_member && self.lease.age(sent) < self.lease.proof_time()).then_some(lease)
    }

    fn advertise(&self, front_end: &str, addr: &str) {
        self.front_ends.lock().insert(front_end.to_owned(), addr.to_owned());
        self.has_news.notify_one();
    }

    fn why_unfit(&self) -> Option<String> {
        Some(format!("this node cannot work: {}", self.fitness.lock().why_unfit()?))
    }

    fn troubles(&self) -> Vec<String> {
        let etcd = self
            .lease
            .trouble()
            .map(|(time, why)| format!("etcd: no answer for {} s: {why}", time.as_secs()))
            .or_else(|| {
                self.refusal().map(|(time, why)| format!("etcd: no write for {} s: {why}", time.as_secs()))
            });
        let view = Arc::clone(&self.view.borrow());
        let of_shard = |shard: u32| {
            let is_served = self.serving.lock().contains_key(&shard);
            let trouble = match view.owner(shard) {
                _ if is_served => (!self.has_proof(shard))
                    .then(|| "this node cannot tell whether it still owns it".to_owned()),
                None => Some("no node owns it".to_owned()),
                Some(owner) if *owner.id != *self.name() => None,
                Some(_) => Some(
                    self.failing.lock().get(&shard).cloned().unwrap_or_else(|| "it is not open".to_owned()),
                ),
            };
            trouble.map(|trouble| format!("shard {shard}: {trouble}"))
        };
        etcd.into_iter()
            .chain(self.why_paused())
            .chain((0..).take(view.owners.len()).filter_map(of_shard))
            .collect()
    }

    async fn call(&self, node: &str, request: Bytes) -> Result<Bytes, CallError> {
        let addr = self.state.borrow().members.get(node).map(|member| member.value.addr.clone());
        let addr = addr.or_else(|| self.missing.lock().addr(node));
        let addr = addr.ok_or_else(|| CallError::NotSent("it is no member".to_owned()))?;
        let answer = self.services.network.call(&addr, request).await;
        if answer.is_err() {
            self.has_failed_call.store(true, Relaxed);
        }
        // The check before the join misses a refused certificate if the connection ends before its reason is read.
        if let Err(NetworkError::Refused(reason)) = &answer
            && *self.phase.borrow() == Phase::Joining
        {
            self.fail(Error::Refused { name: node.to_owned(), reason: reason.clone() });
        }
        answer.map_err(|error| match error {
            NetworkError::Refused(why) | NetworkError::NotSent(why) => {
                CallError::NotSent(format!("{why} at {addr}"))
            }
            NetworkError::Lost(why) => CallError::Lost(why),
        })
    }

    async fn order(&self, order: Order) -> Result<(), String> {
        let state = Arc::clone(&self.state.borrow());
        let writes = match order {
            Order::Drain(node) => {
                let places = state.places.iter().filter(|(_, chosen)| **chosen == node);
                let forgotten = places.map(|(&shard, _)| Write::Delete(place_key(shard)));
                [Write::Put(drain_key(&node), String::new(), 0)].into_iter().chain(forgotten).collect()
            }
            Order::CancelDrain(node) => vec![Write::Delete(drain_key(&node))],
            Order::Place { shard, node } => {
                let lease = state.members.get(&node).ok_or_else(|| format!("node {node} has ended"))?.lease;
                vec![Write::Put(place_key(shard), node, lease)]
            }
        };
        for part in writes.chunks(MOST_WRITES) {
            self.write(Vec::new(), part.to_vec()).await.map_err(|why| format!("etcd: {why}"))?;
        }
        // The next request to this node should see the order.
        _ = self.refresh().await;
        Ok(())
    }
}
