//! Names offset groups, limits their number, and lets them expire.

use std::{sync::Arc, time::Duration};

use crate::{
    BrokerError,
    routing::Shards,
    shard::{Tables, sweep_pause},
    tasks::periodically,
};

/// The most offset groups that one process coordinates.
const MAX_GROUPS: usize = 100_000;

/// Returns true if a request means an offset group by `group`.
pub(crate) fn is_offset_group(group: &str) -> bool {
    group.contains(':')
}

/// Returns the name of a group in reports, or `None` if the coordinated `name` does not begin with a front end and a dot.
pub(super) fn shown_name(name: &str) -> Option<String> {
    let (front_end, group) = name.split_once('.')?;
    (!front_end.contains(':')).then(|| format!("{front_end}:{group}"))
}

/// Undoes [`shown_name`].
pub(super) fn coordinated_name(shown: &str) -> Option<String> {
    let (front_end, group) = shown.split_once(':')?;
    (!front_end.contains('.')).then(|| format!("{front_end}.{group}"))
}

async fn count_groups(all: &[Arc<Tables>]) -> usize {
    let mut count = 0_usize;
    for tables in all {
        count = count.saturating_add(tables.count_groups().await.unwrap_or(0));
    }
    count
}

impl Shards {
    /// Lets unused offset groups expire, until the broker is dropped.
    pub(crate) fn expire_offset_groups(self: &Arc<Self>) {
        let expiry = Duration::from_millis(self.common.settings.topic.group_expiry_ms);
        let pause = sweep_pause(expiry);
        periodically(self, pause, pause, move |shards| async move {
            for tables in shards.used_tables_here().await {
                tables.sweep_groups(&**shards.runtime.clock(), expiry).await;
            }
        });
    }

    /// Fails unless `name` is a group in `tables`, or may become one.
    pub(crate) async fn check_offset_group(&self, tables: &Tables, name: &str) -> Result<(), BrokerError> {
        if tables.has_group(name).await? {
            return Ok(());
        }
        if shown_name(name).is_none() {
            return Err(BrokerError::invalid("name", "begin it with the name of the front end and a dot"));
        }
        let all = self.open_tables(|_| true);
        if count_groups(&all).await < MAX_GROUPS {
            return Ok(());
        }
        for tables in &all {
            _ = tables.drop_deleted().await;
        }
        if count_groups(&all).await < MAX_GROUPS {
            return Ok(());
        }
        Err(BrokerError::TooManyOffsetGroups(MAX_GROUPS))
    }

    /// Describes what is wrong with the files of the tables that this process has.
    pub(in crate::routing) async fn troubles_of_tables(&self) -> Vec<String> {
        let mut troubles = Vec::new();
        for shard in self.coordinating_shards().await.unwrap_or_default() {
            let Ok(tables) = self.tables_of(shard) else { continue };
            troubles.extend(tables.trouble().await.map(|trouble| format!("shard {shard}: {trouble}")));
        }
        troubles
    }

    /// Returns the tables of the coordinating shards that this process serves.
    pub(super) async fn used_tables_here(&self) -> Vec<Arc<Tables>> {
        let used = self.coordinating_shards().await.unwrap_or_default();
        self.open_tables(|shard| used.contains(&shard))
    }

    fn open_tables(&self, is_wanted: impl Fn(u32) -> bool) -> Vec<Arc<Tables>> {
        let shards: Vec<u32> = self.served.borrow().keys().copied().collect();
        let wanted = shards.into_iter().filter(|&shard| is_wanted(shard));
        wanted.filter_map(|shard| self.tables_of(shard).ok()).collect()
    }
}
