//! Finds the codecs that a topic's frames still need, so that the broker can forget the others.

use std::collections::BTreeSet;

use super::{Inner, TopicSpec};
use crate::{Result, format::CodecNumber, identity::LogIdentity};

impl Inner {
    /// See [`Store::codecs_in_use`](super::Store::codecs_in_use).
    pub(super) fn codecs_in_use(&self, spec: &TopicSpec) -> Result<Option<BTreeSet<CodecNumber>>> {
        self.check_open()?;
        let topic = self.topics.get_or_create(&spec.name)?;
        let mut all = BTreeSet::new();
        for partition in spec.partitions_here() {
            let identity = LogIdentity::partition(spec.name.clone(), spec.incarnation, partition);
            for journal in self.journals.iter().filter(|_| topic.find(spec.incarnation, partition).is_none())
            {
                let Some(codecs) = journal.codecs_of(&identity) else { return Ok(None) };
                all.extend(codecs);
            }
            let dir = match topic.find(spec.incarnation, partition) {
                Some(open) if open.log.has_unsettled_frames() => return Ok(None),
                Some(open) => open.log.dir().to_owned(),
                None => match topic.directory.lock_partition(partition).existing(self, spec.incarnation)? {
                    Some(paths) => paths.dir().to_owned(),
                    None => continue,
                },
            };
            // Do not lock the map while files are read.
            let mut known = topic.codecs.lock().remove(&partition).unwrap_or_default();
            let found = known.look(&self.runtime, &dir);
            topic.codecs.lock().insert(partition, known);
            let Some(found) = found? else { return Ok(None) };
            all.extend(found);
        }
        // The files may belong to another incarnation by now.
        Ok((!topic.directory.is_retired(spec.incarnation)).then_some(all))
    }
}
