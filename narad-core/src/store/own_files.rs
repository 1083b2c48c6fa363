//! Lets the owner of the metadata keep files in a topic's directory, and look into a directory that has no topic.

use std::collections::BTreeSet;

use super::{Store, TopicDirectory, files};
use crate::{
    Result,
    disk::FileKind,
    format::CodecNumber,
    identity::{Incarnation, PartitionId},
    log::KnownCodecs,
    plugin::Visit,
};

impl Store {
    /// Calls `visit` with the directory of a topic, which is not moved meanwhile. Returns false without the call if
    /// there is no directory with the marker `id`. Creates nothing, and holds up no partition.
    ///
    /// # Errors
    /// `Closed`, `Io`, and those of `visit`.
    pub fn in_directory(&self, name: &str, id: Incarnation, visit: Visit<'_>) -> Result<bool> {
        let store = &*self.inner;
        store.topic(name)?.directory.visit_if_owned(store, id, visit)
    }

    /// Returns the codecs of the frames in a directory that belongs to no topic. Reads the headers of all frames. Leaves
    /// out each partition that has a frame of a newer format.
    ///
    /// # Errors
    /// `Io`.
    pub fn codecs_in(&self, directory: &TopicDirectory) -> Result<BTreeSet<CodecNumber>> {
        let store = &*self.inner;
        let paths = store.layout.entry(&directory.entry);
        let mut all = BTreeSet::new();
        for partition in (0..directory.partitions).map(|number| paths.partition(PartitionId(number))) {
            if files::kind(&**store.runtime.disk(), partition.dir())? == Some(FileKind::Directory) {
                all.extend(KnownCodecs::default().look(&store.runtime, partition.dir())?.unwrap_or_default());
            }
        }
        Ok(all)
    }
}
