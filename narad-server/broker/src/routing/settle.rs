//! Settles and rejects leases at their shards.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use narad_core::identity::PartitionId;
use narad_queue::leases::{Receipt, Settle};
use serde::{Deserialize, Serialize};

use super::{
    Shards,
    call::{At, Call, HAND_OVER, TopicRef},
    leases::Queue,
};
use crate::{
    BrokerError,
    shard::{Hosted, ShardApi},
};

impl Shards {
    /// See [`ShardApi::settle`].
    pub(crate) async fn settle(
        self: &Arc<Self>,
        hosted: &Hosted,
        group: Option<&str>,
        receipt: Receipt,
        how: Settle,
    ) -> Result<(), BrokerError> {
        if self.is_direct(hosted) {
            return self.home.settle(hosted, group, receipt, how).await;
        }
        self.settle_all(hosted, group, vec![receipt], how).await
    }

    /// Settles leases of one partition. Returns the last failure.
    pub(crate) fn settle_all<'a>(
        self: &'a Arc<Self>,
        hosted: &'a Hosted,
        group: Option<&'a str>,
        receipts: Vec<Receipt>,
        how: Settle,
    ) -> BoxFuture<'a, Result<(), BrokerError>> {
        Box::pin(async move {
            let Some(shard) = receipts.first().map(|first| hosted.topic.shard_of(first.partition)) else {
                return Ok(());
            };
            self.call(shard, SettleAll { queue: Queue::of(hosted, group), receipts, how }, HAND_OVER).await
        })
    }

    /// See [`ShardApi::reject`].
    pub(crate) async fn reject(
        self: &Arc<Self>,
        hosted: &Hosted,
        group: Option<&str>,
        receipt: Receipt,
        reason: &str,
    ) -> Result<(), BrokerError> {
        let call = Reject { queue: Queue::of(hosted, group), receipt, reason: reason.to_owned() };
        self.call(hosted.topic.shard_of(receipt.partition), call, HAND_OVER).await
    }
}

impl At {
    /// Looks up the topic of a lease that is to be settled.
    async fn topic_of_lease(
        &self,
        queue: &Queue,
        partition: PartitionId,
    ) -> Result<Arc<Hosted>, BrokerError> {
        self.check_proof()?;
        let hosted = self.topic(&queue.topic).await?;
        if self.shards.is_node() {
            let resumed = self.shard().resume_leases(&hosted, queue.group.as_deref(), partition).await;
            resumed.map_err(|error| self.unless_behind(error))?;
        }
        Ok(hosted)
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct SettleAll {
    pub(super) queue: Queue,
    pub(super) receipts: Vec<Receipt>,
    pub(super) how: Settle,
}

impl Call for SettleAll {
    const NAME: &'static str = "settle";
    type Answer = ();

    fn partition(&self) -> Option<(&TopicRef, PartitionId)> {
        Some((&self.queue.topic, self.receipts.first()?.partition))
    }

    async fn run(self, at: &At) -> Result<(), BrokerError> {
        let mut outcome = Ok(());
        for receipt in self.receipts {
            let hosted = at.topic_of_lease(&self.queue, receipt.partition).await?;
            outcome =
                at.shard().settle(&hosted, self.queue.group.as_deref(), receipt, self.how).await.and(outcome);
        }
        outcome
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Reject {
    queue: Queue,
    receipt: Receipt,
    reason: String,
}

impl Call for Reject {
    const NAME: &'static str = "reject";
    const CAN_REPEAT: bool = false;
    type Answer = ();

    fn partition(&self) -> Option<(&TopicRef, PartitionId)> {
        Some((&self.queue.topic, self.receipt.partition))
    }

    async fn run(self, at: &At) -> Result<(), BrokerError> {
        let hosted = at.topic_of_lease(&self.queue, self.receipt.partition).await?;
        at.shard().reject(&hosted, self.queue.group.as_deref(), self.receipt, &self.reason).await
    }
}
