//! Settles leases.

use std::{pin::pin, sync::atomic::Ordering};

use narad_produce_log::spans::{self, Operation};
use narad_queue::leases::{Receipt, Settle};
use tracing::Instrument;

use super::Messages;
use crate::{BrokerError, topics::check_group_name};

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
        if receipt.partition.0 >= entry.topic.settings.partitions {
            return Err(BrokerError::LeaseGone);
        }
        let span = spans::messaging(Operation::Settle, &entry.topic.name);
        let settled = pin!(self.shards.settle(&entry.hosted, group, receipt, how)).instrument(span).await;
        settled.map_err(lease_error)?;
        match how {
            Settle::Extend => _ = entry.life.extended.fetch_add(1, Ordering::Relaxed),
            Settle::Release { .. } => _ = entry.life.released.fetch_add(1, Ordering::Relaxed),
            Settle::Ack | Settle::Undelivered => {}
        }
        Ok(())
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
