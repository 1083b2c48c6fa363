//! Joins a cluster, and leaves it.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use narad_broker::{
    Broker, BrokerError,
    internal::{
        ShardHost,
        cluster::{Cluster, Member},
    },
};
use narad_bucket::{BucketDisk, last_owner, shards};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout, timeout_at},
};

use crate::{
    Error, NetworkError, Options, Services, bucket_id,
    checkup::{self, Examiner},
    local,
    shared::Shared,
    state::{MAX_SHARDS, PROTOCOL, Phase, State},
    supervise::Supervisor,
};

/// How long a node that cannot join takes to give up what it has claimed.
const GIVING_UP: Duration = Duration::from_secs(5);
/// How long a node without shards still answers other nodes.
const LAST_CALLS: Duration = Duration::from_millis(250);
/// For how many leases a new node waits until the leader can look its name up.
const LOOK_UP_LEASES: u32 = 24;

/// A node of a cluster. Dropping it is like a crash: call [`leave`](Self::leave) first.
pub struct Node {
    shared: Arc<Shared>,
    supervisor: JoinSet<()>,
    /// Keep the lease alive, answer other nodes, ask them while etcd is away, and make checkups.
    _tasks: JoinSet<()>,
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Node").field(&self.shared.name()).finish()
    }
}

impl Node {
    /// Joins a cluster, or begins one. `open` opens the node's broker, once it is clear that the node may join. Waits for
    /// as long as etcd or the leader is away, and tells `on_wait` why from time to time.
    ///
    /// # Errors
    /// See [`Error`]. The node has left the cluster then, and the broker is closed.
    pub async fn join(
        services: Services,
        options: Options,
        open: impl AsyncFnOnce(Arc<dyn Cluster>) -> Result<(Broker, ShardHost), BrokerError>,
        mut on_wait: impl FnMut(String),
    ) -> Result<(Self, Broker), Error> {
        if !(1..=MAX_SHARDS).contains(&options.shards) {
            return Err(Error::Setting {
                key: "cluster.shards",
                reason: format!("must lie between 1 and {MAX_SHARDS}"),
            });
        }
        let shared = Arc::new(Shared::new(services, options));
        check(&shared, &mut on_wait).await?;
        refuse_other_cluster(&shared).await?;
        bucket_id::check(&shared, &mut on_wait).await?;
        let (broker, host) = open(Arc::<Shared>::clone(&shared)).await?;
        shared.lease.use_clock(host.clock());
        let counted = Arc::downgrade(&shared);
        broker.add_series(move |out| drop(counted.upgrade().inspect(|shared| shared.add_series(out))));

        let (mut tasks, mut supervisor) = (JoinSet::new(), JoinSet::new());
        let (keeping, network, answering) =
            (Arc::clone(&shared), Arc::clone(&shared.services.network), host.clone());
        tasks.spawn(async move { keeping.lease.keep(&*keeping.services.coordinator).await });
        tasks.spawn(async move { network.serve(answering).await });
        let (following, asking) = (Arc::clone(&shared), host.clone());
        tasks.spawn(async move { following.follow_others(asking).await });
        tasks.spawn(Examiner::new(Arc::clone(&shared), host.clone()).run());
        supervisor.spawn(Supervisor::new(Arc::clone(&shared), host.clone()).run());
        let mut node = Self { shared, supervisor, _tasks: tasks };
        match node.get_ready(&host, on_wait).await {
            Ok(()) => Ok((node, broker)),
            Err(error) => {
                node.leave(GIVING_UP).await;
                _ = broker.close(Duration::ZERO).await;
                node.end().await;
                Err(error)
            }
        }
    }

    /// Waits for the metadata, and checks that this node can serve all topics.
    async fn get_ready(&self, host: &ShardHost, mut on_wait: impl FnMut(String)) -> Result<(), Error> {
        let mut joined = Box::pin(host.joined());
        let unserved = loop {
            tokio::select! {
                unserved = &mut joined => break unserved,
                error = self.failed() => return Err(error),
                () = sleep(self.shared.options.lease * 2) => {}
            }
            let troubles = self.shared.troubles();
            on_wait(troubles.into_iter().next().unwrap_or_else(|| "the leader does not answer".to_owned()));
        };
        // The metadata can arrive before the supervisor reports that running nodes have overruled this bucket.
        self.shared.check_bucket(&self.shared.state.borrow())?;
        if let Some(error) = unserved.into_iter().next() {
            return Err(error.into());
        }
        if let Some(why) = self.why_unreachable(host, on_wait).await?
            // Without its key in etcd, no node can be called.
            && self.shared.state.borrow().members.contains_key(self.shared.name())
        {
            let reason =
                format!("the leader cannot call this node: {why}. Check cluster.addr and the firewall too");
            return Err(Error::Setting { key: "cluster.advertise", reason });
        }
        local::refuse_copied_disk(&self.shared).await?;
        host.serve_local_shards();
        // An empty etcd does not know how many shards there were.
        self.shared.shards.fetch_max(host.shards_in_use().await.max(self.shared.options.shards), Relaxed);
        self.shared.phase.send_replace(Phase::Ready);
        // A local topic that is created right after the start should get a partition here. That needs the phase in etcd.
        let (mut state, name) = (self.shared.state.subscribe(), self.shared.name());
        let is_known =
            |state: &Arc<State>| state.members.get(name).is_some_and(|own| own.value.phase == Phase::Ready);
        _ = timeout(self.shared.lease.beat(), state.wait_for(is_known)).await;
        Ok(())
    }

    /// Returns why the leader cannot call this node. Waits while the node's name is unknown there, as a new one often is.
    async fn why_unreachable(
        &self,
        host: &ShardHost,
        mut on_wait: impl FnMut(String),
    ) -> Result<Option<String>, Error> {
        // The leader's answer is only a text.
        let is_about_name = |why: &str| why.contains("cannot look up");
        let until = Instant::now() + self.shared.options.lease * LOOK_UP_LEASES;
        loop {
            let why = match host.why_unreachable().await {
                Some(why) if is_about_name(&why) => {
                    format!("the leader does not find this node's name: {why}")
                }
                other => return Ok(other),
            };
            if Instant::now() >= until {
                let reason =
                    format!("{why}. Advertise an IP address, or a name that exists before the node is ready");
                return Err(Error::Setting { key: "cluster.advertise", reason });
            }
            on_wait(why);
            if let Ok(error) = timeout(self.shared.lease.beat(), self.failed()).await {
                return Err(error);
            }
        }
    }

    /// Waits until the node cannot go on.
    pub async fn failed(&self) -> Error {
        loop {
            self.shared.has_failed.notified().await;
            if let Some(error) = self.shared.fatal.lock().take() {
                return error;
            }
        }
    }

    /// Returns a function that returns the disks of the shards that this node serves.
    pub fn disks(&self) -> impl Fn() -> Vec<Arc<BucketDisk>> + Send + Sync + use<> {
        let shared = Arc::downgrade(&self.shared);
        move || {
            let Some(shared) = shared.upgrade() else { return Vec::new() };
            shared.serving.lock().values().map(|serving| Arc::clone(&serving.disk)).collect()
        }
    }

    /// Hands all shards over within `time`. The node still passes requests on to the others, until its broker is closed.
    pub async fn leave(&mut self, time: Duration) {
        self.shared.phase.send_replace(Phase::Leaving);
        if timeout(time, self.supervisor.join_next()).await.is_err() {
            tracing::error!(
                "the time is over before all shards were handed over; the other nodes take them over"
            );
            return;
        }
        let shared = Arc::clone(&self.shared);
        // Its last requests still need to know the owners.
        self.supervisor.spawn(async move {
            loop {
                if let Ok(state) = shared.refresh().await {
                    _ = timeout(shared.lease.beat(), shared.services.coordinator.changed(state.revision))
                        .await;
                }
                sleep(shared.lease.beat() / 50).await;
            }
        });
    }

    /// Ends the membership. Call it after [`leave`](Self::leave), when the broker is closed.
    pub async fn end(self) {
        let shared = Arc::clone(&self.shared);
        // Calls that are on their way must hear that their shard has left. A broken connection would leave them in doubt.
        sleep(LAST_CALLS).await;
        drop(self);
        if let Some(lease) = shared.lease.id() {
            // If this fails, the lease runs out.
            _ = shared.services.coordinator.revoke(lease).await;
        }
        checkup::remove_probe(&shared).await;
    }
}

/// Checks that this node fits its cluster. Changes nothing.
async fn check(shared: &Shared, on_wait: &mut impl FnMut(String)) -> Result<(), Error> {
    let (options, mut free_by, mut said) = (&shared.options, None, None);
    let state = loop {
        match shared.refresh().await {
            Ok(state) => {
                shared.check_bucket(&state)?;
                // A member with this name and address is an earlier process. It has ended, because this one has the address.
                // A member with only one of the two may have ended as well, which shows within a lease.
                let rival = state
                    .members
                    .iter()
                    .find(|(name, other)| (**name == options.name) != (other.value.addr == options.addr));
                let Some((name, other)) = rival else { break state };
                if Instant::now()
                    > *free_by.get_or_insert(Instant::now() + options.lease + shared.lease.beat() * 2)
                {
                    return Err(if *name == options.name {
                        Error::NameInUse { name: name.clone(), addr: other.value.advertise.clone() }
                    } else {
                        let reason = format!(
                            "node {name} has the address {} already: give each node its own",
                            options.addr
                        );
                        Error::Setting { key: "cluster.advertise", reason }
                    });
                }
            }
            Err(why) if said.is_none_or(|said: Instant| said.elapsed() > options.lease * 2) => {
                if let Some(reason) = shared.services.coordinator.why_denied().await {
                    return Err(Error::Setting { key: "cluster.etcd_user", reason });
                }
                said = Some(Instant::now());
                on_wait(format!("etcd: {why}"));
            }
            Err(_) => {}
        }
        sleep(shared.lease.beat() / 2).await;
    };
    let until = Instant::now() + options.lease / 2;
    for (name, member) in state.members.iter().filter(|(name, _)| *name != shared.name()) {
        let (record, name) = (&member.value, name.clone());
        if Member::number_of(&name) == Member::number_of(shared.name()) {
            let reason = format!("it gives this node the same number as node {name} has; choose another");
            return Err(Error::Setting { key: "node.id", reason });
        }
        if !(record.protocols.0..=record.protocols.1).contains(&PROTOCOL) {
            return Err(Error::OtherVersion { name, version: record.version.clone() });
        }
        if let Ok(Err(NetworkError::Refused(reason))) =
            timeout_at(until, shared.services.network.call(&record.addr, Bytes::new())).await
        {
            return Err(Error::Refused { name, reason });
        }
    }
    Ok(())
}

/// Fails if the leader that the bucket names is alive, and stays unknown to etcd for longer than a lease. Two clusters on
/// one bucket would keep taking the shards from each other.
async fn refuse_other_cluster(shared: &Shared) -> Result<(), Error> {
    let (Services { store, prefix, network, .. }, beat) = (&shared.services, shared.lease.beat());
    let until = Instant::now() + shared.options.lease + beat * 2;
    loop {
        let owner = last_owner(&**store, prefix).await.ok().flatten().unwrap_or_default();
        let leader = owner.strip_prefix(shards::NODE).and_then(|node| node.rsplit_once(" at "));
        let Some((name, addr)) = leader.filter(|(_, addr)| *addr != shared.options.addr) else {
            return Ok(());
        };
        let is_member = |state: Arc<State>| state.members.values().any(|member| member.value.addr == addr);
        if shared.refresh().await.ok().is_none_or(is_member) {
            return Ok(());
        }
        if !matches!(
            timeout(beat, network.call(addr, Bytes::new())).await,
            Ok(Ok(_) | Err(NetworkError::Refused(_)))
        ) {
            return Ok(());
        }
        if Instant::now() > until {
            return Err(Error::OtherCluster { name: name.to_owned(), addr: addr.to_owned() });
        }
        sleep(beat / 2).await;
    }
}
