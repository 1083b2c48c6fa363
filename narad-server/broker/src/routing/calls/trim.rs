//! Trims a partition at its shard.

use std::sync::Arc;

use narad_core::{format::Offset, identity::PartitionId};
use serde::{Deserialize, Serialize};

use super::{
    Shards,
    call::{At, Call, HAND_OVER, TopicRef},
};
use crate::{BrokerError, shard::Hosted};

impl Shards {
    /// See [`crate::shard::Shard::trim`].
    pub(crate) async fn trim(
        self: &Arc<Self>,
        hosted: &Hosted,
        partition: PartitionId,
        before: Offset,
    ) -> Result<Offset, BrokerError> {
        let shard = hosted.topic.shard_of(hosted.check_partition(partition)?);
        self.call(shard, Trim { topic: TopicRef::of(&hosted.topic), partition, before }, HAND_OVER).await
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Trim {
    topic: TopicRef,
    partition: PartitionId,
    before: Offset,
}

impl Call for Trim {
    const NAME: &'static str = "trim";
    /// If its answer is lost, the caller must not hear that nothing was changed.
    const CAN_REPEAT: bool = false;
    type Answer = Offset;

    fn partition(&self) -> Option<(&TopicRef, PartitionId)> {
        Some((&self.topic, self.partition))
    }

    async fn run(self, at: &At) -> Result<Offset, BrokerError> {
        at.check_proof()?;
        at.shard().trim(&*at.topic(&self.topic).await?, self.partition, self.before).await
    }
}
