//! Guards one partition's directory, so that the partitions of a topic do not wait for each other's fsyncs.
//!
//! The guard is the partition's own lock, and then a share of the topic's.

use std::sync::Arc;

use parking_lot::{
    ArcMutexGuard, Mutex, RawMutex, RwLockReadGuard, RwLockUpgradableReadGuard, RwLockWriteGuard,
};

use super::{Directory, Guarded};
use crate::{
    Error, Result,
    disk::{Disk, FileKind},
    identity::{Incarnation, PartitionId},
    store::{Inner, files, incarnation::Owner, layout::PartitionPaths, presence},
};

/// What a partition's own lock protects in memory.
#[derive(Debug, Default)]
pub(super) struct PartitionState {
    /// True from the creation of its directory until that name is durable.
    is_unsynced: bool,
}

/// A partition's directory, with its guard held.
pub(in crate::store) struct PartitionGuard<'a> {
    directory: &'a Directory,
    partition: PartitionId,
    claimed: RwLockReadGuard<'a, Option<Incarnation>>,
    own: ArcMutexGuard<RawMutex, PartitionState>,
}

impl Directory {
    /// Takes a partition's guard. Waits while its log is being opened or closed.
    pub(in crate::store) fn lock_partition(&self, partition: PartitionId) -> PartitionGuard<'_> {
        let own = self.lock_of(partition).lock_arc();
        PartitionGuard { directory: self, partition, claimed: self.claimed.read(), own }
    }

    /// Takes a partition's guard if it is free.
    pub(in crate::store) fn try_lock_partition(&self, partition: PartitionId) -> Option<PartitionGuard<'_>> {
        let own = self.lock_of(partition).try_lock_arc()?;
        Some(PartitionGuard { directory: self, partition, claimed: self.claimed.try_read()?, own })
    }

    /// Returns the partitions whose guard was ever taken. No other one is open or being opened.
    pub(in crate::store) fn used_partitions(&self) -> Vec<PartitionId> {
        self.partitions.lock().keys().copied().collect()
    }

    fn lock_of(&self, partition: PartitionId) -> Arc<Mutex<PartitionState>> {
        Arc::clone(self.partitions.lock().entry(partition).or_default())
    }

    /// Returns true if the claim is this incarnation's, and the topic's directory was not removed since.
    fn is_claimed(&self, store: &Inner, claimed: Option<Incarnation>, id: Incarnation) -> Result<bool> {
        Ok(claimed == Some(id)
            && !self.is_retired(id)
            && files::kind(&**store.runtime.disk(), store.layout.topic(&self.name)?.dir())?.is_some())
    }

    /// Claims the topic's directory, unless another thread has changed the claim that the caller has `seen`.
    fn claim_once(&self, store: &Inner, seen: Option<Incarnation>, id: Incarnation) -> Result<()> {
        // Check before the upgrade, which waits for every partition's guard.
        let claimed = self.claimed.upgradable_read();
        if *claimed != seen {
            return Ok(());
        }
        let mut guarded = Guarded { directory: self, claimed: RwLockUpgradableReadGuard::upgrade(claimed) };
        guarded.claim_again(store, id)
    }

    /// See [`PartitionGuard::existing`].
    pub(super) fn existing(
        &self,
        store: &Inner,
        owner: Owner,
        id: Incarnation,
        partition: PartitionId,
    ) -> Result<Option<PartitionPaths>> {
        let (disk, history) = (&**store.runtime.disk(), self.remembered(id, partition));
        let paths = store.layout.topic(&self.name)?.partition(partition);
        let is_here = match owner {
            Owner::Of(other) if other != id && !store.options.has_metadata => {
                return Err(self.foreign(store, other, id));
            }
            Owner::Of(other) if other != id => history.limit.is_none(),
            Owner::NoDirectory => history.limit.is_none(),
            Owner::Of(_) | Owner::Unmarked | Owner::Illegible => {
                if presence::is_whole(disk, &paths, history, store.options.reached_by(id, partition))? {
                    return Ok(exists(disk, &paths)?.then_some(paths));
                }
                false
            }
        };
        if is_here { Ok(None) } else { Err(Error::Missing { dir: paths.dir().to_owned() }) }
    }
}

impl PartitionGuard<'_> {
    /// Claims the topic's directory ahead of [`prepare`](Self::prepare). Returns `None` if that would wait for a guard.
    pub(in crate::store) fn try_claim(self, store: &Inner, id: Incarnation) -> Result<Option<Self>> {
        if self.directory.is_claimed(store, *self.claimed, id)? {
            return Ok(Some(self));
        }
        drop(self.claimed);
        let Some(claimed) = self.directory.claimed.try_write() else { return Ok(None) };
        let mut guarded = Guarded { directory: self.directory, claimed };
        guarded.claim_again(store, id)?;
        Ok(Some(Self { claimed: RwLockWriteGuard::downgrade(guarded.claimed), ..self }))
    }

    /// Makes sure that the partition's directory exists, durably, and belongs to this incarnation. If the topic's
    /// directory must be claimed first, another thread can take the topic's guard in between.
    ///
    /// # Errors
    /// `InvalidArgument` for an incarnation that was deleted or replaced; `Missing` when it had messages that are not
    /// on disk.
    pub(in crate::store) fn prepare(&mut self, store: &Inner, id: Incarnation) -> Result<PartitionPaths> {
        let (directory, disk) = (self.directory, &**store.runtime.disk());
        while !directory.is_claimed(store, *self.claimed, id)? {
            let seen = *self.claimed;
            RwLockReadGuard::unlocked(&mut self.claimed, || directory.claim_once(store, seen, id))?;
        }
        let topic = store.layout.topic(&directory.name)?;
        let paths = topic.partition(self.partition);
        let history = directory.remembered(id, self.partition);
        if !presence::is_whole(disk, &paths, history, store.options.reached_by(id, self.partition))? {
            return Err(Error::Missing { dir: paths.dir().to_owned() });
        }
        self.own.is_unsynced |= files::create_dir(disk, paths.dir())?;
        if self.own.is_unsynced {
            files::sync_dir(disk, topic.dir())?;
            self.own.is_unsynced = false;
        }
        if !exists(disk, &paths)? {
            return Err(not_a_directory(&paths));
        }
        presence::begin(disk, &paths, history.start)?;
        Ok(paths)
    }

    /// Returns the partition's directory if it exists and belongs to this incarnation or has no owner yet. Creates
    /// nothing.
    ///
    /// # Errors
    /// `Missing` when the partition had messages that are not on disk.
    pub(in crate::store) fn existing(
        &self,
        store: &Inner,
        id: Incarnation,
    ) -> Result<Option<PartitionPaths>> {
        self.directory.existing(store, self.directory.owner(store, *self.claimed)?, id, self.partition)
    }

    /// Returns the partition's directory if it exists and is marked as this incarnation's. Write only to such a
    /// directory. Creates nothing.
    pub(in crate::store) fn owned(&self, store: &Inner, id: Incarnation) -> Result<Option<PartitionPaths>> {
        let (directory, disk) = (self.directory, &**store.runtime.disk());
        if directory.is_retired(id) || directory.owner(store, *self.claimed)? != Owner::Of(id) {
            return Ok(None);
        }
        let paths = store.layout.topic(&directory.name)?.partition(self.partition);
        let history = directory.remembered(id, self.partition);
        Ok((exists(disk, &paths)? && presence::is_here(disk, &paths, history)?).then_some(paths))
    }
}

/// Returns true if the partition's directory exists. Fails if something else has its name.
fn exists(disk: &dyn Disk, paths: &PartitionPaths) -> Result<bool> {
    match files::kind(disk, paths.dir())? {
        None => Ok(false),
        Some(FileKind::Directory) => Ok(true),
        Some(_) => Err(not_a_directory(paths)),
    }
}

fn not_a_directory(paths: &PartitionPaths) -> Error {
    files::unusable(paths.dir(), "a partition is a directory, and links are not followed")
}
