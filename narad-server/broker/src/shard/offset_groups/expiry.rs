//! Stores when offset groups were last used, and removes the positions of those that are no longer used.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use narad_core::{clock::Clock, units::duration::millis};
use narad_meta::TableChange;

use super::Positions;
use crate::{
    BrokerError,
    shard::{Scope, Tables},
};

/// The longest interval between two sweeps.
const SWEEP: Duration = Duration::from_secs(30);
/// The stored use of a group with members may be this old.
const STORED_LAG: Duration = Duration::from_secs(3600);
/// How long members have to come back to a shard that was closed. Its last owner may not have stored their use.
const KEPT_AFTER_OPEN: Duration = Duration::from_secs(3600);
/// How many changes of a sweep can share an fsync.
const AT_ONCE: usize = 256;

/// Returns the pause between two sweeps.
pub(crate) fn sweep_pause(expiry: Duration) -> Duration {
    if expiry.is_zero() { SWEEP } else { (expiry / 4).min(SWEEP) }
}

impl Tables {
    /// Returns the tables that have positions, in order: those of one name, or all.
    pub(crate) async fn positions(
        &self,
        only: Option<&str>,
    ) -> Result<Vec<(String, Scope, Positions)>, BrokerError> {
        let all = self.all().await?;
        let tables: Vec<_> = match only {
            Some(name) => self.of_name(name),
            None => all.lock().iter().map(|(key, table)| (key.clone(), Arc::clone(table))).collect(),
        };
        let tables = tables.into_iter().map(|((name, scope), table)| (name, scope, Positions(table)));
        Ok(tables.filter(|(.., positions)| !positions.is_empty()).collect())
    }

    /// Removes the positions of groups that were not used for `expiry`. Zero keeps them for ever. What fails is left to
    /// the next sweep.
    pub(crate) async fn sweep_groups(self: &Arc<Self>, clock: &dyn Clock, expiry: Duration) {
        let left = self.presence.take_left();
        let Ok(all) = self.positions(None).await else { return };
        let now_ms = clock.unix_ms();
        let stored_lag = millis(if expiry.is_zero() { STORED_LAG } else { STORED_LAG.min(expiry / 4) });
        let is_new_here = clock.monotonic() < self.presence.opened_at.saturating_add(KEPT_AFTER_OPEN);
        let mut changes = Vec::new();
        for tables in all.chunk_by(|one, next| one.0 == next.0) {
            let Some((name, ..)) = tables.first() else { continue };
            let used_ms = tables.iter().filter_map(|(.., positions)| positions.used_ms()).max();
            let used_ms = used_ms.unwrap_or(now_ms);
            let idle_ms = now_ms.saturating_sub(used_ms);
            let is_present = self.presence.has(name);
            let is_kept =
                is_present || expiry.is_zero() || (is_new_here && used_ms < self.presence.opened_ms);
            let must_touch = left.contains(name) || (is_present && idle_ms > stored_lag);
            if !must_touch && (is_kept || idle_ms < millis(expiry)) {
                continue;
            }
            for (name, scope, positions) in tables {
                let change = if must_touch { positions.touched(now_ms) } else { positions.removed() };
                changes.push(self.store_swept(name, scope, change, !must_touch));
            }
        }
        stream::iter(changes).for_each_concurrent(AT_ONCE, |change| change).await;
    }

    async fn store_swept(self: &Arc<Self>, name: &str, scope: &Scope, change: TableChange, removes: bool) {
        // A member may have come while earlier changes were stored.
        if removes && self.presence.has(name) {
            return;
        }
        let topic = scope.topic().unwrap_or_default();
        match self.change(name, scope.clone(), change).await {
            Ok(_) if removes => tracing::info!(%topic, group = %name, "removed an unused offset group"),
            Ok(_) => {}
            Err(error) => {
                tracing::debug!(%topic, group = %name, %error, "an offset group could not be swept")
            }
        }
    }
}
