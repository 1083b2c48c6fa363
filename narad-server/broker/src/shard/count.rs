//! Counts the messages of a compacted partition. Its offsets do not tell their number, and neither do its files.

use std::ops::Range;

use narad_core::{format::Offset, identity::PartitionId};
use serde::{Deserialize, Serialize};

use super::{Hosted, Shard, counted_bytes, reads::with_log};
use crate::BrokerError;

/// How many bytes of messages one count reads at most, in all partitions of the topic together.
const BUDGET_BYTES: usize = 128 << 20;
const STEP_RECORDS: usize = 4096;
const STEP_BYTES: usize = 1 << 20;

/// How many messages a partition has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MessageCount {
    /// The messages, with tombstones.
    pub messages: u64,
    /// False if `messages` is an upper bound, because a part of the partition was not read.
    pub is_exact: bool,
}

/// What the earlier counts of a partition have read. It holds until a pass removes records, or the partition begins later.
#[derive(Debug, Default)]
pub(super) struct Counted {
    offsets: Range<Offset>,
    /// How many records the passes of this process had removed.
    removed: u64,
    messages: u64,
}

impl Shard {
    /// Counts the messages of a partition. A large one takes several calls until the count is exact.
    pub(crate) async fn count(
        &self,
        hosted: &Hosted,
        partition: PartitionId,
    ) -> Result<MessageCount, BrokerError> {
        hosted.check_here(partition)?;
        let bounds = self.bounds(hosted, partition).await?;
        self.count_in(hosted, partition, bounds.oldest..bounds.stable).await
    }

    /// Like [`count`](Self::count), for the offsets that the partition has `kept` just now.
    pub(super) async fn count_in(
        &self,
        hosted: &Hosted,
        partition: PartitionId,
        kept: Range<Offset>,
    ) -> Result<MessageCount, BrokerError> {
        let spec = hosted.spec()?;
        let state = hosted.state_of(partition)?;
        let mut counted = state.counted.lock().await;
        let removed = self.removed_records(hosted, partition);
        if counted.removed != removed || counted.offsets.start != kept.start || counted.offsets.end > kept.end
        {
            *counted = Counted { offsets: kept.start..kept.start, removed, messages: 0 };
        }
        let mut budget = BUDGET_BYTES / hosted.topic.settings.partitions.max(1) as usize;
        while counted.offsets.end < kept.end && budget > 0 {
            let from = counted.offsets.end;
            let read =
                with_log(self, spec, partition, |log| log.salvage_async(from, STEP_RECORDS, STEP_BYTES));
            // A partition that cannot be read, or has a transaction open, must still be purged.
            let Some(batch) = read.await.ok().filter(|batch| batch.next > from) else { break };
            counted.messages += batch.records.partition_point(|record| record.offset < kept.end) as u64;
            counted.offsets.end = batch.next.min(kept.end);
            budget = budget.saturating_sub(batch.records.iter().map(counted_bytes).sum());
        }
        let unread = kept.end.since(counted.offsets.end);
        Ok(MessageCount { messages: counted.messages + unread, is_exact: unread == 0 })
    }

    fn removed_records(&self, hosted: &Hosted, partition: PartitionId) -> u64 {
        let logs = self.runtime.metrics().logs();
        let own = logs.iter().find(|log| {
            log.identity().incarnation == Some(hosted.topic.id) && log.identity().partition == partition
        });
        own.and_then(|log| log.compaction()).map_or(0, |stats| stats.removed_records)
    }
}
