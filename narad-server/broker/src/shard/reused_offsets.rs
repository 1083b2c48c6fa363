//! Ends what describes the records that a log has lost at its end, before new messages get their offsets.
//!
//! A damaged or replaced file can make a log shorter than its consumers and children remember. Otherwise a new message
//! would count as acked, as copied, or as delivered before.

use std::sync::Arc;

use narad_core::{
    Error,
    format::FanoutCursor,
    identity::PartitionId,
    log::Log,
    store::{Store, TopicSpec},
};
use narad_queue::leases::Queues;

use crate::shard::{
    catalog::{Catalog, TopicEntry},
    groups::Groups,
};

/// The parts of the broker that remember offsets.
#[derive(Debug)]
pub(crate) struct Readers {
    pub(crate) queues: Arc<Queues>,
    pub(crate) groups: Arc<Groups>,
}

impl TopicEntry {
    /// Returns true once [`Catalog::cut_readers`] has run for a partition.
    pub(crate) fn has_cut_readers(&self, partition: PartitionId) -> bool {
        self.counters(partition).is_none_or(|counters| counters.readers_cut.initialized())
    }
}

impl Catalog {
    /// Moves the groups and children of a partition back to the end of its log, if they are beyond it. Call it before
    /// each commit: it looks only before the first one of this process.
    pub(crate) async fn cut_readers(&self, spec: &Arc<TopicSpec>, partition: PartitionId, log: &Log) {
        let Some(entry) = self.cached(&spec.name, spec.incarnation) else { return };
        let Some(counters) = entry.counters(partition) else { return };
        let cut = async || {
            let groups = self.readers.groups.of(entry.topic.id);
            let groups: Vec<_> = groups.iter().map(|group| group.queue().clone()).collect();
            let (store, queues) = (self.store().clone(), Arc::clone(&self.readers.queues));
            let (cut, log) = (Arc::clone(&entry), log.clone());
            let work = move || {
                let Ok(spec) = cut.spec() else { return Ok(()) };
                let groups = queues.cut(spec, partition, log.high_watermark(), &groups);
                groups.and(cut_children(&store, &cut, spec, partition, &log))
            };
            // Files of consumers that cannot be read must not stop the producers.
            if let Err(error) = self.runtime().run_blocking(&spec.name, work).await {
                tracing::warn!(topic = %spec.name, %partition, %error, "the positions of readers could not be checked");
            }
        };
        counters.readers_cut.get_or_init(cut).await;
    }
}

fn cut_children(
    store: &Store,
    parent: &TopicEntry,
    spec: &TopicSpec,
    partition: PartitionId,
    log: &Log,
) -> Result<(), Error> {
    let next = log.high_watermark();
    for child in &parent.topic.children {
        if let Some(cursor) = store.fanout_cursor(spec, partition, &child.name)?
            && cursor.next > next
        {
            store.record_fanout_cursor(spec, partition, &child.name, FanoutCursor { next, ..cursor })?;
        }
    }
    Ok(())
}
