//! Moves a group, and purges a topic, at each of its shards.
//!
//! Each shard first gets a dry run. So bad input, or a shard that is away, changes nothing at the others.

use std::sync::Arc;

use narad_core::identity::PartitionId;
use narad_meta::Topic;
use narad_queue::internal::Sought;
use serde::{Deserialize, Serialize};

use super::{
    Shards,
    call::{At, Call, HAND_OVER, Routed, TopicRef},
    is_offset_group,
};
use crate::{
    BrokerError, ErrorKind,
    shard::{Hosted, Seek, SeekTo},
};

impl Shards {
    /// See [`crate::shard::Shard::seek`]. The result is sorted by partition.
    pub(crate) async fn seek(
        self: &Arc<Self>,
        hosted: &Hosted,
        seek: Seek,
    ) -> Result<Vec<Sought>, BrokerError> {
        if seek.partition.is_none() && matches!(seek.to, SeekTo::Offset(_)) {
            return Err(BrokerError::invalid("partition", "an offset belongs to one partition; name it"));
        }
        if let Some(group) = seek.group.as_deref().filter(|group| is_offset_group(group)) {
            return Box::pin(self.seek_offset_group(hosted, group, &seek)).await;
        }
        let counted = self.seek_once(hosted, Seek { is_dry_run: true, ..seek.clone() }).await?;
        if seek.is_dry_run {
            return Ok(counted);
        }
        if seek.group.is_none() && hosted.topic.shards().len() > 1 {
            self.expect_default_group(hosted).await;
        }
        self.seek_once(hosted, seek).await
    }

    async fn seek_once(self: &Arc<Self>, hosted: &Hosted, seek: Seek) -> Result<Vec<Sought>, BrokerError> {
        let only = seek.partition.map(|partition| hosted.check_partition(partition)).transpose()?;
        let is_dry_run = seek.is_dry_run;
        let call = SeekGroup { topic: TopicRef::of(&hosted.topic), seek };
        if let Some(partition) = only {
            let sought = self.call(hosted.topic.shard_of(partition), call, HAND_OVER).await;
            return sought.map_err(if is_dry_run { of_dry_run } else { in_doubt });
        }
        let mut sought = self.at_all_shards(&hosted.topic, call, is_dry_run).await?.concat();
        sought.sort_unstable_by_key(|one| one.partition);
        Ok(sought)
    }

    /// See [`crate::shard::Shard::purge_topic`].
    pub(crate) async fn purge_topic(
        self: &Arc<Self>,
        hosted: &Hosted,
        is_dry_run: bool,
    ) -> Result<u64, BrokerError> {
        let call = |is_dry_run| PurgeTopic { topic: TopicRef::of(&hosted.topic), is_dry_run };
        let mut counts = self.at_all_shards(&hosted.topic, call(true), true).await?;
        if !is_dry_run {
            counts = self.at_all_shards(&hosted.topic, call(false), false).await?;
        }
        Ok(counts.into_iter().fold(0, u64::saturating_add))
    }

    /// Runs a call at each shard of `topic`. Only a dry run begins again if a partition moves meanwhile.
    async fn at_all_shards<C: Routed + Clone>(
        self: &Arc<Self>,
        topic: &Topic,
        call: C,
        is_dry_run: bool,
    ) -> Result<Vec<C::Answer>, BrokerError> {
        if is_dry_run {
            return self.call_all_partitions(topic, call).await.map_err(of_dry_run);
        }
        let moved = self.after_move(topic).await;
        let topic = moved.as_deref().unwrap_or(topic);
        let answers = self.call_each(&topic.shards(), call, HAND_OVER).await;
        let answers = answers.into_iter().collect::<Result<_, _>>().map_err(in_doubt)?;
        if self.after_move(topic).await.is_some() {
            let reason = "it is done, but a partition has moved meanwhile and may have been left out";
            return Err(BrokerError::InDoubt(reason.to_owned()));
        }
        Ok(answers)
    }
}

/// A dry run has changed nothing, even if its answer was lost.
fn of_dry_run(error: BrokerError) -> BrokerError {
    match error {
        BrokerError::InDoubt(_) => BrokerError::Away("a node did not answer; nothing was changed".to_owned()),
        error => error,
    }
}

/// The refusal of one shard says nothing about the others.
fn in_doubt(error: BrokerError) -> BrokerError {
    match error.kind() {
        ErrorKind::Unavailable => BrokerError::InDoubt(format!(
            "it may be done in some partitions; repeat it. One of them says: {error}"
        )),
        _ => error,
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SeekGroup {
    topic: TopicRef,
    seek: Seek,
}

impl Call for SeekGroup {
    const NAME: &'static str = "seek";
    /// A repeat would undo what consumers have done in between.
    const CAN_REPEAT: bool = false;
    type Answer = Vec<Sought>;

    fn partition(&self) -> Option<(&TopicRef, PartitionId)> {
        Some((&self.topic, self.seek.partition?))
    }

    async fn run(self, at: &At) -> Result<Vec<Sought>, BrokerError> {
        at.check_proof()?;
        at.shard().seek(&*at.topic(&self.topic).await?, &self.seek).await
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PurgeTopic {
    topic: TopicRef,
    is_dry_run: bool,
}

impl Call for PurgeTopic {
    const NAME: &'static str = "purge_topic";
    /// A repeat would also delete the messages that came in between.
    const CAN_REPEAT: bool = false;
    type Answer = u64;

    async fn run(self, at: &At) -> Result<u64, BrokerError> {
        at.check_proof()?;
        at.shard().purge_topic(&*at.topic(&self.topic).await?, self.is_dry_run).await
    }
}
