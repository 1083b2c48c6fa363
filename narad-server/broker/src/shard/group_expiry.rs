//! Stores when consumer groups were last used, and removes those that are no longer used.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use narad_core::units::duration::millis;
use narad_meta::Group;

use super::{Shard, follow, groups::KnownGroup, stats, total_lag};
use crate::tasks::periodically;

/// The longest interval between two sweeps for unused groups.
const SWEEP: Duration = Duration::from_secs(30);
/// The stored time of last use may lag by the expiry divided by this: one hour for an expiry of seven days.
const STORED_PART: u32 = 168;

/// Removes groups that were not used for `expiry`, until the shard is dropped. Zero keeps them for ever.
pub(super) fn sweep_periodically(shard: &Arc<Shard>, expiry: Duration) {
    let pause = if expiry.is_zero() { SWEEP } else { (expiry / 4).min(SWEEP) };
    periodically(shard, pause, pause, move |shard| sweep(shard, expiry));
}

async fn sweep(shard: Arc<Shard>, expiry: Duration) {
    let clock = &**shard.runtime.clock();
    let mut used = Vec::new();
    for group in shard.groups.all() {
        let is_unused = !expiry.is_zero() && group.idle_ms(clock) >= millis(expiry);
        if is_unused && clock.monotonic() >= group.kept_until {
            remove(&shard, &group).await;
            continue;
        }
        let (used_now, stored) = (group.record_now(clock), &group.stored_active_ms);
        let active = used_now.last_active_ms;
        let slack = millis((expiry / STORED_PART).max(SWEEP));
        if active.saturating_sub(stored.load(Ordering::Relaxed)) > slack {
            stored.store(active, Ordering::Relaxed);
            used.push(used_now);
        }
    }
    if !used.is_empty()
        && let Err(error) = shard.meta.touch_groups(used).await
    {
        tracing::debug!(%error, "the last use of consumer groups could not be stored");
    }
}

async fn remove(shard: &Arc<Shard>, group: &KnownGroup) {
    let topics = shard.catalog.entries();
    let Some(entry) = topics.iter().find(|entry| entry.topic.id == group.record.topic) else { return };
    let (topic, name) = (&entry.topic.name, &group.record.name);
    let reports = stats::partitions(shard, entry, None, Some(name)).await;
    let unread = reports.ok().and_then(|reports| total_lag(&reports));
    let (owner, hosted, record) = (Arc::clone(shard), Arc::clone(entry), group.record.clone());
    let removed = shard.meta.change(async move {
        owner.meta.delete_group(record).await?;
        follow::topic(&owner, &hosted).await
    });
    match removed.await {
        Ok(()) if unread.is_none() => {
            tracing::warn!(%topic, group = %name, "removed an unused consumer group whose lag is not known");
        }
        Ok(()) if unread != Some(0) => {
            tracing::warn!(%topic, group = %name, unread, "removed an unused consumer group that had not read all messages");
        }
        Ok(()) => tracing::info!(%topic, group = %name, "removed an unused consumer group"),
        Err(error) => {
            tracing::warn!(%topic, group = %name, %error, "an unused consumer group could not be removed")
        }
    }
}

/// Stores when each group was last used. Called at shutdown.
pub(super) async fn store_uses(shard: &Shard) {
    let clock = &**shard.runtime.clock();
    let used: Vec<Group> = shard.groups.all().iter().map(|group| group.record_now(clock)).collect();
    if !used.is_empty() {
        // If this fails, the groups only expire a little earlier.
        _ = shard.meta.touch_groups(used).await;
    }
}
