//! Moves a group to an offset, forwards or backwards. The new position is durable only after [`sync_positions`].

use std::{ops::Range, sync::Arc};

use narad_core::{Error, format::Offset, identity::PartitionId, store::TopicSpec};
use serde::{Deserialize, Serialize};

use super::{QueueError, QueueTopic, Queues};

/// What a seek does in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sought {
    /// The partition.
    pub partition: PartitionId,
    /// The oldest offset that was not settled before.
    pub from: Offset,
    /// The first offset that the group gets now.
    pub to: Offset,
    /// Unsettled messages that the group no longer gets.
    pub skipped: u64,
    /// Settled messages that the group gets again.
    pub repeated: u64,
    /// Leases that end.
    pub leases: u64,
    /// False if `skipped` and `repeated` are upper bounds.
    pub is_exact: bool,
}

/// The offsets that a [`seek`] has counted as messages without knowing that they are. Each list is ascending.
#[derive(Debug, Default)]
pub struct Unseen {
    /// Among the skipped ones.
    pub skipped: Vec<Range<Offset>>,
    /// Among the repeated ones.
    pub repeated: Vec<Range<Offset>>,
}

/// Makes `to` the next offset of a group, or the nearest one that the log has. All leases of the partition end, and each
/// message from there on counts as never delivered. A dry run only returns what would happen now.
///
/// # Errors
/// As [`Queues::amend`].
pub async fn seek(
    queues: &Queues,
    topic: &QueueTopic,
    partition: PartitionId,
    to: Offset,
    is_dry_run: bool,
) -> Result<(Sought, Unseen), QueueError> {
    let shared = &queues.shared;
    // Once the default group is opened, retention waits for it. A dry run must not cause that.
    if is_dry_run && topic.group.is_default() && !has_default_group(queues, &topic.spec).await {
        let log = shared.store.log_async(&topic.spec, partition).await?;
        let from = log.oldest_offset();
        let to = to.min(log.stable_offset()).max(from);
        let skipped = to.since(from);
        let sought = Sought { partition, from, to, skipped, repeated: 0, leases: 0, is_exact: false };
        return Ok((sought, Unseen { skipped: Vec::from([from..to]), repeated: Vec::new() }));
    }
    let (queue, _) = queues.opened(topic, partition).await?;
    let sought = queue.with(|state| {
        // Under the lock, so that no consumer has a message beyond this end.
        let log = state.cell(partition)?.log.as_ref()?;
        let oldest = log.oldest_offset();
        let end = log.high_watermark();
        let to = to.min(log.stable_offset()).min(end).max(oldest);
        let before = state.queue(partition)?;
        let kept = before.unsettled_from(to, end);
        let sought = Sought {
            partition,
            from: before.first_unsettled().max(oldest),
            to,
            skipped: before.unsettled_from(oldest, end).saturating_sub(kept),
            repeated: end.since(to).saturating_sub(kept),
            leases: before.in_flight(shared.now()) as u64,
            is_exact: false,
        };
        let unseen = Unseen { skipped: before.in_line(oldest..to), repeated: before.behind(to..end) };
        if !is_dry_run {
            // What retention has deleted before still counts as lost.
            state.jump(partition, oldest);
            state.change(partition, |queue| queue.seek(to));
            state.record(partition);
            let cell = state.cell(partition)?;
            cell.delays = Arc::default();
            cell.failed_read = None;
        }
        Some((sought, unseen))
    });
    if !is_dry_run {
        // Retention has not looked for delayed messages among those that were settled.
        shared.searched.lock().remove(&(topic.spec.incarnation, partition));
        shared.assign(&queue);
    }
    sought.ok_or(QueueError::Gone)
}

/// Returns true if a group has acked or skipped a message, also ahead of its frontier.
///
/// # Errors
/// As [`Queues::amend`].
pub async fn is_settled(
    queues: &Queues,
    topic: &QueueTopic,
    partition: PartitionId,
    offset: Offset,
) -> Result<bool, QueueError> {
    // Once the default group is opened, retention waits for it. A question must not cause that.
    if topic.group.is_default() && !has_default_group(queues, &topic.spec).await {
        return Ok(false);
    }
    let (queue, _) = queues.opened(topic, partition).await?;
    queue.with(|state| Some(state.queue(partition)?.is_settled(offset))).ok_or(QueueError::Gone)
}

/// Returns true unless the default group is known never to have consumed from this store.
pub async fn has_default_group(queues: &Queues, spec: &Arc<TopicSpec>) -> bool {
    let store = queues.shared.store.clone();
    let topic = Arc::clone(spec);
    queues.shared.runtime.run_blocking(&spec.name, move || store.has_consumers(&topic)).await != Some(false)
}

/// Makes the positions of a topic's groups survive a power loss.
///
/// # Errors
/// One of them could not be written. The store keeps trying.
pub async fn sync_positions(queues: &Queues, spec: &Arc<TopicSpec>) -> Result<(), Error> {
    let (store, topic) = (queues.shared.store.clone(), Arc::clone(spec));
    queues.shared.runtime.run_blocking(&spec.name, move || store.sync_positions(&topic)).await
}
