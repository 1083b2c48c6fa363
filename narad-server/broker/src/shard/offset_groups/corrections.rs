//! Changes positions because their partition has changed: it has lost its end, or was restored.

use std::sync::Arc;

use futures_util::future::join_all;
use narad_core::{format::Offset, identity::PartitionId};
use narad_meta::{TableChange, TableRefusal};
use serde::{Deserialize, Serialize};

use crate::{
    BrokerError,
    shard::{Scope, Tables},
};

/// Moves the groups that are beyond the end of a partition back to it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Cut {
    pub(crate) scope: Scope,
    pub(crate) partition: PartitionId,
    pub(crate) end: Offset,
    /// Positions that were stored after this time stay, in Unix milliseconds. They may be those of new messages.
    pub(crate) until_ms: i64,
}

impl Tables {
    /// Makes a cut durably. Fails if one of the positions is changed meanwhile.
    pub(crate) async fn cut(self: &Arc<Self>, cut: &Cut) -> Result<(), BrokerError> {
        let Cut { scope, partition, end, .. } = cut;
        let all = self.positions(None).await?;
        let mut changes = Vec::new();
        for (name, _, positions) in all.iter().filter(|(_, other, _)| other == scope) {
            if let Some(change) = positions.cut(cut) {
                let topic = scope.topic().unwrap_or_default();
                tracing::warn!(%topic, %partition, %end, group = %name, "an offset group was beyond the end of the log");
                changes.push(self.change(name, scope.clone(), change));
            }
        }
        join_all(changes).await.into_iter().try_for_each(|changed| changed.map(drop))
    }

    /// Makes a change of each name durably, unless its conditions do not hold.
    pub(crate) async fn restore(
        self: &Arc<Self>,
        scope: &Scope,
        changes: &[(String, TableChange)],
    ) -> Result<(), BrokerError> {
        let changes: Vec<_> =
            changes.iter().map(|(name, change)| self.change(name, scope.clone(), change.clone())).collect();
        join_all(changes).await.into_iter().try_for_each(|changed| match changed {
            Ok(_) | Err(BrokerError::Table(TableRefusal::Changed(_))) => Ok(()),
            Err(error) => Err(error),
        })
    }
}
