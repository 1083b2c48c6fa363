//! Calls for one partition, and for the shards of a topic. Routing does the steps that they share: it finds the shard,
//! checks that this node still owns it, looks the topic up, and follows a move.
//!
//! A call for a node, or for a shard as a whole, implements [`Call`] itself.

use std::{sync::Arc, time::Duration};

use narad_core::identity::PartitionId;
use narad_meta::Topic;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{At, Call, HAND_OVER, Routed, Shards, TopicRef};
use crate::{
    BrokerError,
    shard::{Hosted, check_partition},
};

/// What the shard of a partition can be asked. Run it with [`Shards::at_partition`].
pub(crate) trait PartitionCall: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// See [`Call::NAME`].
    const NAME: &'static str;
    /// See [`Call::CAN_REPEAT`].
    const CAN_REPEAT: bool = true;
    /// False if a node that was replaced can do no harm with the call, for example because the bucket fences its writes.
    const NEEDS_PROOF: bool = true;
    /// How long the caller waits for a shard that is away.
    const PATIENCE: Duration = HAND_OVER;
    type Answer: Serialize + DeserializeOwned + Send + 'static;

    /// See [`Call::is_waiting`].
    fn is_waiting(&self) -> bool {
        false
    }

    fn run(
        self,
        at: &At,
        topic: &Arc<Hosted>,
        partition: PartitionId,
    ) -> impl Future<Output = Result<Self::Answer, BrokerError>> + Send;
}

/// What each shard of a topic can be asked. Run it with [`Shards::at_topic`] or [`Shards::at_each_shard`].
pub(crate) trait TopicCall: Serialize + DeserializeOwned + Clone + Send + Sync + 'static {
    /// See [`Call::NAME`].
    const NAME: &'static str;
    /// See [`Call::CAN_REPEAT`].
    const CAN_REPEAT: bool = true;
    /// See [`PartitionCall::NEEDS_PROOF`].
    const NEEDS_PROOF: bool = true;
    type Answer: Serialize + DeserializeOwned + Send + 'static;

    /// See [`Call::is_waiting`].
    fn is_waiting(&self) -> bool {
        false
    }

    /// Returns the partition to which the caller has limited the call. If that has moved, the call follows it.
    fn only(&self) -> Option<PartitionId> {
        None
    }

    fn run(self, at: &At, topic: &Hosted) -> impl Future<Output = Result<Self::Answer, BrokerError>> + Send;
}

/// A [`PartitionCall`] with its address.
#[derive(Serialize, Deserialize)]
pub(crate) struct ForPartition<C>(pub(super) TopicRef, pub(super) PartitionId, pub(super) C);

/// A [`TopicCall`] with its address.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ForTopic<C>(pub(super) TopicRef, pub(super) C);

impl<C: PartitionCall> Call for ForPartition<C> {
    const NAME: &'static str = C::NAME;
    const CAN_REPEAT: bool = C::CAN_REPEAT;
    type Answer = C::Answer;

    fn is_waiting(&self) -> bool {
        self.2.is_waiting()
    }

    fn partition(&self) -> Option<(&TopicRef, PartitionId)> {
        Some((&self.0, self.1))
    }

    async fn run(self, at: &At) -> Result<C::Answer, BrokerError> {
        let Self(topic, partition, call) = self;
        if C::NEEDS_PROOF {
            at.check_proof()?;
        }
        call.run(at, &at.topic(&topic).await?, partition).await
    }
}

impl<C: TopicCall> Call for ForTopic<C> {
    const NAME: &'static str = C::NAME;
    const CAN_REPEAT: bool = C::CAN_REPEAT;
    type Answer = C::Answer;

    fn is_waiting(&self) -> bool {
        self.1.is_waiting()
    }

    fn partition(&self) -> Option<(&TopicRef, PartitionId)> {
        Some((&self.0, self.1.only()?))
    }

    async fn run(self, at: &At) -> Result<C::Answer, BrokerError> {
        let Self(topic, call) = self;
        if C::NEEDS_PROOF {
            at.check_proof()?;
        }
        call.run(at, &*at.topic(&topic).await?).await
    }
}

impl Shards {
    /// Runs `call` at the shard of `partition`.
    ///
    /// # Errors
    /// `Invalid` for a partition that the topic does not have; those of [`call`](Self::call).
    pub(crate) async fn at_partition<C: PartitionCall>(
        self: &Arc<Self>,
        topic: &Topic,
        partition: PartitionId,
        call: C,
    ) -> Result<C::Answer, BrokerError>
    where
        ForPartition<C>: Routed<Answer = C::Answer>,
    {
        let shard = topic.shard_of(check_partition(topic, partition)?);
        self.call(shard, ForPartition(TopicRef::of(topic), partition, call), C::PATIENCE).await
    }

    /// Runs `call` at each shard of `topic`. Begins again if a partition has moved meanwhile, because both of its shards
    /// may have left it out.
    pub(crate) async fn at_topic<C: TopicCall>(
        self: &Arc<Self>,
        topic: &Topic,
        call: C,
    ) -> Result<Vec<C::Answer>, BrokerError>
    where
        ForTopic<C>: Routed<Answer = C::Answer>,
    {
        let mut moved: Option<Arc<Topic>> = None;
        loop {
            let topic = moved.as_deref().unwrap_or(topic);
            let answers = self.at_each_shard(topic, call.clone(), HAND_OVER).await;
            let answers = answers.into_iter().collect::<Result<_, _>>()?;
            let Some(now) = self.after_move(topic).await else { return Ok(answers) };
            moved = Some(now);
        }
    }

    /// Runs `call` once at each shard of `topic`, and returns the outcomes in the order of [`Topic::shards`].
    pub(crate) async fn at_each_shard<C: TopicCall>(
        self: &Arc<Self>,
        topic: &Topic,
        call: C,
        patience: Duration,
    ) -> Vec<Result<C::Answer, BrokerError>>
    where
        ForTopic<C>: Routed<Answer = C::Answer>,
    {
        self.call_each(&topic.shards(), ForTopic(TopicRef::of(topic), call), patience).await
    }

    /// Returns the current record of a topic, if a partition has moved since `before` was looked up.
    pub(super) async fn after_move(&self, before: &Topic) -> Option<Arc<Topic>> {
        let now = Arc::clone(&self.home.topic(&before.name).await.ok()??.topic);
        (now.id == before.id && now.moved != before.moved).then_some(now)
    }
}
