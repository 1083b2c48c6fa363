//! Ends what describes the records that a log has lost at its end, before new messages get their offsets.
//!
//! A damaged or replaced file can make a log shorter than its consumers and children remember. Otherwise a new message
//! would count as acked, as copied, or as delivered before.

use std::{sync::Arc, time::Duration};

use narad_core::{Error, identity::PartitionId, log::Log, store::TopicSpec};
use narad_meta::{TableChange, Topic, TopicChange};
use narad_queue::{fanout, leases::Queues};

use super::{
    catalog::{Catalog, unavailable},
    groups::Groups,
};
use crate::{BrokerError, shard::Hosted};

/// The pauses between the attempts to read the files of readers.
const PAUSES_MS: [u64; 3] = [10, 100, 500];
/// The key of [`lost_ends`] in a topic's table.
const LOST_ENDS: &str = "narad.lost-ends";

/// Returns how many starts have found a log of the topic without its newest messages. Each ends its idempotency keys.
pub(in crate::shard) fn lost_ends(topic: &Topic) -> u64 {
    topic.table.get(LOST_ENDS).and_then(|count| count.parse().ok()).unwrap_or(0)
}

/// The parts of a shard that remember offsets.
#[derive(Debug)]
pub(in crate::shard) struct Readers {
    pub(in crate::shard) queues: Arc<Queues>,
    pub(in crate::shard) groups: Arc<Groups>,
    /// True if a plugin is told of each commit.
    pub(in crate::shard) has_notifier: bool,
}

impl Readers {
    /// Ends the leases of a deleted topic, and forgets its groups.
    pub(super) fn forget(&self, topic: &Topic) {
        self.queues.forget(&topic.name, topic.id);
        self.groups.forget_topic(topic.id);
    }
}

impl Hosted {
    /// Returns true once [`Catalog::cut_readers`] has run for a partition.
    pub(super) fn has_cut_readers(&self, partition: PartitionId) -> bool {
        self.partition(partition).is_none_or(|state| state.readers_cut.initialized())
    }
}

impl Catalog {
    /// Raises [`lost_ends`] if a log of the topic was opened without its newest messages.
    pub(in crate::shard) async fn count_lost_end(&self, entry: &Hosted) -> Result<(), BrokerError> {
        let (topic, Ok(spec)) = (&entry.topic, entry.spec()) else { return Ok(()) };
        let mut logs = spec.partitions_here().filter_map(|one| self.store().open_stats(spec, one));
        if logs.any(|stats| stats.lost_at_open > 0) {
            self.end_keys(topic).await?;
        }
        Ok(())
    }

    /// Raises [`lost_ends`].
    pub(in crate::shard) async fn end_keys(&self, topic: &Topic) -> Result<(), BrokerError> {
        let mut table = TableChange::default();
        table.set(LOST_ENDS, Some(lost_ends(topic).wrapping_add(1).to_string()));
        let changed = self.meta().update_table(&topic.name, topic.id, table, TopicChange::default()).await?;
        let changed = changed.map_err(|refusal| BrokerError::invalid("table", refusal.to_string()))?;
        let version = changed.version;
        self.adopt(changed, version).await?;
        Ok(())
    }

    /// Moves the groups and children of a partition back to the end of its log, if they are beyond it. Call it before
    /// each commit: it looks only before the first one of this process.
    ///
    /// # Errors
    /// A reader may still be beyond the end. The commit must wait.
    pub(super) async fn cut_readers(
        &self,
        spec: &Arc<TopicSpec>,
        partition: PartitionId,
        log: &Log,
    ) -> Result<(), Error> {
        let Some(entry) = self.cached(&spec.name, spec.incarnation) else { return Ok(()) };
        let Some(state) = entry.partition(partition) else { return Ok(()) };
        let cut = async || {
            let groups = self.readers.groups.of(entry.topic.id);
            let groups: Vec<_> = groups.iter().map(|group| group.queue().clone()).collect();
            let (store, queues) = (self.store().clone(), Arc::clone(&self.readers.queues));
            let (topic, end, children) =
                (Arc::clone(spec), log.high_watermark(), self.links_of(&entry).await?);
            let work = move || {
                let children = children.iter().map(|link| link.cut(&store, &topic, partition, end));
                children.fold(queues.cut(&topic, partition, end, &groups), Result::and)
            };
            let mut pauses = PAUSES_MS.into_iter();
            while let Err(error) = self.runtime().run_blocking(&spec.name, work.clone()).await {
                // Files that can never be read must not stop a topic that has never shown a loss.
                let is_unreadable = matches!(error, Error::Io { op: "read" | "stat", .. });
                if !is_unreadable || lost_ends(&entry.topic) > 0 || log.stats().lost_at_open > 0 {
                    return Err(error);
                }
                let Some(pause_ms) = pauses.next() else {
                    tracing::warn!(topic = %spec.name, %partition, %error, "the positions of readers could not be checked");
                    break;
                };
                tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            }
            Ok(())
        };
        state.readers_cut.get_or_try_init(cut).await.copied()
    }

    /// Returns the links to the children of a topic. Only a child's record has the offsets at which it was attached.
    async fn links_of(&self, parent: &Hosted) -> Result<Vec<fanout::Link>, Error> {
        let (topic, mut links) = (&parent.topic, Vec::new());
        for child in &topic.children {
            let link =
                self.meta().topic(&child.name).await.map_err(unavailable)?.and_then(|child| child.parent);
            links.push(fanout::Link {
                parent: Arc::clone(&topic.name),
                parent_id: topic.id,
                parent_partitions: topic.settings.partitions,
                child: Arc::clone(&child.name),
                child_id: child.id,
                epoch: child.epoch,
                delay_ms: child.delay_ms,
                starts: link.map(|link| link.offsets).unwrap_or_default(),
            });
        }
        Ok(links)
    }
}
