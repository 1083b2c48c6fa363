//! The life of one shard on this node: fence the last owner, serve, and then give it away or lose it.

use std::{
    io,
    path::{Path, PathBuf},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use narad_broker::{
    BrokerError,
    internal::{Leave, ShardHost},
};
use narad_bucket::{
    BucketDisk, BucketSnapshot, Local, Opening, begin_hand_over, check_copy, finish_hand_over, last_owner,
    shards, wait_for_turn,
};
use narad_core::{
    disk::{Disk, FileKind},
    internal::Replica,
};
use narad_meta::TopicName;
use object_store::ObjectStore;
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
};

use crate::{
    Error, Write,
    fitness::Checkup,
    lease::Stamp,
    plan,
    shared::{Serving, Shared},
    state::{Phase, Report, State, owner_key},
};

/// How long the bucket gets for the last changes of a shard that is given away.
const GIVING_UP: Duration = Duration::from_secs(4);
/// How long the leader keeps shard 0 for shards that other nodes are opening.
const OPENING: Duration = Duration::from_secs(3);
/// How often a shard is opened before another node may try, and how often its next owner is named.
const TRIES: usize = 5;

/// The wish to give a shard away, with its next owner if there is one.
#[derive(Clone)]
pub(crate) struct GiveAway {
    pub(crate) to: Option<String>,
}

/// A shard that etcd has given to this node.
pub(crate) struct Ownership {
    pub(crate) shared: Arc<Shared>,
    pub(crate) host: ShardHost,
    pub(crate) shard: u32,
    pub(crate) is_handed_over: bool,
    pub(crate) wish: watch::Sender<Option<GiveAway>>,
}

impl Ownership {
    /// Runs until the shard is given away or lost.
    pub(crate) async fn run(self) {
        let shard = self.shard;
        loop {
            let disk = self.open().await;
            self.shared.failing.lock().remove(&shard);
            let wanted = match disk {
                Some(disk) => self.serve(disk).await,
                None => self.wish.borrow().clone(),
            };
            let Some(GiveAway { to }) = wanted else { return };
            match self.name_next_owner(to.as_deref()).await {
                Ok(next) => return tracing::info!(shard, to = next, "gave a shard away"),
                Err(error) => tracing::warn!(shard, error, "a shard could not be given away"),
            }
            if *self.shared.phase.borrow() == Phase::Leaving {
                return;
            }
            self.wish.send_replace(None);
        }
    }

    /// Opens the shard, and tries again until that works. Returns `None` if it is no longer wanted here.
    async fn open(&self) -> Option<Arc<BucketDisk>> {
        let (begun, shard) = (Instant::now(), self.shard);
        let (mut fenced, mut own_failures) = (None, 0);
        loop {
            let disk = match fenced.take() {
                Some(disk) => Ok(disk),
                None => tokio::select! {
                    biased;
                    () = self.until_unwanted() => return None,
                    disk = self.fence() => disk.map(Arc::new),
                },
            };
            let (reason, is_fatal) = match disk {
                Ok(disk) => match self.host.open(shard, Arc::<BucketDisk>::clone(&disk)).await {
                    Ok(()) => {
                        let (took, epoch) = (begun.elapsed(), disk.log().session());
                        let opens = if self.is_handed_over {
                            &self.shared.hand_overs
                        } else {
                            &self.shared.takeovers
                        };
                        opens.observe(took);
                        tracing::info!(shard, epoch, seconds = took.as_secs_f64(), "serving a shard");
                        return Some(disk);
                    }
                    Err(error) => {
                        // While the leader is away or misses the bucket, the fence stands.
                        fenced =
                            matches!(error, BrokerError::Away(_) | BrokerError::ReplicaAway).then_some(disk);
                        own_failures += usize::from(fenced.is_none());
                        (error.to_string(), matches!(error, BrokerError::Invalid { .. }))
                    }
                },
                Err(narad_bucket::Error::Replaced) => return None,
                Err(error) => {
                    own_failures += usize::from(matches!(error, narad_bucket::Error::Directory { .. }));
                    (error.to_string(), error.is_lasting() && *self.shared.phase.borrow() == Phase::Joining)
                }
            };
            if is_fatal {
                self.shared.fail(Error::Shard { shard, reason: reason.clone() });
            }
            if own_failures >= TRIES
                && plan::next_owner(&self.shared.state.borrow(), self.shared.name(), shard, None).is_some()
            {
                // The shard itself may be at fault, so the others stay here.
                self.shared.fitness.lock().pause(format!("shard {shard}: {reason}"), Instant::now());
                self.wish.send_replace(Some(GiveAway { to: None }));
            }
            self.say_failing(reason);
            if timeout(self.shared.lease.beat() / 2, self.until_unwanted()).await.is_ok() {
                return None;
            }
        }
    }

    fn say_failing(&self, reason: String) {
        if self.shared.failing.lock().insert(self.shard, reason.clone()).as_ref() != Some(&reason) {
            tracing::warn!(shard = self.shard, reason, "a shard cannot be opened yet");
        }
    }

    /// Takes the shard's directory in the bucket over. A single broker is no member, so it is waited for.
    async fn fence(&self) -> Result<BucketDisk, narad_bucket::Error> {
        let Shared { services, options, .. } = &*self.shared;
        let (store, prefix) = (&services.store, shards::prefix_of(&services.prefix, self.shard));
        let (owner, mut opening) = tokio::join!(last_owner(&**store, &prefix), self.prepare(&prefix));
        if owner?.is_some_and(|owner| !owner.starts_with(shards::NODE)) {
            drop(opening);
            let local_topics = local_topics(store, &prefix).await?;
            let on_wait = |active: &str| {
                // Say it while the broker can still change them.
                if !local_topics.is_empty() {
                    let names = local_topics.join(", ");
                    let reason = format!(
                        "the single broker {active} has local topics; make them shared first: {names}"
                    );
                    self.shared.fail(Error::Shard { shard: self.shard, reason });
                }
                self.say_failing(format!("this node is a standby; the single broker {active} is active"))
            };
            wait_for_turn(&**store, &prefix, None, options.takeover_after, on_wait).await;
            opening = self.prepare(&prefix).await;
        }
        opening?.finish().await
    }

    /// Looks at the shard in the bucket, and does not disturb its owner.
    async fn prepare(&self, prefix: &object_store::path::Path) -> Result<Opening, narad_bucket::Error> {
        let Shared { services, options, .. } = &*self.shared;
        let mut bucket = options.bucket.clone();
        (bucket.owner, bucket.sends_heartbeats) =
            (format!("{}{} at {}", shards::NODE, options.name, options.addr), false);
        let (all, members) = {
            let state = self.shared.state.borrow();
            (u64::from(state.shards.value), state.members.len() as u64)
        };
        bucket.keep_local_bytes /= all.div_ceil(members.max(1)).max(1);
        let local = Local { disk: Arc::clone(&services.disk), dir: self.host.dir_of(self.shard) };
        Opening::prepare(local, Arc::clone(&services.store), prefix, bucket).await
    }

    /// Serves the shard, and closes it in the end. Returns the wish to give it away, or `None` if it was lost.
    async fn serve(&self, disk: Arc<BucketDisk>) -> Option<GiveAway> {
        let (shared, shard) = (&self.shared, self.shard);
        shared.serving.lock().insert(shard, Serving { disk: Arc::clone(&disk), proved: None });
        shared.has_news.notify_one();
        let wish = tokio::select! {
            biased;
            () = self.until_other_owner() => None,
            () = disk.log().replaced() => None,
            wish = self.until_free_to_go() => wish,
            () = self.keep_proving(&disk) => None,
        };
        let why = match &wish {
            Some(GiveAway { to: Some(_) }) => Leave::HandOver,
            Some(GiveAway { to: None }) => Leave::Stop,
            None => {
                tracing::warn!(shard, "another node has taken a shard over");
                shared.serving.lock().remove(&shard);
                Leave::Lost
            }
        };
        let mut close = pin!(async {
            match why {
                Leave::HandOver => tokio::join!(begin_hand_over(&disk), self.host.close(shard, why)).1,
                Leave::Stop | Leave::Lost => self.host.close(shard, why).await,
            }
        });
        // The close waits for the bucket. If only this node misses that, the next owner does better.
        let bucket_is_away = async {
            while disk.figures().away_for < GIVING_UP {
                sleep(GIVING_UP / 10).await;
            }
        };
        let closed = tokio::select! {
            closed = &mut close => closed,
            () = bucket_is_away => {
                disk.abandon();
                close.await
            }
        };
        let closed = closed.map_err(|error| error.to_string());
        shared.serving.lock().remove(&shard);
        let given_up = match why {
            Leave::HandOver => finish_hand_over(&disk, GIVING_UP).await,
            Leave::Stop => disk.close_within(GIVING_UP).await,
            Leave::Lost => return None,
        };
        if let Err(error) = closed.and(given_up.map_err(|error| error.to_string())) {
            tracing::warn!(shard, error, "a shard was not closed cleanly; its next owner recovers it");
        }
        wish
    }

    /// While etcd gives no proof of ownership, gets it from the bucket. Ends if the bucket has another owner.
    async fn keep_proving(&self, disk: &BucketDisk) {
        let (shared, due) = (&self.shared, self.shared.lease.proof_time() / 2);
        let mut proved: Option<Stamp> = None;
        loop {
            if proved
                .into_iter()
                .chain(shared.proved_by_lease(self.shard))
                .all(|stamp| shared.lease.age(stamp) >= due)
            {
                proved = Some(shared.lease.stamp());
                if disk.prove_ownership().await.is_err() {
                    return;
                }
                shared.serving.lock().entry(self.shard).and_modify(|serving| serving.proved = proved);
            }
            sleep(due / 4).await;
        }
    }

    /// Makes another node the owner in etcd. A node that stops leaves the shard without one if none takes it.
    async fn name_next_owner(&self, wanted: Option<&str>) -> Result<Option<String>, String> {
        let (shared, shard) = (&self.shared, self.shard);
        for _ in 0..TRIES {
            let state = shared.refresh().await?;
            if state.owner(shard) != Some(shared.name()) {
                return Ok(state.owner(shard).map(str::to_owned));
            }
            let mut unchanged = vec![state.owner_unchanged(shard), state.member_unchanged(shared.name())];
            let next = plan::next_owner(&state, shared.name(), shard, wanted)
                .and_then(|next| state.members.get_key_value(next));
            let write = match next {
                Some((next, member)) => {
                    unchanged.push(state.member_unchanged(next));
                    Write::Put(owner_key(shard), next.clone(), member.lease)
                }
                None if *shared.phase.borrow() == Phase::Leaving => Write::Delete(owner_key(shard)),
                None => return Err("no other node takes it".to_owned()),
            };
            // The supervisor may not have announced the hand-over yet.
            let report = Report { epoch: None, ..state.last_report(shard) };
            if shared.write(unchanged, vec![write, report.write(shard)]).await? {
                return Ok(next.map(|(next, _)| next.clone()));
            }
        }
        Err("the members keep changing".to_owned())
    }

    async fn until_other_owner(&self) {
        let is_other = |owner: &str| owner != self.shared.name();
        _ = self
            .shared
            .state
            .subscribe()
            .wait_for(|state| state.owner(self.shard).is_some_and(is_other))
            .await;
    }

    async fn wished(&self) -> Option<GiveAway> {
        self.wish.subscribe().wait_for(Option::is_some).await.ok()?.clone()
    }

    /// Waits for the wish to give the shard away. Shard 0 then waits for the shards that are being opened: they need the
    /// leader, and would be away for two hand-overs.
    async fn until_free_to_go(&self) -> Option<GiveAway> {
        let wish = self.wished().await?;
        if self.shard == 0 && wish.to.is_some() {
            let all_are_open = |state: &Arc<State>| {
                state.owners.keys().all(|&shard| shard == 0 || state.served(shard).is_some())
            };
            _ = timeout(OPENING, self.shared.state.subscribe().wait_for(all_are_open)).await;
        }
        Some(wish)
    }

    async fn until_unwanted(&self) {
        tokio::select! {
            () = self.until_other_owner() => {}
            _ = self.wished() => {}
        }
    }
}

/// Removes the local copy of a shard that another node has. A directory that is no copy of the bucket stays, and so does
/// one with content that the bucket has lost.
pub(crate) async fn remove_copy(shared: Arc<Shared>, shard: u32, dir: PathBuf) {
    fn remove(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        let mut entries = disk.list(dir)?;
        // As long as anything is left, this file says that it is a copy.
        entries.sort_by_key(|entry| entry.name == "BUCKET");
        for entry in entries {
            let path = dir.join(&entry.name);
            if entry.kind == FileKind::Directory { remove(disk, &path) } else { disk.remove_file(&path) }?;
        }
        disk.remove_dir(dir)
    }
    let services = &shared.services;
    let local = Local { disk: Arc::clone(&services.disk), dir };
    if !local.disk.metadata(&local.dir.join("BUCKET")).is_ok_and(|note| note.len > 0) {
        return;
    }
    let prefix = shards::prefix_of(&services.prefix, shard);
    let check = async {
        let mut failures = 0;
        while let Err(error) = check_copy(&local, &services.store, &prefix).await {
            // The owner can delete an object just before it is read.
            let misses_bucket = shared.checkup.lock().as_ref().is_some_and(Checkup::misses_bucket);
            failures += usize::from(error.is_lasting() && !misses_bucket);
            if failures == TRIES {
                tracing::error!(shard, %error, "the local copy of a shard stays");
                return false;
            }
            sleep(shared.lease.beat()).await;
        }
        true
    };
    // This task keeps the node from opening the shard, and from leaving.
    let (mut state, mut phase) = (shared.state.subscribe(), shared.phase.subscribe());
    let is_in_bucket = tokio::select! {
        is_in_bucket = Box::pin(check) => is_in_bucket,
        true = async { state.wait_for(|state| state.owner(shard) == Some(shared.name())).await.is_ok() } => false,
        true = async { phase.wait_for(|phase| *phase == Phase::Leaving).await.is_ok() } => false,
    };
    if !is_in_bucket {
        return;
    }
    if let Ok(Err(error)) = spawn_blocking(move || remove(&*local.disk, &local.dir)).await {
        tracing::warn!(shard, %error, "the local copy of a shard could not be removed");
    }
}

/// Returns the local topics of the single broker at `prefix` that have files. Writes nothing.
async fn local_topics(
    store: &Arc<dyn ObjectStore>,
    prefix: &object_store::path::Path,
) -> Result<Vec<String>, narad_bucket::Error> {
    let dirs = BucketSnapshot::open(Arc::clone(store), prefix, "").await?.outside_dirs();
    let names = dirs.iter().filter_map(|dir| TopicName::new(dir.strip_prefix("topics/")?).ok());
    Ok(names.map(|name| name.to_string()).collect())
}
