//! Lets a call reach the layers above `routing`.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::{
    Served,
    calls::{restores::RestoreReport, totals::TopicTotals},
};
use crate::BrokerError;

/// What calls need of the upper layers.
pub(crate) trait Upper: Send + Sync {
    /// Checks and runs a change that a node asks of the leader. Only the upper layers know what the bytes mean.
    fn run_change(self: Arc<Self>, request: Bytes) -> BoxFuture<'static, Result<Bytes, BrokerError>>;

    /// Returns the status of the restore `id`. `first` is shard 0.
    fn restore_report<'a>(
        &'a self,
        first: &'a Served,
        id: &'a str,
    ) -> BoxFuture<'a, Result<RestoreReport, BrokerError>>;

    /// Returns what this node has counted of each topic.
    fn totals(&self) -> BoxFuture<'_, Vec<TopicTotals>>;
}
