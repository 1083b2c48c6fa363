//! Settles the offsets that compaction has removed. A queue finds them when it reads them, and they are no loss.

use std::{ops::Range, time::Duration};

use narad_core::{format::Offset, identity::PartitionId, log::Salvaged};

use super::{QueueError, QueueTopic, Queues, Receipt, topic::State};

/// Returns the runs of offsets that a read from `from` has passed without a record.
pub(super) fn gaps(from: Offset, batch: &Salvaged) -> Vec<Range<Offset>> {
    if batch.next.since(from) == batch.records.len() as u64 {
        return Vec::new();
    }
    let offsets = || batch.records.iter().map(|record| record.offset);
    let starts = [from].into_iter().chain(offsets().map(|offset| offset.saturating_add(1)));
    let between = starts.zip(offsets().chain([batch.next])).map(|(start, end)| start..end);
    between.filter(|gap| !gap.is_empty()).collect()
}

impl Queues {
    /// Settles the removed offsets before a group's first unsettled message, as its next consume would.
    ///
    /// # Errors
    /// As [`amend`](Self::amend), or the partition cannot be read.
    pub async fn pass_removed(&self, topic: &QueueTopic, partition: PartitionId) -> Result<(), QueueError> {
        let (queue, log) = self.opened(topic, partition).await?;
        while let Some(from) = queue.with(|state| Some(state.queue(partition)?.first_unsettled())) {
            let read = log.read_batch_async(from, 1, 1).await?;
            let gap = from..read.records.first().map_or(read.next, |record| record.offset);
            if gap.is_empty()
                || queue.with(|state| state.skip(partition, &[gap], &[], self.shared.now())) == 0
            {
                break;
            }
        }
        self.shared.assign(&queue);
        Ok(())
    }
}

impl State {
    /// Settles removed or unreadable offsets, after releasing the caller's leases on them in `held`. Other leases stay,
    /// and can be acked. Returns how many offsets it has settled.
    pub(super) fn skip(
        &mut self,
        partition: PartitionId,
        gaps: &[Range<Offset>],
        held: &[Receipt],
        now: Duration,
    ) -> u64 {
        self.undeliver(held, now);
        let skipped =
            self.change(partition, |queue| gaps.iter().map(|gap| queue.skip(gap.clone(), now)).sum::<u64>());
        self.record(partition);
        skipped.unwrap_or(0)
    }
}
