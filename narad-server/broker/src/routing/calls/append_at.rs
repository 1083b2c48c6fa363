//! Appends at an expected offset, at the shard of the partition.

use std::sync::Arc;

use narad_core::{format::Offset, identity::PartitionId};
use narad_produce_log::Staged;
use serde::{Deserialize, Serialize};

use super::{
    Origin, Shards,
    call::{At, Call, HAND_OVER, TopicRef},
    writes::admit,
};
use crate::{
    BrokerError,
    shard::{Hosted, Parcel},
};

impl Shards {
    /// See [`crate::shard::Shard::append_at`]. All messages must be for `partition`.
    pub(crate) async fn append_at(
        self: &Arc<Self>,
        hosted: &Hosted,
        partition: PartitionId,
        staged: Vec<Staged>,
        expected: Offset,
    ) -> Result<Offset, BrokerError> {
        if self.is_direct(hosted) {
            return self.home.append_at(hosted, staged, Some(expected)).await;
        }
        let call = AppendAt {
            topic: TopicRef::of(&hosted.topic),
            partition,
            parcels: self.home.pack(staged),
            expected,
        };
        self.call(hosted.topic.shard_of(partition), call, HAND_OVER).await
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct AppendAt {
    topic: TopicRef,
    partition: PartitionId,
    parcels: Vec<Parcel>,
    expected: Offset,
}

impl Call for AppendAt {
    const NAME: &'static str = "append_at";
    /// A repeat would be refused for its own original, and the caller would believe that nothing was kept.
    const CAN_REPEAT: bool = false;
    type Answer = Offset;

    fn partition(&self) -> Option<(&TopicRef, PartitionId)> {
        Some((&self.topic, self.partition))
    }

    async fn run(self, at: &At) -> Result<Offset, BrokerError> {
        // A refusal names the end of the partition, as a read does. The bucket fences the commit.
        at.check_proof()?;
        let hosted = at.topic(&self.topic).await?;
        let (staged, _) = admit(at, &hosted, self.parcels, Origin::Producer).await?;
        at.shard().append_at(&hosted, staged, Some(self.expected)).await
    }
}
