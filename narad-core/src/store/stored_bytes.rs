//! Measures how many bytes a topic stores, without opening a log. Sizes of closed partitions are cached: only an open
//! log or the cold walk changes them, and the cold walk updates the cache.

use super::{Inner, Store, TopicSpec, topic::Topic};
use crate::{Result, identity::PartitionId, log::peek_segments, plugin::SegmentInfo};

impl Store {
    /// Returns the bytes of all segment files of a topic. Opens no log. Cheap enough to be called once a second: looks
    /// at the files of a closed partition only the first time. Blocking.
    ///
    /// # Errors
    /// `Closed`; `Io` if a directory cannot be listed.
    pub fn stored_bytes(&self, spec: &TopicSpec) -> Result<u64> {
        let store = &*self.inner;
        let topic = store.topic(&spec.name)?;
        let mut bytes = 0_u64;
        for partition in spec.partitions_here() {
            let held = match known(&topic, spec, partition) {
                Some(held) => held,
                None => store.look_at_files(&topic, spec, partition)?,
            };
            bytes = bytes.saturating_add(held);
        }
        Ok(bytes)
    }
}

impl Inner {
    fn look_at_files(&self, topic: &Topic, spec: &TopicSpec, partition: PartitionId) -> Result<u64> {
        // While the guard is held, the log is neither opened nor closed.
        let guarded = topic.directory.lock_partition(partition);
        if let Some(held) = known(topic, spec, partition) {
            return Ok(held);
        }
        let Some(paths) = guarded.owned(self, spec.incarnation)? else { return Ok(0) };
        let segments = peek_segments(&self.runtime, paths.dir())?;
        let held = sum(&segments);
        topic.cold.lock().entry(partition).or_default().segments = Some(segments);
        Ok(held)
    }
}

/// Returns the bytes of an open partition, or of a closed one whose files were looked at.
fn known(topic: &Topic, spec: &TopicSpec, partition: PartitionId) -> Option<u64> {
    if let Some(open) = topic.find(spec.incarnation, partition) {
        return Some(open.log.stats().bytes);
    }
    topic.cold.lock().get(&partition)?.segments.as_deref().map(sum)
}

fn sum(segments: &[SegmentInfo]) -> u64 {
    segments.iter().map(|segment| segment.bytes).fold(0, u64::saturating_add)
}
