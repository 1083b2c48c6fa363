//! Settles leases.

use std::{pin::pin, sync::atomic::Ordering};

use narad_queue::leases::{Receipt, Settle};
use tracing::Instrument;

use super::{Messages, traced};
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
        let span = traced::settling(traced::name_of(how), &entry, group);
        let settled =
            pin!(self.shards.settle(&entry.hosted, group, receipt, how)).instrument(span.clone()).await;
        settled.map_err(lease_error).inspect_err(|error| traced::failed(&span, error))?;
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
        let span = traced::settling_each(traced::name_of(how), &entry, group, receipts.len());
        let outcomes =
            pin!(self.shards.settle_each(&entry.hosted, group, receipts, how)).instrument(span.clone()).await;
        count(&entry.life, how, outcomes.iter().flatten().count() as u64);
        let outcomes: Outcomes = outcomes.into_iter().map(|outcome| outcome.map_err(lease_error)).collect();
        traced::failed_if_any(&span, &outcomes);
        Ok(outcomes)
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
