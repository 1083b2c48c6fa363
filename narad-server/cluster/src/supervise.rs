//! Compares etcd with what this node serves, after each change and once a second. Writes the keys that are missing, claims
//! free shards, starts and ends the [ownership](Ownership) of each shard, and reports on those that it serves.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, atomic::Ordering::Relaxed},
};

use narad_broker::internal::ShardHost;
use tokio::{
    sync::watch,
    task::{Id, JoinSet},
    time::{Instant, sleep},
};

use crate::{
    Write,
    fitness::Standing,
    meter::{Meter, Meters, Sample},
    own::{GiveAway, Ownership, remove_copy},
    plan,
    shared::Shared,
    state::{BUCKET, BUCKET_ID, Phase, Report, SHARDS, State, member_key, owner_key},
    writes::MOST_WRITES,
};

pub(crate) struct Supervisor {
    shared: Arc<Shared>,
    host: ShardHost,
    tasks: JoinSet<()>,
    /// The shard of each task. A shard has at most one: its ownership, or the removal of its copy.
    shard_of: HashMap<Id, u32>,
    owned: BTreeMap<u32, watch::Sender<Option<GiveAway>>>,
    /// The shards that this node has claimed, and not yet begun to open.
    claimed: BTreeSet<u32>,
    /// The shards of which this node is known to have no local copy.
    without_copy: BTreeSet<u32>,
    free_since: BTreeMap<u32, Instant>,
    meters: Meters,
}

impl Supervisor {
    pub(crate) fn new(shared: Arc<Shared>, host: ShardHost) -> Self {
        let (tasks, shard_of, owned, claimed, without_copy, free_since, meters) = Default::default();
        Self { shared, host, tasks, shard_of, owned, claimed, without_copy, free_since, meters }
    }

    /// Runs until this node is leaving and has no shards.
    pub(crate) async fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        let (mut phase, mut lease) = (shared.phase.subscribe(), shared.lease.status.subscribe());
        loop {
            let is_leaving = *phase.borrow_and_update() == Phase::Leaving;
            // Keys that are read from here on say whether a shard that has just left belongs here again.
            while let Some(ended) = self.tasks.try_join_next_with_id() {
                self.forget(ended.map_or_else(|error| error.id(), |(id, ())| id));
            }
            let round = self.round().await;
            let is_owner = |state: &State| state.owners.values().any(|owner| owner.value == shared.name());
            if is_leaving && round.is_err() {
                // Without etcd, no next owner can be named.
                self.owned.values().for_each(|wish| drop(wish.send_replace(Some(GiveAway { to: None }))));
            }
            if is_leaving && self.owned.is_empty() && !round.as_deref().is_ok_and(is_owner) {
                return;
            }
            shared.probe_writes().await;
            let changed = async {
                if !matches!(&round, Ok(state) if shared.services.coordinator.changed(state.revision).await.is_ok())
                {
                    sleep(shared.lease.beat() / 5).await;
                }
            };
            tokio::select! {
                () = changed => {}
                () = sleep(shared.lease.beat()) => {}
                () = shared.has_news.notified() => {}
                _ = phase.changed() => {}
                _ = lease.changed() => {}
                Some(ended) = self.tasks.join_next_with_id() => self.forget(ended.map_or_else(|error| error.id(), |(id, ())| id)),
            }
        }
    }

    fn forget(&mut self, task: Id) {
        if let Some(shard) = self.shard_of.remove(&task) {
            self.owned.remove(&shard);
        }
    }

    /// Each write here changes a key, so the next round follows at once.
    async fn round(&mut self) -> Result<Arc<State>, String> {
        let state = self.shared.refresh().await?;
        let lease = self.shared.lease.id().ok_or("this node has no lease")?;
        if self.register(&state, lease).await? {
            self.follow_owners(&state);
            self.claim(&state, lease).await?;
            for (shard, next) in plan::hand_overs(&state, self.shared.name()) {
                let Some(wish) = self.owned.get(&shard).filter(|wish| wish.borrow().is_none()) else {
                    continue;
                };
                // Otherwise the shard would close, get no next owner, and open again.
                if self.shared.refusal().is_none() {
                    wish.send_replace(Some(GiveAway { to: next.map(str::to_owned) }));
                }
            }
            self.measure(&state).await;
            self.report(&state).await;
        }
        Ok(state)
    }

    /// Keeps a meter for each shard that is served, and gives it a sample when one is due.
    async fn measure(&mut self, state: &State) {
        let (now, rest) = (Instant::now(), self.shared.options.rest);
        let disks: BTreeMap<_, _> =
            self.shared.serving.lock().iter().map(|(&shard, one)| (shard, Arc::clone(&one.disk))).collect();
        let epoch = |shard: &u32| disks.get(shard).map(|disk| disk.log().session());
        self.meters.retain(|shard, meter| meter.report.epoch == epoch(shard));
        for (&shard, disk) in &disks {
            let new = || Meter::new(disk.log().session(), state.last_report(shard), now);
            self.meters.entry(shard).or_insert_with(new);
        }
        if !self.meters.values().any(|meter| meter.is_due(rest, now)) {
            return;
        }
        for (shard, calls, partitions) in self.host.loads().await {
            if let Some((meter, disk)) = self.meters.get_mut(&shard).zip(disks.get(&shard)) {
                let work = calls + disk.figures().written_bytes / 1024;
                meter.add(Sample { work, partitions }, rest, now);
            }
        }
    }

    /// Writes the reports on this node's shards that etcd lacks. After a failure, the next round does.
    async fn report(&self, state: &State) {
        let (mut unchanged, mut writes) = (Vec::new(), Vec::new());
        for (&shard, wish) in &self.owned {
            let own = self.meters.get(&shard).filter(|_| wish.borrow().is_none()).map(|meter| meter.report);
            let is_owner = state.owner(shard) == Some(self.shared.name());
            if is_owner && own != state.served(shard) && writes.len() < MOST_WRITES {
                let report = own.unwrap_or(Report { epoch: None, ..state.last_report(shard) });
                unchanged.push(state.owner_unchanged(shard));
                writes.push(report.write(shard));
            }
        }
        if !writes.is_empty() {
            _ = self.shared.write(unchanged, writes).await;
        }
    }

    /// Writes what etcd lacks about this node, its shards and the cluster. Returns true if that was nothing.
    async fn register(&self, state: &State, lease: i64) -> Result<bool, String> {
        let (shared, name, record) = (&self.shared, self.shared.name(), self.shared.record());
        let (mut unchanged, mut writes) = (vec![state.member_unchanged(name)], Vec::new());
        match state.members.get(name) {
            Some(member) if member.value.addr != record.addr => {
                let error =
                    crate::Error::NameInUse { name: name.to_owned(), addr: member.value.advertise.clone() };
                shared.fail(error);
                return Err("another node has this name".to_owned());
            }
            Some(member) if member.lease == lease && member.value == record => {}
            _ => writes.push(Write::Put(
                member_key(name),
                serde_json::to_string(&record).unwrap_or_default(),
                lease,
            )),
        }
        // These are the shards of this node's last process, and those whose keys etcd has dropped.
        let inherited = state.owners.iter().filter(|(_, owner)| owner.value == name && owner.lease != lease);
        let dropped = self
            .owned
            .iter()
            .filter(|(shard, wish)| state.owner(**shard).is_none() && wish.borrow().is_none());
        for &shard in
            inherited.map(|(shard, _)| shard).chain(dropped.map(|(shard, _)| shard)).take(MOST_WRITES)
        {
            unchanged.push(state.owner_unchanged(shard));
            writes.push(Write::Put(owner_key(shard), name.to_owned(), lease));
        }
        let checked = shared.check_bucket(state);
        // A new node with a wrong bucket may be the first at an etcd that has lost its data. It must not end the others.
        let overrules =
            checked.is_err() && state.owners.is_empty() && *shared.phase.borrow() != Phase::Joining;
        if overrules || (checked.is_ok() && state.bucket_id.is_none()) {
            unchanged.push(if overrules { state.owner_unchanged(0) } else { (BUCKET_ID.to_owned(), 0) });
            writes.push(Write::Put(BUCKET.to_owned(), shared.options.bucket_url.clone(), 0));
            writes.extend(shared.bucket_id.get().map(|id| Write::Put(BUCKET_ID.to_owned(), id.clone(), 0)));
        } else if let Err(error) = checked {
            shared.fail(error);
            return Err("the cluster has another bucket".to_owned());
        }
        if state.shards.value == 0 && shared.lease.is_steady() {
            // No running node has written the number, so this one begins the cluster.
            shared.shards.fetch_max(shared.options.shards, Relaxed);
        }
        let shards = shared.shards.load(Relaxed);
        if state.shards.value < shards {
            unchanged.push((SHARDS.to_owned(), state.shards.revision));
            writes.push(Write::Put(SHARDS.to_owned(), shards.to_string(), 0));
        }
        if writes.is_empty() {
            return Ok(true);
        }
        shared.write(unchanged, writes).await.map(|_| false)
    }

    /// Begins to own the shards that etcd gives to this node, and removes the copies of those that others have.
    fn follow_owners(&mut self, state: &State) {
        for (&shard, owner) in &state.owners {
            if self.shard_of.values().any(|&busy| busy == shard) {
                continue;
            }
            let (shared, host) = (Arc::clone(&self.shared), self.host.clone());
            let task = if owner.value == shared.name() {
                let (wish, is_handed_over) = (watch::Sender::new(None), !self.claimed.remove(&shard));
                self.owned.insert(shard, wish.clone());
                self.without_copy.remove(&shard);
                self.tasks.spawn(Ownership { shared, host, shard, is_handed_over, wish }.run())
            } else if self.without_copy.insert(shard) {
                self.tasks.spawn(remove_copy(shared, shard, host.dir_of(shard)))
            } else {
                continue;
            };
            self.shard_of.insert(task.id(), shard);
        }
    }

    /// Claims the free shards that fall to this node, and those that their node has left lying.
    async fn claim(&mut self, state: &State, lease: i64) -> Result<(), String> {
        let (shared, name, claims) = (&self.shared, self.shared.name(), plan::claims(state));
        if !shared.lease.is_steady() || *shared.phase.borrow() == Phase::Leaving {
            self.free_since.clear();
            return Ok(());
        }
        self.free_since.retain(|&shard, _| state.owner(shard).is_none());
        let is_fit = shared.fitness.lock().standing(Instant::now()) == Standing::Fit;
        for (shard, taker) in claims {
            let free_for = self.free_since.entry(shard).or_insert_with(Instant::now).elapsed();
            if taker != name && (free_for < shared.lease.beat() * 2 || !is_fit) {
                continue;
            }
            let unchanged = vec![state.owner_unchanged(shard), state.member_unchanged(name)];
            if shared.write(unchanged, vec![Write::Put(owner_key(shard), name.to_owned(), lease)]).await? {
                self.claimed.insert(shard);
            }
        }
        Ok(())
    }
}
