//! Asks all nodes whether they know a compaction policy, and the shards of a topic to compact it.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use narad_core::{identity::PartitionId, log::Compacted};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    Shards,
    call::{At, Call, HAND_OVER, TAKEOVER, TopicRef},
};
use crate::{BrokerError, shard::Hosted, tasks::for_partitions};

impl Shards {
    /// Fails unless each node can build `policy`. A node that cannot would not serve the topic after a takeover.
    pub(crate) fn check_compaction(
        &self,
        policy: Value,
        by_admin: bool,
    ) -> BoxFuture<'_, Result<(), BrokerError>> {
        Box::pin(async move {
            self.home.check_compaction(policy.clone(), by_admin).await?;
            let mut silent = self.other_members();
            for (node, outcome) in self.call_members(CheckCompaction { policy, by_admin }, HAND_OVER).await {
                outcome.map_err(|error| {
                    BrokerError::invalid("compaction", format!("at node {node}: {error}"))
                })?;
                silent.retain(|other| *other != node);
            }
            silent.first().map_or(Ok(()), |node| {
                Err(BrokerError::Away(format!(
                    "compaction: node {node} has not confirmed that it knows the policy"
                )))
            })
        })
    }

    /// See [`crate::shard::Shard::finish_topic`] and [`crate::shard::Shard::finish_copies`].
    pub(crate) async fn finish_topic(self: &Arc<Self>, hosted: &Hosted) -> Result<(), BrokerError> {
        let topic = &hosted.topic;
        let finish = |partition| {
            self.call(topic.shard_of(partition), Finish { topic: TopicRef::of(topic), partition }, TAKEOVER)
        };
        for_partitions(hosted.partitions(), finish).await.map(drop)
    }

    /// See [`crate::shard::Shard::compact`]. Returns the sum of all partitions.
    pub(crate) async fn compact(self: &Arc<Self>, hosted: &Hosted) -> Result<Compacted, BrokerError> {
        let topic = &hosted.topic;
        let compact = |partition| {
            self.call(topic.shard_of(partition), Compact { topic: TopicRef::of(topic), partition }, TAKEOVER)
        };
        let mut sum = Compacted::default();
        for done in for_partitions(hosted.partitions(), compact).await? {
            sum.removed_records = sum.removed_records.saturating_add(done.removed_records);
            sum.replaced_bytes = sum.replaced_bytes.saturating_add(done.replaced_bytes);
            sum.written_bytes = sum.written_bytes.saturating_add(done.written_bytes);
            sum.damaged_segments = sum.damaged_segments.saturating_add(done.damaged_segments);
        }
        Ok(sum)
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct CheckCompaction {
    policy: Value,
    by_admin: bool,
}

impl Call for CheckCompaction {
    const NAME: &'static str = "check_compaction";
    type Answer = ();

    async fn run(self, at: &At) -> Result<(), BrokerError> {
        at.shard().check_compaction(self.policy, self.by_admin).await
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Finish {
    topic: TopicRef,
    partition: PartitionId,
}

impl Call for Finish {
    const NAME: &'static str = "finish_topic";
    type Answer = ();

    fn partition(&self) -> Option<(&TopicRef, PartitionId)> {
        Some((&self.topic, self.partition))
    }

    async fn run(self, at: &At) -> Result<(), BrokerError> {
        let hosted = at.topic(&self.topic).await?;
        at.shard().finish_topic(&hosted).await?;
        at.shard().finish_copies(&hosted).await
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Compact {
    topic: TopicRef,
    partition: PartitionId,
}

impl Call for Compact {
    const NAME: &'static str = "compact";
    type Answer = Compacted;

    fn partition(&self) -> Option<(&TopicRef, PartitionId)> {
        Some((&self.topic, self.partition))
    }

    async fn run(self, at: &At) -> Result<Compacted, BrokerError> {
        let hosted = at.topic(&self.topic).await?;
        let done = tokio::select! {
            done = at.shard().compact(&hosted, self.partition) => done?,
            // A hand-over must not wait for a pass. The close of the shard ends it.
            () = at.served.leaves() => return Err(BrokerError::ShuttingDown),
        };
        // A node that was replaced has compacted only its own copy.
        at.check_proof().map(|()| done)
    }
}
