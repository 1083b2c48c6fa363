//! Measures how far children are behind. Opens no log and keeps none open.

use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use crate::partitions::{Lookup, Partitions};
use narad_core::store::{Store, TopicSpec};

use super::{Lag, LinkStats, PartitionLag, link::ActiveLink, shared::Shared};

/// How long a report may read records to count them.
const READING: Duration = Duration::from_millis(200);

/// Returns the lag of one link over all partitions.
pub(super) async fn lag(shared: &Shared, active: &Arc<ActiveLink>) -> Lag {
    let until = Instant::now() + READING;
    let partitions = of_siblings(shared, vec![Arc::clone(active)], until).await.pop().unwrap_or_default();
    let known = partitions.iter().filter_map(|lag| lag.messages);
    let complete = !partitions.is_empty() && partitions.iter().all(|lag| lag.messages.is_some());
    let is_upper_bound = partitions.iter().any(|lag| lag.is_upper_bound);
    Lag { messages: known.fold(0, u64::saturating_add), complete, is_upper_bound }
}

/// Returns statistics of links, ordered by parent and child.
pub(super) async fn stats(shared: &Shared, mut links: Vec<Arc<ActiveLink>>) -> Vec<LinkStats> {
    links.sort_by_cached_key(|active| (active.link().parent, active.link().child));
    let until = Instant::now() + READING;
    let mut stats = Vec::new();
    for siblings in Vec::from_iter(links.chunk_by(|one, next| one.link().parent_id == next.link().parent_id))
    {
        let mut lags = of_siblings(shared, siblings.to_vec(), until).await.into_iter();
        stats.extend(siblings.iter().map(|active| LinkStats {
            parent: active.link().parent,
            parent_id: active.link().parent_id,
            child: active.link().child,
            committed: active.committed.load(Ordering::Relaxed),
            dropped: active.dropped.load(Ordering::Relaxed),
            partitions: lags.next().unwrap_or_default(),
        }));
    }
    stats
}

/// Returns each child's lag for each partition of their parent, or nothing if the parent cannot be looked up.
async fn of_siblings(
    shared: &Shared,
    siblings: Vec<Arc<ActiveLink>>,
    until: Instant,
) -> Vec<Vec<PartitionLag>> {
    let Some(link) = siblings.first().map(|active| active.link()) else { return Vec::new() };
    let Lookup::Here(spec) = shared.partitions.topic(&link.parent, link.parent_id).await else {
        return Vec::new();
    };
    let (store, now_ms) = (shared.store.clone(), shared.now().steady);
    let partitions = Arc::clone(&shared.partitions);
    let look = move || measure(&store, &*partitions, &spec, &siblings, now_ms, until);
    shared.runtime.run_blocking(&link.parent, look).await
}

/// Looks at each partition once. Blocking.
fn measure(
    store: &Store,
    partitions: &dyn Partitions,
    parent: &TopicSpec,
    siblings: &[Arc<ActiveLink>],
    now_ms: i64,
    until: Instant,
) -> Vec<Vec<PartitionLag>> {
    let mut lags = vec![Vec::new(); siblings.len()];
    for partition in parent.partitions_here() {
        // The files of a closed log may not state its end.
        let stats = store.stats(parent, partition).ok().filter(|stats| stats.high_watermark.is_some());
        for (active, lags) in siblings.iter().zip(&mut lags) {
            let progress = active.known_cursor(partition).map(|cursor| cursor.progress()).unwrap_or_default();
            let count = stats.as_ref().and_then(|stats| {
                let next = progress.next.or_else(|| active.link().position(store, parent, partition).ok())?;
                partitions.count_uncopied(parent, partition, stats, next, until)
            });
            let messages = count.map(|(messages, _)| messages);
            let is_upper_bound = count.is_some_and(|(_, is_exact)| !is_exact);
            let due_ms = progress.head_due_ms.or(progress.estimated_due_ms.filter(|_| messages != Some(0)));
            let since_due = due_ms.map_or(0, |due| now_ms.saturating_sub(due));
            let due_seconds = u64::try_from(since_due / 1000).unwrap_or_default();
            lags.push(PartitionLag { partition, messages, is_upper_bound, due_seconds });
        }
    }
    lags
}
