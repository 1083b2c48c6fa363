//! The calls for protocols whose clients go to the owner of a partition themselves. A single broker owns everything.

use std::{future::pending, ops::Range, sync::Arc};

use narad_core::{format::Offset, identity::PartitionId, log::OffsetAt};
use narad_queue::leases::{Consume, Delivery, Receipt, Settle};
use tokio::sync::watch;

use super::{Consumer, Producer, Session};
use crate::{
    BrokerError,
    cluster::{Member, Owner, View},
    messages::Message,
    shard::{ReadRun, Run},
};

/// Tells when the members or the owners may have changed.
#[derive(Debug)]
pub struct OwnerWatch {
    view: watch::Receiver<Arc<View>>,
    metadata: watch::Receiver<u64>,
}

impl OwnerWatch {
    /// Waits for a change after the last call, or after this watch was made. It also ends at other changes of topics and
    /// users. Dropping the future misses no change.
    pub async fn changed(&mut self) {
        tokio::select! {
            Ok(()) = self.view.changed() => {}
            Ok(()) = self.metadata.changed() => {}
            else => pending().await,
        }
        self.view.mark_unchanged();
        self.metadata.mark_unchanged();
    }
}

impl Session {
    /// Returns the living members, sorted by name. Every caller may ask, because every client has to find them.
    pub fn members(&self) -> Vec<Member> {
        self.parts.shards.watch_members().borrow().members.clone()
    }

    /// Returns the owner of each partition of a topic, as far as this node knows. `None` stands for a partition that is
    /// away, as in a hand-over.
    ///
    /// # Errors
    /// As [`topic`](Self::topic).
    pub async fn owners(&self, topic: &str) -> Result<Vec<Option<Owner>>, BrokerError> {
        let topic = self.shared_topic(topic).await?;
        let partitions = (0..topic.settings.partitions).map(PartitionId);
        Ok(partitions.map(|partition| self.parts.shards.owner_of_partition(&topic, partition)).collect())
    }

    /// Watches what [`members`](Self::members) and [`owners`](Self::owners) return. Call it before them.
    pub fn watch_owners(&self) -> OwnerWatch {
        let (mut view, metadata) = (self.parts.shards.watch_members(), self.parts.shards.meta.version());
        view.mark_unchanged();
        OwnerWatch { view, metadata }
    }

    pub(super) async fn here<T>(
        &self,
        topic: &str,
        partition: PartitionId,
        request: impl Future<Output = Result<T, BrokerError>>,
    ) -> Result<T, BrokerError> {
        let entry = self.parts.topics.get(topic).await?;
        self.parts.shards.keeping_here(&entry.topic, entry.hosted.check_partition(partition)?, request).await
    }
}

impl Producer<'_> {
    /// Like [`append`](Self::append), but never passes the messages on to another node.
    ///
    /// # Errors
    /// Also `NotOwner`. Nothing is stored then.
    pub async fn append_here(
        &self,
        partition: PartitionId,
        messages: Vec<Message>,
    ) -> Result<Range<Offset>, BrokerError> {
        self.session.here(self.topic, partition, Box::pin(self.append(partition, messages))).await
    }
}

impl Consumer<'_> {
    /// Like [`read_run`](Self::read_run), but never asks another node.
    ///
    /// # Errors
    /// Also `NotOwner`, including when the partition leaves during the wait.
    pub async fn read_run_here(&self, request: ReadRun) -> Result<Run, BrokerError> {
        self.session.here(self.topic, request.partition, Box::pin(self.read_run(request))).await
    }

    /// Like [`offset_at`](Self::offset_at), but never asks another node.
    ///
    /// # Errors
    /// Also `NotOwner`.
    pub async fn offset_at_here(
        &self,
        partition: PartitionId,
        unix_ms: i64,
    ) -> Result<OffsetAt, BrokerError> {
        self.session.here(self.topic, partition, Box::pin(self.offset_at(partition, unix_ms))).await
    }

    /// Like [`consume`](Self::consume) from one partition, but never asks another node. If the partition leaves during
    /// the wait, this returns no messages.
    ///
    /// # Errors
    /// Also `NotOwner`; `Invalid` if `request` names no partition.
    pub async fn consume_here(&self, request: Consume) -> Result<Vec<Delivery>, BrokerError> {
        let partition = request.partition.ok_or_else(|| BrokerError::invalid("partition", "name one"))?;
        self.session.here(self.topic, partition, Box::pin(self.consume(request))).await
    }

    /// Like [`settle`](Self::settle), but never asks another node.
    ///
    /// # Errors
    /// Also `NotOwner`; `Invalid` for a partition that the topic does not have.
    pub async fn settle_here(&self, receipt: Receipt, how: Settle) -> Result<(), BrokerError> {
        self.session.here(self.topic, receipt.partition, Box::pin(self.settle(receipt, how))).await
    }

    /// Like [`reject`](Self::reject), but only the dead letter may go to another node.
    ///
    /// # Errors
    /// Also `NotOwner`; `Invalid` for a partition that the topic does not have.
    pub async fn reject_here(&self, receipt: Receipt, reason: Option<&str>) -> Result<(), BrokerError> {
        self.session.here(self.topic, receipt.partition, Box::pin(self.reject(receipt, reason))).await
    }
}
