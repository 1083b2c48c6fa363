//! The series of compaction, for the partitions of this process whose topics have a policy.

use std::{collections::HashMap, sync::Arc, time::Duration};

use narad_core::internal::metrics::{
    LogMetrics,
    series::{Families, Labels},
};

use super::{Observer, metric_names};
use crate::topics::TopicEntry;

impl Observer {
    pub(super) fn add_compaction_series(
        &self,
        logs: &[Arc<LogMetrics>],
        entries: &[Arc<TopicEntry>],
        out: &mut Families,
    ) {
        let compacted = entries.iter().map(|entry| &entry.topic).filter(|topic| topic.is_compacted());
        let topics: HashMap<_, _> = compacted.map(|topic| (topic.id, topic)).collect();
        let now_ms = self.runtime.clock().unix_ms();
        for log in logs {
            let identity = log.identity();
            let Some(topic) = identity.incarnation.and_then(|id| topics.get(&id)) else { continue };
            let Some(stats) = log.compaction() else { continue };
            let labels =
                Labels::new([("topic", &topic.name), ("partition", &identity.partition.to_string())]);
            out.add(metric_names::COMPACTION_REMOVED, &labels, stats.removed_records);
            // The age would go on growing here after the partition has gone to another node.
            if self.shards.serves(topic.shard_of(identity.partition)) {
                let age_ms = stats.dirty_since_ms.map_or(0, |since_ms| now_ms.saturating_sub(since_ms));
                let age = Duration::from_millis(u64::try_from(age_ms).unwrap_or_default());
                out.add(metric_names::COMPACTION_DIRTY_BYTES, &labels, stats.dirty_bytes);
                out.add(metric_names::COMPACTION_DIRTY_AGE, &labels, age);
            }
        }
    }
}
