//! Settles the offsets that compaction has removed. A queue finds them when it reads them, and they are no loss.

use std::{ops::Range, time::Duration};

use narad_core::{format::Offset, identity::PartitionId, log::Salvaged};

use super::{QueueError, QueueTopic, Queues, Receipt, topic::State};

/// How many records and bytes one read takes while it looks for removed offsets.
const READ_RECORDS: usize = 4096;
const READ_BYTES: usize = 1 << 20;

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
    /// Settles the removed offsets below `end` for a group, as its consumes would. It reads what the group has not settled.
    ///
    /// # Errors
    /// As [`amend`](Self::amend), or the partition cannot be read.
    pub async fn pass_removed(
        &self,
        topic: &QueueTopic,
        partition: PartitionId,
        end: Offset,
    ) -> Result<(), QueueError> {
        let (queue, log) = self.opened(topic, partition).await?;
        let first = queue.with(|state| Some(state.queue(partition)?.first_unsettled()));
        let mut from = first.unwrap_or(end).max(log.oldest_offset());
        while from < end.min(log.stable_offset()) {
            let read = log.salvage_async(from, READ_RECORDS, READ_BYTES).await?;
            log.uncache(from..read.next);
            let mut gaps = gaps(from, &read);
            // Damaged messages are lost.
            gaps.retain(|gap| !read.unreadable.iter().any(|damaged| gap.contains(&damaged.start)));
            if !gaps.is_empty() {
                queue.with(|state| state.skip(partition, &gaps, &[], self.shared.now()));
            }
            from = read.next.max(from.saturating_add(1));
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
