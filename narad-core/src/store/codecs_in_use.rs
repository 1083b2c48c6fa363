//! Finds the codecs that the frames of a topic need. The broker forgets the others, and an adoption finds an encryption.

use std::collections::BTreeSet;

use super::{Store, TopicDirectory, TopicSpec, files};
use crate::{
    Result,
    disk::FileKind,
    format::CodecNumber,
    identity::{LogIdentity, PartitionId},
    log::KnownCodecs,
};

impl Store {
    /// Returns the numbers of the codecs that the topic's frames on disk were written with, or `None` while that is not
    /// known. The caller can forget every other codec of the topic, except the one for new frames. Call it some time
    /// after a change of codec, and again when retention has deleted segments. If one codec wraps another, only the
    /// outer one is returned.
    ///
    /// Reads the headers of all frames. The result is cached for sealed segments; the last segment of each partition is
    /// read at each call. Blocks, gives commits precedence, and opens no log. Ignores quarantined segments.
    ///
    /// The result is unknown while appended records of an open log wait for a commit, while a log is poisoned, and
    /// while there is a frame of a newer format.
    ///
    /// # Errors
    /// `Missing` and `Io`. Keep every codec then.
    pub fn codecs_in_use(&self, spec: &TopicSpec) -> Result<Option<BTreeSet<CodecNumber>>> {
        let store = &*self.inner;
        let topic = store.topic(&spec.name)?;
        let mut all = BTreeSet::new();
        for partition in spec.partitions_here() {
            let identity = LogIdentity::partition(spec.name.clone(), spec.incarnation, partition);
            for journal in store.journals.iter().filter(|_| topic.find(spec.incarnation, partition).is_none())
            {
                let Some(codecs) = journal.codecs_of(&identity) else { return Ok(None) };
                all.extend(codecs);
            }
            let dir = match topic.find(spec.incarnation, partition) {
                Some(open) if open.log.has_unsettled_frames() => return Ok(None),
                Some(open) => open.log.dir().to_owned(),
                None => match topic.directory.lock_partition(partition).existing(store, spec.incarnation)? {
                    Some(paths) => paths.dir().to_owned(),
                    None => continue,
                },
            };
            // Do not lock the map while files are read.
            let mut known = topic.codecs.lock().remove(&partition).unwrap_or_default();
            let found = known.look(&store.runtime, &dir);
            topic.codecs.lock().insert(partition, known);
            let Some(found) = found? else { return Ok(None) };
            all.extend(found);
        }
        // The files may belong to another incarnation by now.
        Ok((!topic.directory.is_retired(spec.incarnation)).then_some(all))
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
