//! Counts the acknowledged messages that are not in their partitions yet, for each partition.
//!
//! A count is never too low if the caller takes it before it looks at the partition. It can be too high by the
//! messages that arrive in between.

use foldhash::HashMap;
use narad_core::identity::{Incarnation, PartitionId};

use super::{Lanes, table::State};

/// How many acknowledged messages wait for each partition.
#[derive(Debug, Clone, Default)]
pub struct Waiting(HashMap<(Incarnation, PartitionId), u64>);

impl Waiting {
    /// Returns how many messages wait for a partition.
    pub fn of(&self, topic: Incarnation, partition: PartitionId) -> u64 {
        self.0.get(&(topic, partition)).copied().unwrap_or_default()
    }

    /// Returns how many messages wait for all partitions of a topic.
    pub fn of_topic(&self, topic: Incarnation) -> u64 {
        self.0.iter().filter(|((id, _), _)| *id == topic).map(|(_, count)| count).sum()
    }

    pub(super) fn add(&mut self, topic: Incarnation, partition: PartitionId, count: usize) {
        *self.0.entry((topic, partition)).or_default() += count as u64;
    }

    pub(super) fn remove_one(&mut self, topic: Incarnation, partition: PartitionId) {
        self.0.entry((topic, partition)).and_modify(|count| *count = count.saturating_sub(1));
    }
}

impl Lanes {
    /// Adds the messages of one topic, or of all, to `waiting`.
    pub(crate) fn count_waiting(&self, topic: Option<Incarnation>, waiting: &mut Waiting) {
        let State { lanes, unentered, .. } = &*self.state.lock();
        let in_lanes = lanes.iter().map(|(route, lane)| ((route.id, route.partition), lane.count() as u64));
        for (key, count) in in_lanes.chain(unentered.0.iter().map(|(&key, &count)| (key, count))) {
            if topic.is_none_or(|topic| topic == key.0) {
                *waiting.0.entry(key).or_default() += count;
            }
        }
    }

    /// Counts the messages that an earlier process has left in the produce log. Call it before the lanes start.
    pub(crate) async fn count_unentered(&self) {
        let mut next = self.state.lock().entered;
        let end = self.produce_log.high_watermark();
        // `catch_up.rs` meets the same error, and reports it.
        while next < end
            && let Ok((messages, reached)) = self.read(next..end).await
        {
            let unentered = &mut self.state.lock().unentered;
            for message in messages.iter().filter(|message| !self.was_committed(message.place.offset)) {
                unentered.add(message.route.id, message.route.partition, 1);
            }
            next = reached;
        }
    }
}
