//! Opens partitions on first use: the log and the consumers' position.
//!
//! Each open runs to its end in its own task, at most one per partition. So a slow disk does not block consumers of
//! other partitions, and all consumers that need the partition share the result.

use std::{sync::Arc, time::Duration};

use narad_core::{
    Error,
    identity::PartitionId,
    internal::{
        RecoveredPosition,
        trace::{Scope, step},
    },
    log::Log,
};

use super::{
    QueueTopic,
    group_stats::settled_below,
    opening::Opening,
    partition::{PartitionQueue, SavedQueue},
    shared::Shared,
    topic::TopicQueue,
};

/// How long to wait before retrying a partition that failed to open.
const RETRY: Duration = Duration::from_secs(1);

impl Shared {
    /// Opens every closed partition that a consumer of `pinned` needs, or of any partition if it is `None`.
    pub(super) fn open_shut(
        self: &Arc<Self>,
        queue: &Arc<TopicQueue>,
        pinned: Option<PartitionId>,
    ) -> Vec<Opening> {
        let shut: Vec<_> = queue.with(|state| {
            state.refresh_active(pinned);
            state.shut(pinned).collect()
        });
        shut.into_iter().map(|partition| self.open(queue, partition)).collect()
    }

    /// Starts to open a partition, whether it is open or not. Waiting consumers are served before the result is
    /// published.
    pub(super) fn open(self: &Arc<Self>, queue: &Arc<TopicQueue>, partition: PartitionId) -> Opening {
        let (end, opening) = Opening::begin();
        let running = queue.with(|state| {
            let cell = state.cell(partition)?;
            let running = cell.opening.clone().filter(Opening::is_running);
            if running.is_none() {
                cell.opening = Some(opening.clone());
            }
            running
        });
        if let Some(running) = running {
            return running;
        }
        let (shared, queue) = (Arc::clone(self), Arc::clone(queue));
        let open = Box::pin(async move {
            let outcome = shared.open_partition(&queue, partition).await;
            queue.with(|state| {
                if let Some(cell) = state.cell(partition) {
                    cell.opening = None;
                }
                if let Err(error) = &outcome {
                    state.say_failing(partition, error);
                }
            });
            if queue.assign(&shared) {
                shared.retry_later(&queue);
            }
            end(outcome);
        });
        // In a step of its own, because it can outlast the consume.
        tokio::spawn(step("partition.open").in_scope(Scope::current).run(open));
        opening
    }

    /// Makes the pump open the queue's partitions after [`RETRY`]. Failures in that time share the one alarm.
    fn retry_later(&self, queue: &TopicQueue) {
        queue.with(|state| {
            let now = self.now();
            if state.retry_at <= now {
                state.retry_at = now.saturating_add(RETRY);
                self.set_alarm(state.retry_at, queue.id);
            }
        });
    }

    /// Returns the log of a partition that was opened before. With `reopen`, opens it again first.
    pub(super) async fn log(
        self: &Arc<Self>,
        queue: &Arc<TopicQueue>,
        partition: PartitionId,
        reopen: bool,
    ) -> Result<Log, Error> {
        if reopen && !self.is_closed() {
            self.open(queue, partition).ended().await?;
        }
        queue.with(|state| state.cell(partition)?.log.clone()).ok_or(Error::Closed)
    }

    async fn open_partition(
        self: &Arc<Self>,
        queue: &TopicQueue,
        partition: PartitionId,
    ) -> Result<(), Error> {
        let (topic, known) = queue.with(|state| {
            let known = state.queue(partition).is_some();
            (state.topic.clone(), known)
        });
        let QueueTopic { spec, group, .. } = topic;
        let log = self.store.log_async(&spec, partition).await?;
        let stored = if known {
            None
        } else {
            let (shared, reading, is_default) = (Arc::clone(self), Arc::clone(&spec), group.is_default());
            let read = move || {
                let position = if is_default {
                    let found = shared.store.recover_position(&reading, partition)?;
                    if let Err(error) = shared.store.note_consumers(&reading, partition) {
                        tracing::debug!(topic = &*reading.name, %partition, %error, "the first use of the default group is not stored yet");
                    }
                    found
                } else {
                    RecoveredPosition::default()
                };
                Ok::<_, Error>((position, shared.details(&reading, partition)?))
            };
            let (position, details) = self.runtime.run_blocking(&spec.name, read).await?;
            let first = || SavedQueue::from_start(group.first(partition, log.oldest_offset()));
            let saved = details.of(group.id).unwrap_or_else(first);
            Some((position, saved, details))
        };
        let start = self.store.log_start(&spec, partition);
        queue.with(|state| {
            let Some(cell) = state.cell(partition) else { return };
            let (oldest, end) = (log.oldest_offset(), log.high_watermark());
            (cell.log, cell.failing) = (Some(log), false);
            let Some((found, saved, details)) = stored else {
                // The records before this were given up while their files were missing, so retention did not lose them.
                state.change(partition, |queue| queue.jump_to(start));
                return;
            };
            let position = if group.is_default() { found.position } else { settled_below(start) };
            let (mut recovered, recovery) = PartitionQueue::restore(&saved, &position, oldest, end);
            recovered.share(&details.facts);
            recovered.resume_leases(&saved, self.now());
            if !group.is_default() {
                recovered.always_save();
            }
            let changed = recovered.position() != position;
            cell.queue = Some(recovered);
            cell.details = Some(details);
            if recovery.clamped {
                tracing::warn!(
                    topic = &*spec.name, %partition, stated = ?position.frontier, %end,
                    "the consumers' frontier lay beyond the end of the log; it begins there"
                );
            }
            // The store has logged the losses it found; retention may have deleted more since.
            if recovery.lost > 0 {
                state.say_lost(partition, oldest, recovery.lost);
            }
            if found.lost + recovery.lost > 0 {
                state.count_lost(partition, found.lost + recovery.lost);
            }
            if changed {
                state.record(partition);
            }
            // As the first change of the queue, this also notes its restored deadlines and dead letters.
            state.limit_deliveries(partition);
        });
        Ok(())
    }
}
