//! Guards a topic's directory with locks, and tracks which incarnation owns it and which ones are retired.
//!
//! Hold a guard to create, rename or open by path anything in the directory. A partition's guard covers the files of
//! that partition. The topic's guard covers everything, and excludes all other guards. A thread holds one at a time.
//!
//! This module knows nothing of open logs or positions: their owner, the [`Tenant`], is told when an incarnation is gone.

mod partition;

use std::{
    collections::{BTreeMap, VecDeque},
    fmt::Debug,
    sync::{Arc, Weak},
};

use foldhash::HashMap;
use parking_lot::{Mutex, RwLock, RwLockWriteGuard};

pub(super) use self::partition::PartitionGuard;
use self::partition::PartitionState;
use super::{
    Inner,
    history::{PartitionHistory, TopicHistory},
    incarnation::{self, Owner},
    layout::PartitionPaths,
};
use crate::{
    Error, Result,
    identity::{Incarnation, PartitionId},
    plugin::Visit,
};

/// How many retired incarnations are remembered. By the time one drops off the list, no caller still uses it.
const RETIRED_KEPT: usize = 64;

/// Owns an incarnation's state in memory.
pub(super) trait Tenant: Debug + Send + Sync {
    /// Closes the incarnation's logs and forgets its positions, because the incarnation is gone. Called with the guard
    /// held, before its directory is moved.
    fn retire(&self, id: Incarnation);

    /// Closes every file in the directory, because it is about to be moved.
    fn vacate(&self);
}

#[derive(Debug)]
pub(super) struct Directory {
    pub(super) name: Arc<str>,
    tenant: Weak<dyn Tenant>,
    /// The incarnation that owns the directory, once this process has checked and durably marked it.
    claimed: RwLock<Option<Incarnation>>,
    partitions: Mutex<BTreeMap<PartitionId, Arc<Mutex<PartitionState>>>>,
    retired: Mutex<VecDeque<Incarnation>>,
    histories: Mutex<HashMap<Incarnation, Arc<TopicHistory>>>,
}

/// The directory, with the topic's guard held.
#[derive(Debug)]
pub(super) struct Guarded<'a> {
    directory: &'a Directory,
    claimed: RwLockWriteGuard<'a, Option<Incarnation>>,
}

impl Directory {
    pub(super) fn new(name: Arc<str>, tenant: Weak<dyn Tenant>) -> Self {
        let (claimed, partitions, retired, histories) = Default::default();
        Self { name, tenant, claimed, partitions, retired, histories }
    }

    /// Takes the topic's guard. Waits while a log of the topic is being opened or closed.
    pub(super) fn lock(&self) -> Guarded<'_> {
        Guarded { directory: self, claimed: self.claimed.write() }
    }

    /// Returns the owner of the directory. `claimed` comes from a guard that is held.
    fn owner(&self, store: &Inner, claimed: Option<Incarnation>) -> Result<Owner> {
        match claimed {
            Some(id) => Ok(Owner::Of(id)),
            None => incarnation::owner(&**store.runtime.disk(), &store.layout.topic(&self.name)?),
        }
    }

    /// Calls `visit` with the directory and returns true, if it exists and belongs to `id`. Takes a share of the topic's
    /// guard, as a partition does.
    pub(super) fn visit_if_owned(&self, store: &Inner, id: Incarnation, visit: Visit<'_>) -> Result<bool> {
        let _share = self.claimed.read();
        // The marker counts, not the claim: the directory may have been moved by hand.
        if self.is_retired(id) || self.owner(store, None)? != Owner::Of(id) {
            return Ok(false);
        }
        visit(&**store.runtime.disk(), store.layout.topic(&self.name)?.dir()).map(|()| true)
    }

    /// Returns the error for a caller that asks for `wanted`, while the directory belongs to `found`.
    fn foreign(&self, store: &Inner, found: Incarnation, wanted: Incarnation) -> Error {
        Error::Unusable {
            path: store.layout.entry(&self.name).dir().to_owned(),
            reason: format!(
                "it belongs to incarnation {found}, not to {wanted}; use that one, or delete it first"
            ),
        }
    }

    pub(super) fn is_retired(&self, id: Incarnation) -> bool {
        self.retired.lock().contains(&id)
    }

    /// Returns the retired incarnations, if there are some and the directory knows no other.
    pub(super) fn only_retired(&self) -> Option<Box<[Incarnation]>> {
        let is_vacant = self.claimed.try_read()?.is_none() && self.histories.lock().is_empty();
        let retired = self.retired.lock();
        (is_vacant && !retired.is_empty()).then(|| retired.iter().copied().collect())
    }

    /// Returns the history of the incarnation's partitions. The caller can add to it.
    pub(super) fn history(&self, id: Incarnation) -> Arc<TopicHistory> {
        if self.is_retired(id) {
            return Arc::default();
        }
        Arc::clone(self.histories.lock().entry(id).or_default())
    }

    /// Returns the history of one partition.
    pub(super) fn remembered(&self, id: Incarnation, partition: PartitionId) -> PartitionHistory {
        self.histories.lock().get(&id).map(|history| history.of(partition)).unwrap_or_default()
    }

    fn had_messages(&self, id: Incarnation) -> bool {
        self.histories.lock().get(&id).is_some_and(|history| history.had_messages())
    }

    /// Marks an incarnation as gone: from now on its logs and files are refused.
    pub(super) fn retire(&self, id: Incarnation) {
        let mut retired = self.retired.lock();
        if !retired.contains(&id) {
            retired.push_back(id);
        }
        if retired.len() > RETIRED_KEPT {
            retired.pop_front();
        }
        drop(retired);
        self.histories.lock().remove(&id);
    }

    /// Marks a retired incarnation as present again.
    pub(super) fn restore(&self, id: Incarnation) {
        self.retired.lock().retain(|&other| other != id);
    }
}

impl Guarded<'_> {
    /// Makes sure that the topic's directory exists, durably, and belongs to this incarnation: see
    /// [`incarnation::claim`].
    ///
    /// # Errors
    /// As [`PartitionGuard::prepare`].
    pub(super) fn claim(&mut self, store: &Inner, id: Incarnation) -> Result<()> {
        let name = &self.directory.name;
        if self.directory.is_retired(id) {
            let reason = format!("{id} of topic {name} is gone");
            return Err(Error::InvalidArgument { name: "incarnation", reason });
        }
        if *self.claimed != Some(id) {
            *self.claimed = None;
            self.require_messages(store, id)?;
            let before = incarnation::claim(&**store.runtime.disk(), &store.layout, name, id, |old| {
                if let Some(tenant) = self.directory.tenant.upgrade() {
                    tenant.retire(old);
                    tenant.vacate();
                }
                store.runtime.metrics().forget(name, old);
            })?;
            if before == Owner::Illegible {
                store.count_error("state_file");
            }
            *self.claimed = Some(id);
        }
        Ok(())
    }

    /// Like [`claim`](Self::claim), but does not trust an earlier claim of `id`: its directory may have been removed.
    fn claim_again(&mut self, store: &Inner, id: Incarnation) -> Result<()> {
        self.claimed.take_if(|former| *former == id);
        // Without metadata, nothing says which of two incarnations is the wrong one.
        if !store.options.has_metadata
            && !self.directory.is_retired(id)
            && let Owner::Of(found) = self.owner(store)?
            && found != id
        {
            return Err(self.directory.foreign(store, found, id));
        }
        self.claim(store, id)
    }

    /// Fails if the topic has messages whose directory is missing. A new directory would be in the way when the old one
    /// comes back.
    fn require_messages(&self, store: &Inner, id: Incarnation) -> Result<()> {
        if !self.directory.had_messages(id) {
            return Ok(());
        }
        let paths = store.layout.topic(&self.directory.name)?;
        let is_here = match incarnation::owner(&**store.runtime.disk(), &paths)? {
            Owner::NoDirectory => false,
            Owner::Of(found) => found == id,
            // The topic's directory has lost its marker, or it is the mount point of a disk that is not mounted.
            Owner::Unmarked | Owner::Illegible => store.holds_partitions(&paths)?,
        };
        if is_here { Ok(()) } else { Err(Error::Missing { dir: paths.dir().to_owned() }) }
    }

    /// Like [`PartitionGuard::existing`], for any partition.
    pub(super) fn existing(
        &self,
        store: &Inner,
        id: Incarnation,
        partition: PartitionId,
    ) -> Result<Option<PartitionPaths>> {
        self.directory.existing(store, self.owner(store)?, id, partition)
    }

    /// Returns the owner of the directory.
    pub(super) fn owner(&self, store: &Inner) -> Result<Owner> {
        self.directory.owner(store, *self.claimed)
    }

    /// Forgets the owner of the directory; the next use checks it again.
    pub(super) fn look_again(&mut self) {
        *self.claimed = None;
    }
}
