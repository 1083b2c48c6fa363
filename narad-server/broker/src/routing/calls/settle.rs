//! Settles and rejects leases at their shards. With several shards, a call has the leases of one partition, so that it
//! can follow a move.

use std::{collections::BTreeSet, iter::zip, sync::Arc};

use futures_util::future::{BoxFuture, join_all};
use narad_core::identity::PartitionId;
use narad_queue::leases::{Receipt, Settle};
use serde::{Deserialize, Serialize};

use super::{
    Shards, by_partition,
    call::{At, Call, HAND_OVER, Routed, TopicRef},
    leases::Queue,
};
use crate::{
    BrokerError,
    link::wire::Refusal,
    shard::{Hosted, Outcomes},
};

/// [`Outcomes`] on their way between nodes.
type Answers = Vec<Result<(), Refusal>>;

impl Shards {
    /// See [`crate::shard::Shard::settle`].
    pub(crate) async fn settle(
        self: &Arc<Self>,
        hosted: &Hosted,
        group: Option<&str>,
        receipt: Receipt,
        how: Settle,
    ) -> Result<(), BrokerError> {
        if self.is_direct(hosted) {
            match self.home.settle(hosted, group, receipt, how).await {
                // The lease may be from before a restart. A call takes those up first.
                Err(BrokerError::LeaseGone) => {}
                outcome => return outcome,
            }
        }
        self.settle_by_partition(hosted, group, &[receipt], how).await.into_iter().collect()
    }

    /// See [`crate::shard::Shard::settle_each`].
    pub(crate) async fn settle_each(
        self: &Arc<Self>,
        hosted: &Hosted,
        group: Option<&str>,
        receipts: &[Receipt],
        how: Settle,
    ) -> Outcomes {
        if !self.is_direct(hosted) {
            return self.settle_by_partition(hosted, group, receipts, how).await;
        }
        let settled = self.home.settle_each(hosted, group, receipts, how);
        let mut outcomes = settled.unwrap_or_else(|error| all_failed(error, receipts.len()));
        // As in `settle`, these leases may be from before a restart.
        let (gone, again): (Vec<_>, Vec<Receipt>) = zip(&mut outcomes, receipts)
            .filter(|(outcome, _)| matches!(outcome, Err(BrokerError::LeaseGone)))
            .unzip();
        if !again.is_empty() {
            let second = self.settle_by_partition(hosted, group, &again, how).await;
            zip(gone, second).for_each(|(outcome, second)| *outcome = second);
        }
        outcomes
    }

    /// Makes the calls side by side, so that their waits do not add up.
    fn settle_by_partition<'a>(
        self: &'a Arc<Self>,
        hosted: &'a Hosted,
        group: Option<&'a str>,
        receipts: &'a [Receipt],
        how: Settle,
    ) -> BoxFuture<'a, Outcomes> {
        Box::pin(async move {
            let (parts, positions) = by_partition(receipts.iter().copied(), |receipt| receipt.partition);
            let calls = parts.into_iter().map(|(_, receipts)| {
                let count = receipts.len();
                self.call_for_leases(
                    hosted,
                    SettleAll { queue: Queue::of(hosted, group), receipts, how },
                    count,
                )
            });
            positions.restore(join_all(calls).await.into_iter().flatten())
        })
    }

    /// See [`crate::shard::Shard::reject`]. Makes one call after the other, to keep the order.
    pub(crate) async fn reject(
        self: &Arc<Self>,
        hosted: &Hosted,
        group: Option<&str>,
        receipts: &[Receipt],
        reason: &str,
    ) -> Outcomes {
        let mut outcomes = Vec::new();
        let is_one_call = self.is_direct(hosted) && receipts.iter().all(|one| exists(hosted, one.partition));
        for run in
            Vec::from_iter(receipts.chunk_by(|one, next| is_one_call || one.partition == next.partition))
        {
            let call =
                Reject { queue: Queue::of(hosted, group), receipts: run.to_vec(), reason: reason.to_owned() };
            outcomes.extend(self.call_for_leases(hosted, call, run.len()).await);
        }
        outcomes
    }

    /// Runs a call for `count` leases.
    async fn call_for_leases(
        self: &Arc<Self>,
        hosted: &Hosted,
        call: impl Routed<Answer = Answers>,
        count: usize,
    ) -> Outcomes {
        let shard = match call.partition() {
            Some((_, partition)) if exists(hosted, partition) => hosted.topic.shard_of(partition),
            _ => return all_failed(BrokerError::LeaseGone, count),
        };
        match self.call(shard, call, HAND_OVER).await {
            Ok(answers) => converted(answers),
            Err(error) => all_failed(error, count),
        }
    }
}

fn exists(hosted: &Hosted, partition: PartitionId) -> bool {
    partition.0 < hosted.topic.settings.partitions
}

/// Returns `error` for `count` leases. Only a single one keeps every variant, because errors cannot be cloned.
fn all_failed(error: BrokerError, count: usize) -> Outcomes {
    if count == 1 { vec![Err(error)] } else { converted(vec![Err(Refusal::from(error)); count]) }
}

fn converted<E>(outcomes: Vec<Result<(), impl Into<E>>>) -> Vec<Result<(), E>> {
    outcomes.into_iter().map(|outcome| outcome.map_err(Into::into)).collect()
}

impl At {
    /// Looks up the topic of leases that are to be settled, and takes up those from before the shard was opened.
    async fn topic_of_leases(&self, queue: &Queue, receipts: &[Receipt]) -> Result<Arc<Hosted>, BrokerError> {
        self.check_proof()?;
        let hosted = self.topic(&queue.topic).await?;
        for partition in BTreeSet::from_iter(receipts.iter().map(|receipt| receipt.partition)) {
            self.shard().resume_leases(&hosted, queue.group.as_deref(), partition).await?;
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
    type Answer = Answers;

    fn partition(&self) -> Option<(&TopicRef, PartitionId)> {
        Some((&self.queue.topic, self.receipts.first()?.partition))
    }

    async fn run(self, at: &At) -> Result<Answers, BrokerError> {
        let hosted = at.topic_of_leases(&self.queue, &self.receipts).await?;
        at.shard().settle_each(&hosted, self.queue.group.as_deref(), &self.receipts, self.how).map(converted)
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Reject {
    queue: Queue,
    receipts: Vec<Receipt>,
    reason: String,
}

impl Call for Reject {
    const NAME: &'static str = "reject";
    const CAN_REPEAT: bool = false;
    type Answer = Answers;

    fn partition(&self) -> Option<(&TopicRef, PartitionId)> {
        Some((&self.queue.topic, self.receipts.first()?.partition))
    }

    async fn run(self, at: &At) -> Result<Answers, BrokerError> {
        let hosted = at.topic_of_leases(&self.queue, &self.receipts).await?;
        at.shard()
            .reject(&hosted, self.queue.group.as_deref(), &self.receipts, &self.reason)
            .await
            .map(converted)
    }
}
