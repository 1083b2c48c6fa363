//! Takes the calls of queue protocols to their shards: messages that are stored once, amends, purges and counts.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use narad_core::identity::PartitionId;
use narad_produce_log::Staged;
use narad_queue::leases::{Amend, Amended, Backlog, Proof, Receipt};
use serde::{Deserialize, Serialize};

use super::{
    Origin, Shards, by_partition,
    call::{At, Call, HAND_OVER, TopicRef},
    leases::Queue,
    writes::admit,
};
use crate::{
    BrokerError,
    shard::{Hosted, Once, Parcel},
};

impl Shards {
    /// See [`crate::shard::Shard::store_once`]. The messages are for one partition, and `names` has an entry for each.
    pub(crate) async fn store_once(
        self: &Arc<Self>,
        hosted: &Hosted,
        staged: Vec<Staged>,
        names: Vec<Option<Once>>,
    ) -> Result<Vec<Option<u128>>, BrokerError> {
        let shard = staged.first().map_or(0, |first| hosted.topic.shard_of(first.partition));
        let call = StoreOnce { topic: TopicRef::of(&hosted.topic), parcels: self.home.pack(staged), names };
        self.call(shard, call, HAND_OVER).await
    }

    /// See [`crate::shard::Shard::is_repeat`].
    pub(crate) async fn is_repeat(
        self: &Arc<Self>,
        hosted: &Hosted,
        partition: PartitionId,
        name: Once,
    ) -> Result<bool, BrokerError> {
        let call = IsRepeat { topic: TopicRef::of(&hosted.topic), partition, name };
        self.call(hosted.topic.shard_of(partition), call, HAND_OVER).await
    }

    /// See [`crate::shard::Shard::amend`]. Returns an outcome for each change, in their order.
    pub(crate) async fn amend(
        self: &Arc<Self>,
        hosted: &Hosted,
        group: Option<&str>,
        changes: &[(Receipt, Amend)],
        proof: Proof,
    ) -> Result<Vec<Amended>, BrokerError> {
        if let ([change], true) = (changes, self.is_direct(hosted)) {
            hosted.check_partition(change.0.partition)?;
            return Ok(vec![self.home.amend(hosted, group, *change, proof).await?]);
        }
        self.amend_by_partition(hosted, group, changes, proof).await
    }

    fn amend_by_partition<'a>(
        self: &'a Arc<Self>,
        hosted: &'a Hosted,
        group: Option<&'a str>,
        changes: &'a [(Receipt, Amend)],
        proof: Proof,
    ) -> BoxFuture<'a, Result<Vec<Amended>, BrokerError>> {
        Box::pin(async move {
            for (receipt, _) in changes {
                hosted.check_partition(receipt.partition)?;
            }
            let (parts, positions) = by_partition(changes.iter().copied(), |(receipt, _)| receipt.partition);
            let mut outcomes = Vec::with_capacity(changes.len());
            for (partition, changes) in parts {
                let call = AmendAll { queue: Queue::of(hosted, group), changes, proof };
                outcomes.extend(self.call(hosted.topic.shard_of(partition), call, HAND_OVER).await?);
            }
            Ok(positions.restore(outcomes))
        })
    }

    /// See [`crate::shard::Shard::purge`].
    pub(crate) async fn purge(
        self: &Arc<Self>,
        hosted: &Hosted,
        group: Option<&str>,
    ) -> Result<(), BrokerError> {
        let call = Purge { queue: Queue::of(hosted, group) };
        self.call_all_partitions(&hosted.topic, call).await.map(drop)
    }

    /// See [`crate::shard::Shard::backlog`].
    pub(crate) async fn backlog(
        self: &Arc<Self>,
        hosted: &Hosted,
        since_ms: Option<i64>,
    ) -> Result<Backlog, BrokerError> {
        let call = Count { topic: TopicRef::of(&hosted.topic), since_ms };
        let counts = self.call_all_partitions(&hosted.topic, call).await?;
        Ok(counts.into_iter().fold(Backlog::default(), |sum, count| sum + count))
    }

    /// See [`crate::shard::Shard::dead_moved`]. Leaves out shards that are away.
    pub(crate) fn dead_moved<'a>(self: &'a Arc<Self>, hosted: &'a Hosted) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let call = MoveDead { topic: TopicRef::of(&hosted.topic) };
            self.call_each(&hosted.topic.shards(), call, Duration::ZERO).await;
        })
    }

    /// Like [`arrived`](Self::arrived). Returns true if a partition has as many leases as it may have.
    pub(crate) async fn prepare_receive(self: &Arc<Self>, hosted: &Hosted, group: Option<&str>) -> bool {
        if self.is_direct(hosted) {
            self.home.arrived(hosted).await;
            return self.home.is_at_limit(hosted, group);
        }
        self.prepare_receive_across(hosted, group).await
    }

    fn prepare_receive_across<'a>(
        self: &'a Arc<Self>,
        hosted: &'a Hosted,
        group: Option<&'a str>,
    ) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let call = PrepareReceive { queue: Queue::of(hosted, group) };
            let answers = self.call_each(&hosted.topic.shards(), call, Duration::ZERO).await;
            answers.into_iter().any(|answer| matches!(answer, Ok(true)))
        })
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoreOnce {
    topic: TopicRef,
    parcels: Vec<Parcel>,
    names: Vec<Option<Once>>,
}

impl Call for StoreOnce {
    const NAME: &'static str = "store_once";
    const CAN_REPEAT: bool = false;
    type Answer = Vec<Option<u128>>;

    fn partition(&self) -> Option<(&TopicRef, PartitionId)> {
        Some((&self.topic, self.parcels.first()?.partition))
    }

    async fn run(self, at: &At) -> Result<Self::Answer, BrokerError> {
        let hosted = at.topic(&self.topic).await?;
        let (staged, _) = admit(at, &hosted, self.parcels, Origin::Producer).await?;
        at.shard().store_once(&hosted, staged.into_iter().zip(self.names).collect()).await
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct IsRepeat {
    topic: TopicRef,
    partition: PartitionId,
    name: Once,
}

impl Call for IsRepeat {
    const NAME: &'static str = "is_repeat";
    type Answer = bool;

    fn partition(&self) -> Option<(&TopicRef, PartitionId)> {
        Some((&self.topic, self.partition))
    }

    async fn run(self, at: &At) -> Result<bool, BrokerError> {
        at.shard().is_repeat(&*at.topic(&self.topic).await?, self.name).await
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct AmendAll {
    queue: Queue,
    changes: Vec<(Receipt, Amend)>,
    proof: Proof,
}

impl Call for AmendAll {
    const NAME: &'static str = "amend";
    type Answer = Vec<Amended>;

    fn partition(&self) -> Option<(&TopicRef, PartitionId)> {
        Some((&self.queue.topic, self.changes.first()?.0.partition))
    }

    async fn run(self, at: &At) -> Result<Self::Answer, BrokerError> {
        at.check_proof()?;
        let (hosted, mut outcomes) = (at.topic(&self.queue.topic).await?, Vec::new());
        for change in self.changes {
            outcomes.push(at.shard().amend(&hosted, self.queue.group.as_deref(), change, self.proof).await?);
        }
        Ok(outcomes)
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Purge {
    queue: Queue,
}

impl Call for Purge {
    const NAME: &'static str = "purge";
    /// A repeat would also settle the messages that came in between.
    const CAN_REPEAT: bool = false;
    type Answer = ();

    async fn run(self, at: &At) -> Result<(), BrokerError> {
        at.check_proof()?;
        let hosted = at.topic(&self.queue.topic).await?;
        at.shard().purge(&hosted, self.queue.group.as_deref()).await
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Count {
    topic: TopicRef,
    since_ms: Option<i64>,
}

impl Call for Count {
    const NAME: &'static str = "backlog";
    type Answer = Backlog;

    async fn run(self, at: &At) -> Result<Backlog, BrokerError> {
        let hosted = at.topic(&self.topic).await?;
        at.shard().arrived(&hosted).await;
        let counted = at.shard().backlog(&hosted, self.since_ms).await?;
        if counted.leased == 0 || hosted.topic.settings.dead_letter.is_none() {
            return Ok(counted);
        }
        // The count may have ended last leases. Only the messages that cannot move are still in the queue.
        at.shard().dead_moved(&hosted).await;
        at.shard().backlog(&hosted, self.since_ms).await
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct MoveDead {
    topic: TopicRef,
}

impl Call for MoveDead {
    const NAME: &'static str = "move_dead";
    type Answer = ();

    async fn run(self, at: &At) -> Result<(), BrokerError> {
        at.shard().dead_moved(&*at.topic(&self.topic).await?).await;
        Ok(())
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PrepareReceive {
    queue: Queue,
}

impl Call for PrepareReceive {
    const NAME: &'static str = "prepare_receive";
    type Answer = bool;

    async fn run(self, at: &At) -> Result<bool, BrokerError> {
        let hosted = at.topic(&self.queue.topic).await?;
        at.shard().arrived(&hosted).await;
        Ok(at.shard().is_at_limit(&hosted, self.queue.group.as_deref()))
    }
}
