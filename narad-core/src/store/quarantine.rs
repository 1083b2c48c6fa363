//! Quarantines directories, and lists, adopts and removes them. These come from other incarnations or from elsewhere, and
//! currently belong to no topic.
//!
//! The owner of the metadata decides whether a directory is taken back or removed. Nothing here decides that a topic is
//! gone, and a directory of unknown origin stays.

use std::sync::Arc;

use super::{
    Inner, Store,
    directory::Tenant,
    files,
    incarnation::{self, Owner},
    layout,
};
use crate::{
    Error, Result,
    disk::{FileKind, if_there},
    identity::{Incarnation, PartitionId},
};

/// The id for quarantined entries of unknown origin.
const UNKNOWN: Incarnation = Incarnation::new(0);

/// A directory below `topics/` that holds, or held, a topic's partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicDirectory {
    /// Its name.
    pub entry: String,
    /// The topic's name: the directory's name without the quarantine suffix.
    pub topic: Arc<str>,
    /// The incarnation that its marker names; `None` without a valid marker.
    pub incarnation: Option<Incarnation>,
    /// The number of partitions, according to the highest partition directory.
    pub partitions: u32,
    /// True if it was quarantined as another incarnation's.
    pub quarantined: bool,
}

impl Store {
    /// Lists the directories below `topics/` by name, both those of topics and quarantined ones.
    ///
    /// # Errors
    /// Fails when a directory cannot be listed or its marker cannot be read.
    pub fn directories(&self) -> Result<Vec<TopicDirectory>> {
        self.inner.those_named(|_| true)
    }

    /// Lists only the quarantined directories. Reads no other directory below `topics/`: there may be thousands.
    ///
    /// # Errors
    /// As [`directories`](Self::directories).
    pub fn quarantined(&self) -> Result<Vec<TopicDirectory>> {
        self.inner.those_named(|name| layout::quarantined_topic(name).is_some())
    }

    /// Durably quarantines the directory `name`, if its marker names an incarnation. No topic may have that name.
    ///
    /// # Errors
    /// The directory cannot be examined or renamed.
    pub fn quarantine(&self, name: &str) -> Result<()> {
        let store = &*self.inner;
        store.check_open()?;
        let (disk, home) = (&**store.runtime.disk(), store.layout.topic(name)?);
        if files::kind(disk, home.dir())?.is_none() {
            return Ok(());
        }
        let topic = store.topics.get_or_create(name)?;
        let mut guarded = topic.directory.lock();
        if let Owner::Of(id) = incarnation::owner(disk, &home)? {
            topic.retire(id);
            guarded.look_again();
            incarnation::quarantine(disk, &store.layout, name, id)?;
            store.count_error("quarantine");
        }
        Ok(())
    }

    /// Removes a quarantined directory. Call it only when the owner of the metadata has confirmed that the directory's
    /// incarnation was deleted. After a crash the directory is either complete or gone. Idempotent.
    ///
    /// # Errors
    /// `Unusable` for a directory that is not quarantined, or whose marker no longer names its incarnation: it stays.
    pub fn reclaim(&self, directory: &TopicDirectory) -> Result<()> {
        let store = &*self.inner;
        store.check_open()?;
        let (disk, paths) = (&**store.runtime.disk(), store.layout.entry(&directory.entry));
        let refuse = |reason: &str| Err(files::unusable(paths.dir(), reason));
        let (true, Some(id)) = (directory.quarantined, directory.incarnation) else {
            return refuse("only what was quarantined, and says whose it was, is reclaimed");
        };
        if layout::quarantined_topic(&directory.entry) != Some(&*directory.topic) {
            return refuse("this is not the name of a quarantined directory");
        }
        let doomed = {
            let topic = store.topics.get_or_create(&directory.topic)?;
            let _guarded = topic.directory.lock();
            match incarnation::owner(disk, &paths)? {
                Owner::NoDirectory => return Ok(()),
                Owner::Of(found) if found == id => {}
                Owner::Of(_) | Owner::Unmarked | Owner::Illegible => {
                    return refuse("its marker is not what it was");
                }
            }
            let places = store.layout.deleted(&directory.topic, id);
            incarnation::set_aside(disk, &store.layout, paths.dir(), places)?
        };
        tracing::info!(entry = %directory.entry, incarnation = %id, "reclaiming a quarantined directory");
        store.remove_doomed(&doomed);
        Ok(())
    }

    /// Assigns a directory to the topic of the same name. An unmarked directory gets a marker, and a quarantined one is
    /// moved back. Call it before the topic's metadata are created. After a crash in between, call it again.
    ///
    /// If the directory's incarnation was deleted, `id` must be a new one. The journal and late callers may still have
    /// state of the deleted one. The directory then keeps its first incarnation as its [origin](super::TopicSpec::origin).
    ///
    /// # Errors
    /// `Unusable` when it has got another incarnation since it was listed, when the topic already has a directory, or
    /// when the journal of another store may have its newest messages.
    pub fn adopt(&self, directory: &TopicDirectory, id: Incarnation) -> Result<()> {
        let store = &*self.inner;
        store.check_open()?;
        let (disk, from) = (&**store.runtime.disk(), store.layout.entry(&directory.entry));
        let topic = store.topics.get_or_create(&directory.topic)?;
        let mut guarded = topic.directory.lock();
        let owner = incarnation::owner(disk, &from)?;
        match owner {
            Owner::Of(found) if found != id && Some(found) != directory.incarnation => {
                return Err(files::unusable(from.dir(), &format!("it belongs to {found}, not to {id}")));
            }
            Owner::NoDirectory => return Err(files::unusable(from.dir(), "there is no such directory")),
            Owner::Of(_) | Owner::Unmarked | Owner::Illegible => {}
        }
        store.check_is_whole(&from, directory, id)?;
        let home = store.layout.topic(&directory.topic)?;
        if from.dir() != home.dir() {
            if files::kind(disk, home.dir())?.is_some() {
                return Err(files::unusable(home.dir(), "a directory is there already"));
            }
            disk.rename(from.dir(), home.dir()).map_err(|error| Error::io("rename", from.dir(), error))?;
            files::sync_dir(disk, &store.layout.topics())?;
        }
        guarded.look_again();
        topic.directory.restore(id);
        match owner {
            Owner::Of(former) if former != id => incarnation::renew(disk, &home, former, id)?,
            // A marker that names the incarnation is not written again. If that write failed, the directory would have
            // no owner, and the next topic of that name would take it over.
            Owner::Of(_) => incarnation::settle(disk, &home)?,
            _ => incarnation::stamp(disk, &home, id)?,
        }
        tracing::info!(entry = %directory.entry, topic = %directory.topic, incarnation = %id, "adopted a directory");
        Ok(())
    }

    /// Makes sure that a new topic can use its name. A link, a file, or a directory whose marker is not a regular file
    /// is durably renamed from `topics/<name>` to `<name>.stale-0000000000000000` and kept. Every other directory
    /// stays. Call it before the topic's metadata are created: for an existing topic, the entry may be a link to its
    /// data.
    ///
    /// # Errors
    /// Fails when the entry cannot be examined or renamed. The error names its path.
    pub fn free_name(&self, name: &str) -> Result<()> {
        let store = &*self.inner;
        store.check_open()?;
        let (disk, home) = (&**store.runtime.disk(), store.layout.topic(name)?);
        if files::kind(disk, home.dir())?.is_some() {
            let topic = store.topics.get_or_create(name)?;
            let mut guarded = topic.directory.lock();
            if let Err(error) = incarnation::owner(disk, &home) {
                let Error::Unusable { .. } = error else { return Err(error) };
                tracing::error!(topic = name, %error, "this is in the way of a new topic");
                guarded.look_again();
                incarnation::quarantine(disk, &store.layout, name, UNKNOWN)?;
                store.count_error("quarantine");
            }
        }
        // Sync even if it is gone: the process that moved it may have died before the move was durable.
        files::sync_dir(disk, &store.layout.topics())
    }
}

impl Inner {
    fn those_named(&self, wanted: impl Fn(&str) -> bool) -> Result<Vec<TopicDirectory>> {
        let (disk, topics) = (&**self.runtime.disk(), self.layout.topics());
        let mut found = Vec::new();
        for entry in disk.list(&topics).map_err(|error| Error::io("list", &topics, error))? {
            let is_wanted = |name: &&str| entry.kind == FileKind::Directory && wanted(name);
            let Some(name) = entry.name.to_str().filter(is_wanted) else { continue };
            if layout::is_deleted_leftover(&entry.name) || layout::is_of_the_file_system(name) {
                continue;
            }
            let quarantined = layout::quarantined_topic(name);
            let topic = quarantined.unwrap_or(name);
            if layout::check_topic_name(topic).is_err() {
                continue;
            }
            let paths = self.layout.entry(name);
            let incarnation = match incarnation::stated_owner(disk, &paths)? {
                Owner::Of(id) => Some(id),
                Owner::Unmarked | Owner::Illegible => None,
                Owner::NoDirectory => continue,
            };
            let entries =
                if_there(disk.list(paths.dir())).map_err(|error| Error::io("list", paths.dir(), error))?;
            // Its topic may just have been deleted.
            let Some(entries) = entries else { continue };
            let numbers = entries.iter().filter(|entry| entry.kind == FileKind::Directory);
            let numbers = numbers.filter_map(|entry| layout::partition_number(entry.name.to_str()?));
            let highest = numbers.max();
            if incarnation.is_none() && highest.is_none() {
                // It holds nothing that belongs to a topic.
                continue;
            }
            found.push(TopicDirectory {
                entry: name.to_owned(),
                topic: topic.into(),
                incarnation,
                partitions: highest.map_or(0, |PartitionId(last)| last + 1),
                quarantined: quarantined.is_some(),
            });
        }
        found.sort_by(|a, b| a.entry.cmp(&b.entry));
        Ok(found)
    }
}
