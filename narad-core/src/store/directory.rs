//! Guards a topic's directory with a lock, and tracks which incarnation owns it and which ones are retired.
//!
//! Hold the guard to create, rename or open by path anything in the directory. File I/O under the guard blocks only
//! callers of this topic. This module knows nothing of open logs or positions: their owner, the [`Tenant`], is told
//! when an incarnation is gone.

use std::{
    collections::{HashMap, VecDeque},
    fmt::Debug,
    sync::{Arc, Weak},
};

use parking_lot::{Mutex, MutexGuard};

use super::{
    Inner, files,
    history::{PartitionHistory, TopicHistory},
    incarnation::{self, Owner},
    layout::PartitionPaths,
    presence,
};
use crate::{
    Error, Result,
    disk::FileKind,
    identity::{Incarnation, PartitionId},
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
    claimed: Mutex<Option<Incarnation>>,
    retired: Mutex<VecDeque<Incarnation>>,
    histories: Mutex<HashMap<Incarnation, Arc<TopicHistory>>>,
}

/// The directory, with its guard held.
#[derive(Debug)]
pub(super) struct Guarded<'a> {
    directory: &'a Directory,
    claimed: MutexGuard<'a, Option<Incarnation>>,
}

impl Directory {
    pub(super) fn new(name: Arc<str>, tenant: Weak<dyn Tenant>) -> Self {
        let (claimed, retired, histories) = (Mutex::default(), Mutex::default(), Mutex::default());
        Self { name, tenant, claimed, retired, histories }
    }

    /// Takes the guard. Waits while a log of the topic is being opened or closed.
    pub(super) fn lock(&self) -> Guarded<'_> {
        Guarded { directory: self, claimed: self.claimed.lock() }
    }

    /// Takes the guard if it is free.
    pub(super) fn try_lock(&self) -> Option<Guarded<'_>> {
        self.claimed.try_lock().map(|claimed| Guarded { directory: self, claimed })
    }

    pub(super) fn is_retired(&self, id: Incarnation) -> bool {
        self.retired.lock().contains(&id)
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
    /// Makes sure that the partition's directory exists, durably, and belongs to this incarnation.
    ///
    /// # Errors
    /// `InvalidArgument` for an incarnation that was deleted or replaced; `Missing` when it had messages that are not
    /// on disk.
    pub(super) fn prepare(
        &mut self,
        store: &Inner,
        id: Incarnation,
        partition: PartitionId,
    ) -> Result<PartitionPaths> {
        let disk = &**store.runtime.disk();
        let topic = store.layout.topic(&self.directory.name)?;
        if self.claimed.is_some() && files::kind(disk, topic.dir())?.is_none() {
            // The directory was removed while the topic was in use.
            self.look_again();
        }
        self.claim(store, id)?;
        let paths = topic.partition(partition);
        let history = self.directory.remembered(id, partition);
        if !presence::is_whole(disk, &paths, history)? {
            return Err(Error::Missing { dir: paths.dir().to_owned() });
        }
        if files::create_dir(disk, paths.dir())? {
            // If the sync fails, the next claim repeats it.
            *self.claimed = None;
            files::sync_dir(disk, topic.dir())?;
            *self.claimed = Some(id);
        }
        match files::kind(disk, paths.dir())? {
            Some(FileKind::Directory) => {}
            _ => return Err(not_a_directory(&paths)),
        }
        presence::begin(disk, &paths, history.start)?;
        Ok(paths)
    }

    /// Makes sure that the topic's directory exists, durably, and belongs to this incarnation: see
    /// [`incarnation::claim`].
    ///
    /// # Errors
    /// As [`prepare`](Self::prepare).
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

    /// Returns the partition's directory if it exists and belongs to this incarnation or has no owner yet. Creates
    /// nothing.
    ///
    /// # Errors
    /// `Missing` when the partition had messages that are not on disk.
    pub(super) fn existing(
        &self,
        store: &Inner,
        id: Incarnation,
        partition: PartitionId,
    ) -> Result<Option<PartitionPaths>> {
        let history = self.directory.remembered(id, partition);
        let paths = store.layout.topic(&self.directory.name)?.partition(partition);
        let is_here = match self.owner(store)? {
            Owner::Of(other) if other != id => history.limit.is_none(),
            Owner::NoDirectory => history.limit.is_none(),
            Owner::Of(_) | Owner::Unmarked | Owner::Illegible => {
                if presence::is_whole(&**store.runtime.disk(), &paths, history)? {
                    return self.partition(store, partition);
                }
                false
            }
        };
        if is_here { Ok(None) } else { Err(Error::Missing { dir: paths.dir().to_owned() }) }
    }

    /// Returns the partition's directory if it exists and is marked as this incarnation's. Write only to such a
    /// directory. Creates nothing.
    pub(super) fn owned(
        &self,
        store: &Inner,
        id: Incarnation,
        partition: PartitionId,
    ) -> Result<Option<PartitionPaths>> {
        if self.directory.is_retired(id) || self.owner(store)? != Owner::Of(id) {
            return Ok(None);
        }
        let found = self.partition(store, partition)?;
        let history = self.directory.remembered(id, partition);
        match found {
            Some(paths) if presence::is_here(&**store.runtime.disk(), &paths, history)? => Ok(Some(paths)),
            _ => Ok(None),
        }
    }

    /// Returns the owner of the directory.
    pub(super) fn owner(&self, store: &Inner) -> Result<Owner> {
        match *self.claimed {
            Some(id) => Ok(Owner::Of(id)),
            None => incarnation::owner(&**store.runtime.disk(), &store.layout.topic(&self.directory.name)?),
        }
    }

    /// Forgets the owner of the directory; the next use checks it again.
    pub(super) fn look_again(&mut self) {
        *self.claimed = None;
    }

    fn partition(&self, store: &Inner, partition: PartitionId) -> Result<Option<PartitionPaths>> {
        let paths = store.layout.topic(&self.directory.name)?.partition(partition);
        match files::kind(&**store.runtime.disk(), paths.dir())? {
            None => Ok(None),
            Some(FileKind::Directory) => Ok(Some(paths)),
            Some(_) => Err(not_a_directory(&paths)),
        }
    }
}

fn not_a_directory(paths: &PartitionPaths) -> Error {
    files::unusable(paths.dir(), "a partition is a directory, and links are not followed")
}
