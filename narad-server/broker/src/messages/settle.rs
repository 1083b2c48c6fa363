//! Settles leases.

use std::{pin::pin, sync::atomic::Ordering};

use narad_produce_log::spans::{self, Operation};
use narad_queue::leases::{Receipt, Settle};
use tracing::Instrument;

use super::Messages;
use crate::{
    BrokerError,
    shard::Outcomes,
    topics::{TopicLife, check_group_name},
};

impl Messages {
    /// Acknowledges, renews or gives back one lease.
    ///
    /// # Errors
    /// `LeaseGone` if the lease has expired, was settled, or belongs to another topic.
    pub(crate) async fn settle(
        &self,
        topic: &str,
        group: Option<&str>,
        receipt: Receipt,
        how: Settle,
    ) -> Result<(), BrokerError> {
        let entry = self.topics.get(topic).await?;
        let span = spans::messaging(Operation::Settle, &entry.topic.name);
        let settled = pin!(self.shards.settle(&entry.hosted, group, receipt, how)).instrument(span).await;
        settled.map_err(lease_error)?;
        count(&entry.life, how, 1);
        Ok(())
    }

    /// Like [`settle`](Self::settle), for several leases.
    pub(crate) async fn settle_each(
        &self,
        topic: &str,
        group: Option<&str>,
        receipts: &[Receipt],
        how: Settle,
    ) -> Result<Outcomes, BrokerError> {
        let entry = self.topics.get(topic).await?;
        let span = spans::messaging(Operation::Settle, &entry.topic.name);
        span.record("messaging.batch.message_count", receipts.len());
        let outcomes =
            pin!(self.shards.settle_each(&entry.hosted, group, receipts, how)).instrument(span).await;
        count(&entry.life, how, outcomes.iter().flatten().count() as u64);
        Ok(outcomes.into_iter().map(|outcome| outcome.map_err(lease_error)).collect())
    }
}

fn count(life: &TopicLife, how: Settle, leases: u64) {
    match how {
        Settle::Extend => _ = life.extended.fetch_add(leases, Ordering::Relaxed),
        Settle::Release { .. } => _ = life.released.fetch_add(leases, Ordering::Relaxed),
        Settle::Ack | Settle::Undelivered => {}
    }
}

/// Turns the error of a call about a lease into the caller's: a group that does not exist holds no leases.
pub(super) fn lease_error(error: BrokerError) -> BrokerError {
    match error {
        BrokerError::NoGroup { group, .. } => {
            check_group_name(&group).err().unwrap_or(BrokerError::LeaseGone)
        }
        other => other,
    }
}
