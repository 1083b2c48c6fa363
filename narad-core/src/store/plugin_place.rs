//! The files of a topic's plugins, in `topics/<topic>/plugins/`. They are accessible as long as the directory belongs
//! to the topic.
//!
//! Holds only a weak reference to the store, so that a plugin does not keep it open.

use std::sync::{Arc, Weak};

use super::{Inner, directory::Guarded, files, incarnation::Owner};
use crate::{
    Error, Result,
    disk::FileKind,
    identity::Incarnation,
    plugin::{PluginPlace, Visit},
};

/// The file storage for one incarnation's plugins.
#[derive(Debug)]
pub(super) struct TopicPlugins {
    pub(super) store: Weak<Inner>,
    pub(super) topic: Arc<str>,
    pub(super) incarnation: Incarnation,
}

impl TopicPlugins {
    /// Runs `work` under the topic's guard, so that the directory is not moved meanwhile and changes happen one at a
    /// time.
    fn guarded(&self, work: impl FnOnce(&Inner, &mut Guarded<'_>) -> Result<()>) -> Result<()> {
        let store = self.store.upgrade().ok_or(Error::Closed)?;
        let topic = store.topic(&self.topic)?;
        let mut guarded = topic.directory.lock();
        if topic.directory.is_retired(self.incarnation) {
            let reason = format!("{} of topic {} is gone", self.incarnation, self.topic);
            return Err(Error::InvalidArgument { name: "incarnation", reason });
        }
        work(&store, &mut guarded)
    }
}

impl PluginPlace for TopicPlugins {
    fn look(&self, visit: Visit<'_>) -> Result<()> {
        self.guarded(|store, guarded| match guarded.owner(store)? {
            Owner::NoDirectory => Ok(()),
            // It will be quarantined before this incarnation gets a directory.
            Owner::Of(other) if other != self.incarnation => Ok(()),
            Owner::Of(_) | Owner::Unmarked | Owner::Illegible => {
                let (disk, dir) = (&**store.runtime.disk(), store.layout.topic(&self.topic)?.plugins());
                match files::kind(disk, &dir)? {
                    None => Ok(()),
                    Some(FileKind::Directory) => visit(disk, &dir),
                    Some(_) => files::require_directory(disk, &dir),
                }
            }
        })
    }

    fn change(&self, visit: Visit<'_>) -> Result<()> {
        self.guarded(|store, guarded| {
            guarded.claim(store, self.incarnation)?;
            let (disk, paths) = (&**store.runtime.disk(), store.layout.topic(&self.topic)?);
            let dir = paths.plugins();
            files::make_directory(disk, &dir)?;
            visit(disk, &dir)
        })
    }
}
