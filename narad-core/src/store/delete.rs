//! Deletes a topic. One durable rename removes the topic; its files are deleted afterwards.
//!
//! Opens no log, works on a full disk, never follows a link, and deletes nothing that could belong to another topic.

use std::{path::Path, sync::atomic::Ordering};

use super::{
    Inner, Store,
    directory::Tenant,
    files,
    incarnation::{self, Owner},
    layout,
};
use crate::{
    Error, Result,
    disk::{Disk, Doomed, FileKind, Reclaimer, if_there, with_reserve},
    identity::Incarnation,
};

impl Store {
    /// Closes the logs of a topic's incarnation and deletes its files. From now on, the store returns no log of that
    /// incarnation and forgets its consumers' positions. Idempotent; works without opening any log.
    ///
    /// After a crash the topic is either complete or gone. The directory of another incarnation is left alone. If the
    /// owner is unknown (a directory without a valid marker, a link, a file), the entry is kept as `<name>.stale-<id>`.
    ///
    /// # Errors
    /// Fails when the directory could not be renamed; the topic's files are complete then. Files that cannot be removed
    /// afterwards are not an error: the next start removes them.
    pub fn delete_topic(&self, name: &str, id: Incarnation) -> Result<()> {
        let store = &*self.inner;
        let topic = store.topic(name)?;
        let disk = &**store.runtime.disk();
        let doomed = {
            let mut guarded = topic.directory.lock();
            store.forget_histories(name, id)?;
            topic.retire(id);
            for journal in &store.journals {
                journal.forget(|log| *log.name == *name && log.incarnation == Some(id));
            }
            store.runtime.metrics().forget(name, id);
            guarded.look_again();
            match incarnation::stated_owner(disk, &store.layout.topic(name)?)? {
                Owner::NoDirectory => None,
                Owner::Of(found) if found == id => {
                    let places = store.layout.deleted(name, id);
                    let home = store.layout.topic(name)?;
                    Some(with_reserve(|| incarnation::set_aside(disk, &store.layout, home.dir(), places))?)
                }
                Owner::Of(found) => {
                    tracing::info!(topic = name, deleted = %id, %found, "the directory is another incarnation's");
                    None
                }
                // The entry can be anything, including a link or a file. It is kept under another name, out of the way
                // of the next topic of this name.
                Owner::Unmarked | Owner::Illegible => {
                    incarnation::quarantine(disk, &store.layout, name, id)?;
                    store.count_error("quarantine");
                    None
                }
            }
        };
        // The topic is gone, whether or not its files can be removed.
        if let Some(dir) = doomed {
            store.remove_doomed(&dir);
        }
        Ok(())
    }
}

impl Inner {
    /// Removes a directory that was renamed for deletion. If some of it is left, the next sweep or start removes it.
    pub(super) fn remove_doomed(&self, dir: &Path) {
        if let Err(error) = remove_tree(&**self.runtime.disk(), self.runtime.reclaimer(), dir) {
            tracing::warn!(dir = %dir.display(), %error, "could not remove a deleted topic's files yet");
            self.count_error("delete_unlink");
            self.has_leftovers.store(true, Ordering::Release);
        }
    }

    /// Retries the removal of leftovers.
    pub(super) fn remove_leftovers_again(&self) {
        if self.has_leftovers.swap(false, Ordering::AcqRel)
            && let Err(error) = self.remove_leftovers()
        {
            tracing::warn!(%error, "could not look for what deleted topics left");
            self.has_leftovers.store(true, Ordering::Release);
        }
    }

    /// Removes the leftovers of interrupted deletes. A failure is only logged, so that it does not prevent a start.
    pub(super) fn remove_leftovers(&self) -> Result<()> {
        let topics = self.layout.topics();
        let entries = self.runtime.disk().list(&topics).map_err(|error| Error::io("list", &topics, error))?;
        let leftovers = entries
            .into_iter()
            .filter(|entry| entry.kind == FileKind::Directory && layout::is_deleted_leftover(&entry.name));
        let leftovers: Vec<_> = leftovers.map(|entry| topics.join(&entry.name)).collect();
        if leftovers.is_empty() {
            return Ok(());
        }
        // The process that renamed them may have died before the rename was durable. After a power loss, a directory
        // would have its old name back without its marker, and the next topic of that name would take over what is left
        // of it.
        if let Err(error) = files::sync_dir(&**self.runtime.disk(), &topics) {
            tracing::warn!(%error, "what deleted topics left is not removed yet");
            self.count_error("delete_unlink");
            self.has_leftovers.store(true, Ordering::Release);
            return Ok(());
        }
        for dir in leftovers {
            self.remove_doomed(&dir);
        }
        Ok(())
    }
}

/// Removes a directory with everything in it. Its name must already mark it for deletion. Entries that are already gone
/// are not an error.
fn remove_tree(disk: &dyn Disk, reclaimer: &Reclaimer, dir: &Path) -> Result<()> {
    for entry in files::list_if_there(disk, dir)? {
        let path = dir.join(&entry.name);
        match entry.kind {
            FileKind::Directory => remove_tree(disk, reclaimer, &path)?,
            FileKind::File => {
                let doomed = Doomed::open(disk, &path);
                files::unlink(disk, &path)?;
                reclaimer.reclaim(doomed);
            }
            FileKind::Other => files::unlink(disk, &path)?,
        }
    }
    if_there(disk.remove_dir(dir)).map(drop).map_err(|error| Error::io("rmdir", dir, error))
}
