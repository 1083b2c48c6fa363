//! Reports the state of named groups, including groups that do not consume. Does no I/O.

use narad_core::{
    format::Offset,
    identity::{Incarnation, PartitionId},
    internal::{ConsumerPosition, PartitionStats},
};

use super::{
    Group, QueueStats, Queues,
    group::QueueId,
    partition::{PartitionQueue, SavedQueue},
};

impl Queues {
    /// Like [`stats`](Self::stats), for any group.
    pub fn group_stats(&self, topic: Incarnation, group: &Group) -> Vec<QueueStats> {
        let queue = self.shared.find(QueueId { topic, group: group.id });
        queue.map(|queue| queue.stats(self.shared.now())).unwrap_or_default()
    }

    /// Makes the default group count what retention has deleted since it last consumed. The log began at `start` and now
    /// begins at `oldest`.
    pub fn notice_loss(
        &self,
        topic: Incarnation,
        partition: PartitionId,
        start: Offset,
        oldest: Offset,
    ) -> Option<QueueStats> {
        let queue = self.shared.find(QueueId { topic, group: 0 })?;
        queue.with(|state| {
            state.change(partition, |queue| queue.jump_to(start))?;
            state.jump(partition, oldest);
            Some(())
        })?;
        queue.stats(self.shared.now()).into_iter().find(|stats| stats.partition == partition)
    }

    /// Returns how many unsettled messages of a named group retention has deleted since the group last consumed. Its
    /// next consume adds them to [`QueueStats::lost`]. The log began at `start` and now has `stats`.
    ///
    /// `None` if that is unknown because [`load`](Self::load) has not run yet.
    pub fn unnoticed_loss(
        &self,
        topic: Incarnation,
        group: &Group,
        partition: PartitionId,
        start: Offset,
        stats: &PartitionStats,
    ) -> Option<u64> {
        let open = self.shared.find(QueueId { topic, group: group.id });
        let saved = match open.and_then(|queue| queue.with(|state| state.save(partition, &self.shared))) {
            Some(saved) => Some(saved),
            None => self.shared.known_details(topic, partition)?.of(group.id),
        };
        let saved = saved.unwrap_or_else(|| SavedQueue::from_start(group.first(partition, stats.oldest)));
        let end = stats.high_watermark.unwrap_or(Offset::MAX);
        Some(PartitionQueue::restore(&saved, &settled_below(start), stats.oldest, end).1.lost)
    }
}

/// Returns the position of a named group in a log that begins at `start`. The messages before that were given up while
/// their files were missing, so retention did not lose them.
pub(super) fn settled_below(start: Offset) -> ConsumerPosition {
    ConsumerPosition { frontier: start.previous(), acked: Vec::new() }
}
