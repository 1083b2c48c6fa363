//! Measures how far children are behind. Opens no log and keeps none open.

use std::sync::{Arc, atomic::Ordering};

use narad_core::{
    format::Offset,
    identity::PartitionId,
    store::{PartitionStats, Store, TopicSpec},
};
use narad_produce_log::partitions::Lookup;

use super::{Lag, LinkStats, PartitionLag, cursor::Progress, link::ActiveLink, linked::Link, shared::Shared};

/// Returns the lag of one link over all partitions.
pub(super) async fn lag(shared: &Shared, active: &ActiveLink) -> Lag {
    let partitions = partitions(shared, active).await;
    let known = partitions.iter().filter_map(|lag| lag.messages);
    let complete = !partitions.is_empty() && partitions.iter().all(|lag| lag.messages.is_some());
    Lag { messages: known.fold(0, u64::saturating_add), complete }
}

/// Returns statistics of links, ordered by parent and child.
pub(super) async fn stats(shared: &Shared, links: Vec<Arc<ActiveLink>>) -> Vec<LinkStats> {
    let mut stats = Vec::new();
    for active in links {
        let (link, partitions) = (active.link(), partitions(shared, &active).await);
        stats.push(LinkStats {
            parent: link.parent,
            child: link.child,
            committed: active.committed.load(Ordering::Relaxed),
            dropped: active.dropped.load(Ordering::Relaxed),
            partitions,
        });
    }
    stats.sort_by(|one, other| (&one.parent, &one.child).cmp(&(&other.parent, &other.child)));
    stats
}

/// Returns the child's lag for each partition of the parent, or nothing if the parent cannot be looked up.
async fn partitions(shared: &Shared, active: &ActiveLink) -> Vec<PartitionLag> {
    let link = active.link();
    let Lookup::Here(spec) = shared.partitions.topic(&link.parent, link.parent_id).await else {
        return Vec::new();
    };
    let progress: Vec<_> = spec
        .partitions_here()
        .map(|partition| (partition, active.known_cursor(partition).map(|cursor| cursor.progress())))
        .collect();
    let (store, now_ms) = (shared.store.clone(), shared.now().steady);
    let group = Arc::clone(&spec.name);
    let look = move || {
        let look = |(partition, progress): (PartitionId, Option<Progress>)| {
            let progress = progress.unwrap_or_default();
            let messages = behind(&store, &spec, &link, partition, progress.next);
            let since_due = progress.head_due_ms.map_or(0, |due| now_ms.saturating_sub(due).max(0));
            let due_seconds = u64::try_from(since_due / 1000).unwrap_or_default();
            PartitionLag { partition, messages, due_seconds }
        };
        progress.into_iter().map(look).collect()
    };
    shared.runtime.run_blocking(&group, look).await
}

/// Counts a partition's messages after the cursor. Returns `None` if the log is closed and its files do not state its
/// end.
fn behind(
    store: &Store,
    spec: &TopicSpec,
    link: &Link,
    partition: PartitionId,
    next: Option<Offset>,
) -> Option<u64> {
    let PartitionStats { high_watermark: Some(end), oldest, .. } = store.stats(spec, partition).ok()? else {
        return None;
    };
    let next = match next {
        Some(next) => next,
        None => link.position(store, spec, partition).ok()?,
    };
    Some(end.get().saturating_sub(next.max(oldest).get()))
}
