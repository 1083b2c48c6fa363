//! Changes leases in ways that [`Settle`](super::Settle) has not: to any length, by offset, and all at once.

use std::{sync::Arc, time::Duration};

use narad_core::{format::Offset, identity::PartitionId, log::Log};
use serde::{Deserialize, Serialize};

use super::{QueueError, QueueTopic, Queues, Receipt, partition::PartitionQueue, topic::TopicQueue};

/// How often, and how many times, an ack checks whether the copy of its message to the dead-letter topic has ended.
const COPY_TICK: Duration = Duration::from_millis(10);
const COPY_CHECKS: u32 = 1000;

/// What a consumer does with a message that it got.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Amend {
    /// The message is done and is not delivered again.
    Ack,
    /// The lease lasts this long from now. Zero ends it.
    Renew(Duration),
}

/// What a receipt must prove.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Proof {
    /// Its lease is in force.
    Lease,
    /// Nothing: it only names the message, which another consumer may hold by now. After a restore, an offset can belong
    /// to another message, so read and compare it first. An ordered topic takes this
    /// only for the ack of a message that it knows to have delivered.
    Offset,
}

/// The outcome of an [`Amend`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Amended {
    /// It was done.
    Done,
    /// The message was settled before, or retention has deleted it.
    Settled,
    /// The message is not settled, and the receipt does not prove enough.
    LeaseGone,
}

impl Queues {
    /// Acks a message, or gives its lease a new length. An ack by offset waits up to ten seconds for a running copy to
    /// the dead-letter topic. It is `Settled` if that succeeds, and `LeaseGone` if it takes longer.
    ///
    /// # Errors
    /// `Gone` if the topic, the group or the partition does not exist. `Storage` if the partition could not be opened.
    pub async fn amend(
        &self,
        topic: &QueueTopic,
        receipt: Receipt,
        how: Amend,
        proof: Proof,
    ) -> Result<Amended, QueueError> {
        let (queue, log) = self.opened(topic, receipt.partition).await?;
        for _ in 0..COPY_CHECKS {
            if let Some(amended) = self.try_amend(&queue, log.stable_offset(), (receipt, how), proof)? {
                return Ok(amended);
            }
            Box::pin(tokio::time::sleep(COPY_TICK)).await;
        }
        Ok(Amended::LeaseGone)
    }

    /// Returns `None` for an ack by offset while the message is being copied to the dead-letter topic. The ack could not
    /// stop that copy, and the caller would not learn of it.
    fn try_amend(
        &self,
        queue: &Arc<TopicQueue>,
        end: Offset,
        (receipt, how): (Receipt, Amend),
        proof: Proof,
    ) -> Result<Option<Amended>, QueueError> {
        let (shared, partition) = (&self.shared, receipt.partition);
        let now = shared.now();
        let amended = queue.with(|state| {
            let is_ordered = state.topic.ordered;
            let amended = state.change(partition, |open| {
                open.expire(now);
                let keeps_order = !is_ordered || how == Amend::Ack && open.came_back(receipt.offset);
                let by_offset = proof == Proof::Offset && keeps_order && receipt.offset < end;
                if by_offset {
                    if how == Amend::Ack && open.is_being_copied(receipt.offset) {
                        return None;
                    }
                    // After a crash, a message that was delivered once can still be stored as waiting for its time.
                    open.recall(shared.clocks());
                }
                Some(amend(open, receipt, how, by_offset, now))
            })?;
            if (how, amended) == (Amend::Ack, Some(Amended::Done)) {
                state.record(partition);
            }
            Some(amended)
        });
        shared.assign(queue);
        amended.ok_or(QueueError::Gone)
    }

    /// Settles the messages below `end` that a partition has now. That reaches the disk as an ack does.
    ///
    /// # Errors
    /// As [`amend`](Self::amend).
    pub async fn settle_below(
        &self,
        topic: &QueueTopic,
        partition: PartitionId,
        end: Offset,
    ) -> Result<(), QueueError> {
        let (queue, log) = self.opened(topic, partition).await?;
        let end = end.min(log.high_watermark());
        queue.with(|state| {
            state.change(partition, |queue| queue.ack_below(end));
            state.record(partition);
        });
        self.shared.assign(&queue);
        Ok(())
    }

    /// Returns the queue of `topic`, and the log of a partition that is open in it.
    pub(super) async fn opened(
        &self,
        topic: &QueueTopic,
        partition: PartitionId,
    ) -> Result<(Arc<TopicQueue>, Log), QueueError> {
        let queue = self.shared.topic(topic).ok_or(QueueError::Gone)?;
        let is_shut = queue.with(|state| state.cell(partition).map(|cell| cell.is_shut()));
        if is_shut.ok_or(QueueError::Gone)? {
            if self.shared.is_closed() {
                return Err(QueueError::Closed);
            }
            self.shared.open(&queue, partition).ended().await?;
        }
        let log = queue.with(|state| state.cell(partition)?.log.clone()).ok_or(QueueError::Gone)?;
        Ok((queue, log))
    }
}

fn amend(
    queue: &mut PartitionQueue,
    receipt: Receipt,
    how: Amend,
    by_offset: bool,
    now: Duration,
) -> Amended {
    let Receipt { offset, nonce, .. } = receipt;
    if queue.is_settled(offset) {
        return Amended::Settled;
    }
    let outcome = match (how, by_offset) {
        (Amend::Ack, false) => queue.ack(offset, nonce, now),
        (Amend::Ack, true) => {
            queue.ack_offset(offset);
            Ok(())
        }
        (Amend::Renew(length), false) => queue.renew_for(offset, nonce, now, length),
        (Amend::Renew(length), true) => queue.renew_offset(offset, nonce, now, length),
    };
    outcome.map_or(Amended::LeaseGone, |()| Amended::Done)
}
