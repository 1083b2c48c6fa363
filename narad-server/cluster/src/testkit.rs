//! A simulated etcd and a simulated network, for many nodes in one process. Each node gets its own handles, which can be
//! cut off.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    future::pending,
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use narad_broker::internal::ShardHost;
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::{Coordinator, Entry, Listing, Network, NetworkError, Write};

/// A switch that cuts one handle off.
#[derive(Debug, Clone, Default)]
pub struct Cable(watch::Sender<bool>);

impl Cable {
    /// Cuts the handle off, or connects it again.
    pub fn set_cut(&self, is_cut: bool) {
        self.0.send_replace(is_cut);
    }

    fn is_cut(&self) -> bool {
        *self.0.borrow()
    }

    async fn whole(&self) {
        _ = self.0.subscribe().wait_for(|&is_cut| !is_cut).await;
    }
}

#[derive(Debug, Default)]
struct Keys {
    entries: BTreeMap<String, Entry>,
    /// The time of each lease, and when it was last kept alive.
    leases: HashMap<i64, (Duration, Instant)>,
    last_lease: i64,
    /// How many of the next writes are made without an answer.
    lost_answers: u32,
    keeps_leases: bool,
    is_full: bool,
}

/// An etcd in memory. A clone is another handle to it, with the same cable.
#[derive(Debug, Clone, Default)]
pub struct SimEtcd {
    keys: Arc<Mutex<Keys>>,
    revision: watch::Sender<i64>,
    server: Cable,
    /// Connects this handle.
    pub cable: Cable,
}

impl SimEtcd {
    /// Returns a handle with a cable of its own.
    #[must_use]
    pub fn handle(&self) -> Self {
        Self { cable: Cable::default(), ..self.clone() }
    }

    /// Stops the server, or lets it go on. Its leases run out meanwhile, as those of a frozen etcd do.
    pub fn set_frozen(&self, is_frozen: bool) {
        self.server.set_cut(is_frozen);
    }

    /// Refuses all puts, like an etcd at its quota, or takes them again.
    pub fn set_full(&self, is_full: bool) {
        self.keys.lock().is_full = is_full;
    }

    /// Forgets everything, like an etcd that has lost its disks.
    pub fn wipe(&self) {
        let mut keys = self.keys.lock();
        (keys.entries, keys.leases) = Default::default();
        self.revision.send_replace(0);
    }

    /// Makes the next `count` writes, but loses their answers. Reports of loads do not count, because they come at any time.
    pub fn lose_answers(&self, count: u32) {
        self.keys.lock().lost_answers = count;
    }

    /// From now on a lease ends only by [`expire`](Self::expire). For tests whose clock jumps.
    pub fn keep_leases(&self) {
        self.keys.lock().keeps_leases = true;
    }

    /// Ends the lease of a node now.
    pub fn expire(&self, node: &str) {
        let mut keys = self.keys.lock();
        if let Some(lease) = keys.entries.get(&crate::state::member_key(node)).map(|entry| entry.lease) {
            self.end_lease(&mut keys, lease);
        }
    }

    fn end_lease(&self, keys: &mut Keys, lease: i64) {
        keys.leases.remove(&lease);
        keys.entries.retain(|_, entry| entry.lease != lease);
        self.revision.send_modify(|revision| *revision += 1);
    }

    async fn answer<T>(&self, work: impl FnOnce(&mut Keys) -> Result<T, String>) -> Result<T, String> {
        tokio::task::yield_now().await;
        if self.cable.is_cut() || self.server.is_cut() {
            sleep(Duration::from_millis(20)).await;
            return Err("no answer".to_owned());
        }
        let mut keys = self.keys.lock();
        let is_over = |(_, (time, renewed)): &(&i64, &(Duration, Instant))| {
            !keys.keeps_leases && renewed.elapsed() > *time
        };
        let over: Vec<i64> = keys.leases.iter().filter(is_over).map(|(&lease, _)| lease).collect();
        over.into_iter().for_each(|lease| self.end_lease(&mut keys, lease));
        work(&mut keys)
    }
}

#[async_trait]
impl Coordinator for SimEtcd {
    async fn grant(&self, time: Duration) -> Result<i64, String> {
        let grant = |keys: &mut Keys| {
            keys.last_lease += 1;
            keys.leases.insert(keys.last_lease, (time, Instant::now()));
            Ok(keys.last_lease)
        };
        self.answer(grant).await
    }

    async fn keep_alive(&self, lease: i64) -> Result<bool, String> {
        self.answer(|keys| {
            Ok(keys.leases.get_mut(&lease).map(|(_, renewed)| *renewed = Instant::now()).is_some())
        })
        .await
    }

    async fn revoke(&self, lease: i64) -> Result<(), String> {
        let revoke = |keys: &mut Keys| {
            self.end_lease(keys, lease);
            Ok(())
        };
        self.answer(revoke).await
    }

    async fn list(&self) -> Result<Listing, String> {
        self.answer(|keys| {
            Ok(Listing {
                revision: *self.revision.borrow(),
                entries: keys.entries.values().cloned().collect(),
            })
        })
        .await
    }

    async fn changed(&self, revision: i64) -> Result<(), String> {
        _ = self.revision.subscribe().wait_for(|&now| now > revision).await;
        self.answer(|_| Ok(())).await
    }

    async fn write(&self, unchanged: Vec<(String, i64)>, writes: Vec<Write>) -> Result<bool, String> {
        let write = |keys: &mut Keys| {
            if unchanged.len().max(writes.len()) > 128 {
                return Err("too many operations in txn request".to_owned());
            }
            if keys.is_full && writes.iter().any(|write| matches!(write, Write::Put(..))) {
                return Err("database space exceeded".to_owned());
            }
            if unchanged
                .iter()
                .any(|(key, revision)| keys.entries.get(key).map_or(0, |entry| entry.revision) != *revision)
            {
                return Ok(false);
            }
            if writes.iter().any(
                |write| matches!(write, Write::Put(_, _, lease @ 1..) if !keys.leases.contains_key(lease)),
            ) {
                return Err("requested lease not found".to_owned());
            }
            self.revision.send_modify(|revision| *revision += 1);
            let revision = *self.revision.borrow();
            let is_report =
                |write: &Write| matches!(write, Write::Put(key, ..) if key.starts_with("report/"));
            let is_lost = keys.lost_answers > 0 && !writes.iter().all(is_report);
            for write in writes {
                match write {
                    Write::Put(key, value, lease) => {
                        keys.entries.insert(key.clone(), Entry { key, value, lease, revision })
                    }
                    Write::Delete(key) => keys.entries.remove(&key),
                };
            }
            keys.lost_answers -= u32::from(is_lost);
            if is_lost { Err("no answer".to_owned()) } else { Ok(true) }
        };
        self.answer(write).await
    }
}

/// A node that answers calls. The channel closes when it ends.
type Listener = (ShardHost, Cable, watch::Receiver<()>);

/// A network in memory. A cut cable holds calls and answers back, as a real network does.
#[derive(Debug, Clone, Default)]
pub struct SimNetwork {
    listeners: Arc<Mutex<HashMap<String, Listener>>>,
    calls: Arc<Mutex<u64>>,
    unknown: Arc<Mutex<HashSet<String>>>,
    addr: String,
    /// Connects this handle.
    pub cable: Cable,
}

impl SimNetwork {
    /// Returns the handle of the node that listens at `addr`.
    #[must_use]
    pub fn at(&self, addr: &str) -> Self {
        Self { addr: addr.to_owned(), cable: Cable::default(), ..self.clone() }
    }

    /// Lets each look-up of `addr` fail, or work again.
    pub fn set_unknown(&self, addr: &str, is_unknown: bool) {
        let mut unknown = self.unknown.lock();
        _ = if is_unknown { unknown.insert(addr.to_owned()) } else { unknown.remove(addr) };
    }

    /// Returns how many calls all nodes have made.
    pub fn calls(&self) -> u64 {
        *self.calls.lock()
    }
}

#[async_trait]
impl Network for SimNetwork {
    async fn call(&self, addr: &str, request: Bytes) -> Result<Bytes, NetworkError> {
        *self.calls.lock() += 1;
        if self.unknown.lock().contains(addr) {
            return Err(NetworkError::NotSent(format!("cannot look up {addr}: Name or service not known")));
        }
        self.cable.whole().await;
        let listener =
            self.listeners.lock().get(addr).cloned().filter(|(.., alive)| alive.has_changed().is_ok());
        let (host, cable, mut alive) =
            listener.ok_or_else(|| NetworkError::NotSent("connection refused".to_owned()))?;
        let answer = async {
            cable.whole().await;
            let answer = host.answer(request).await;
            tokio::join!(cable.whole(), self.cable.whole());
            answer
        };
        tokio::select! {
            biased;
            _ = alive.changed() => Err(NetworkError::Lost("connection reset".to_owned())),
            answer = answer => Ok(answer),
        }
    }

    async fn serve(&self, host: ShardHost) {
        let (_alive, alive) = watch::channel(());
        self.listeners.lock().insert(self.addr.clone(), (host, self.cable.clone(), alive));
        pending().await
    }
}
