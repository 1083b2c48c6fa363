//! The steps of a change of a topic that concern its shards, or all nodes.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use narad_meta::{Durability, GivenSettings, Topic, TopicSettings};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::timeout;

use super::{
    Shards,
    call::{At, Call, HAND_OVER, TAKEOVER, TopicRef},
};
use crate::{BrokerError, shard::Hosted};

/// Returns the first failure, but none of a shard that is away.
fn unless_away(outcomes: Vec<Result<(), BrokerError>>) -> Result<(), BrokerError> {
    outcomes.into_iter().filter(|outcome| !matches!(outcome, Err(BrokerError::Away(_)))).collect()
}

impl Shards {
    /// See [`crate::shard::Shard::catch_up`]. A shard that is away or slow catches up by itself.
    pub(crate) async fn catch_up(self: &Arc<Self>, before: &Hosted) -> Result<(), BrokerError> {
        self.home.catch_up(before).await?;
        if self.is_direct(before) {
            return Ok(());
        }
        let now = self.meta.topic(&before.topic.name).await?.filter(|now| now.id == before.topic.id);
        let (shards, topic) = (now.as_ref().unwrap_or(&before.topic).shards(), TopicRef::of(&before.topic));
        let caught_up = timeout(HAND_OVER, self.call_each(&shards, CatchUp { topic }, Duration::ZERO)).await;
        unless_away(caught_up.unwrap_or_default())
    }

    /// Makes the shards of a new topic look it up, which builds its plugins and notes its keys.
    pub(crate) async fn introduce(self: &Arc<Self>, topic: &Topic) -> Result<(), BrokerError> {
        if let Some(hosted) = self.home.topic(&topic.name).await?.filter(|hosted| !self.is_direct(hosted)) {
            // The topic exists. A shard that fails now looks it up with its first message.
            _ = self.catch_up(&hosted).await;
        }
        Ok(())
    }

    /// See [`crate::shard::Shard::check_plugins`]. Each node must be able to build them.
    pub(crate) fn check_plugins(
        &self,
        given: GivenSettings,
        current: TopicSettings,
        by_admin: bool,
    ) -> BoxFuture<'_, Result<GivenSettings, BrokerError>> {
        Box::pin(async move {
            let call = CheckPlugins { given, current, by_admin };
            let checked = self.home.check_plugins(call.given.clone(), call.current.clone(), by_admin).await?;
            if call.given.codec.is_some() || call.given.retention.is_some() {
                for (node, outcome) in self.call_members(call, HAND_OVER).await {
                    outcome.map_err(|error| {
                        BrokerError::invalid("settings", format!("at node {node}: {error}"))
                    })?;
                }
            }
            Ok(checked)
        })
    }

    /// See [`crate::shard::Shard::check_keys`]. Only the shard that has a frame can try a key on it.
    pub(crate) async fn check_keys(
        self: &Arc<Self>,
        codec: Option<&Value>,
        topic: Option<&Topic>,
    ) -> Result<(), BrokerError> {
        self.home.check_keys(codec, topic).await?;
        if self.is_alone {
            return Ok(());
        }
        self.compare_keys(codec).await?;
        let call = CheckKeys { codec: codec.cloned(), topic: topic.map(TopicRef::of) };
        match topic {
            Some(topic) => self.call_all_partitions(topic, call).await.map(drop),
            None => unless_away(self.call_each(&self.numbers(), call, Duration::ZERO).await),
        }
    }

    /// See [`crate::shard::Shard::prepare`]. Users put directories only into shard 0.
    pub(crate) async fn prepare(self: &Arc<Self>, topic: &Topic) -> Result<(), BrokerError> {
        // The bucket must keep the directory of a cluster's local topic: a partition may move there later.
        let durability = topic.settings.durability.filter(|_| topic.nodes.is_empty());
        self.call(0, Prepare { name: Arc::clone(&topic.name), durability }, TAKEOVER).await
    }

    /// See [`crate::shard::Shard::accept_loss`].
    pub(crate) async fn accept_loss(self: &Arc<Self>, hosted: &Hosted) -> Result<(), BrokerError> {
        let call = AcceptLoss { topic: TopicRef::of(&hosted.topic) };
        self.call_each(&hosted.topic.shards(), call, HAND_OVER).await.into_iter().collect()
    }

    /// See [`crate::shard::Shard::remove_files`]. A shard that is away removes them when it is back.
    pub(crate) async fn remove_files(self: &Arc<Self>, topic: &Topic) -> Result<(), BrokerError> {
        unless_away(
            self.call_each(&topic.shards(), RemoveFiles { topic: TopicRef::of(topic) }, Duration::ZERO).await,
        )
    }

    /// See [`crate::shard::Shard::forget_deleted`]. Each shard must answer.
    pub(crate) async fn forget_deleted(self: &Arc<Self>, topic: TopicRef) -> Result<(), BrokerError> {
        self.call_each(&self.numbers(), ForgetDeleted { topic }, TAKEOVER).await.into_iter().collect()
    }

    /// Returns true if the broker keeps its data in a bucket.
    pub(crate) fn has_bucket(&self) -> bool {
        self.is_node() || self.home.has_bucket()
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct CatchUp {
    topic: TopicRef,
}

impl Call for CatchUp {
    const NAME: &'static str = "catch_up";
    type Answer = ();

    async fn run(self, at: &At) -> Result<(), BrokerError> {
        at.shard().catch_up_by_name(&self.topic.name, self.topic.id).await
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct CheckPlugins {
    given: GivenSettings,
    current: TopicSettings,
    by_admin: bool,
}

impl Call for CheckPlugins {
    const NAME: &'static str = "check_plugins";
    type Answer = ();

    async fn run(self, at: &At) -> Result<(), BrokerError> {
        at.shard().check_plugins(self.given, self.current, self.by_admin).await.map(drop)
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct CheckKeys {
    codec: Option<Value>,
    topic: Option<TopicRef>,
}

impl Call for CheckKeys {
    const NAME: &'static str = "check_keys";
    type Answer = ();

    async fn run(self, at: &At) -> Result<(), BrokerError> {
        let hosted = match &self.topic {
            Some(topic) => Some(at.topic(topic).await?),
            None => None,
        };
        at.shard().check_keys(self.codec.as_ref(), hosted.as_ref().map(|hosted| &*hosted.topic)).await
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Prepare {
    name: Arc<str>,
    durability: Option<Durability>,
}

impl Call for Prepare {
    const NAME: &'static str = "prepare";
    type Answer = ();

    async fn run(self, at: &At) -> Result<(), BrokerError> {
        // A node that has missed the delete would accept messages for the old topic, and then drop them.
        if let Some(store) = at.shard().metastore().filter(|_| at.shards.is_node())
            && store.was_deleted(Arc::clone(&self.name)).await?
            && let Some(node) = at.shards.member_behind(at.version).await
        {
            let name = self.name;
            return Err(BrokerError::Away(format!(
                "node {node} may still serve the deleted topic {name}: wait until it reaches the leader, or stop it"
            )));
        }
        at.shard().prepare(&self.name, self.durability).await
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct AcceptLoss {
    topic: TopicRef,
}

impl Call for AcceptLoss {
    const NAME: &'static str = "accept_loss";
    type Answer = ();

    async fn run(self, at: &At) -> Result<(), BrokerError> {
        at.shard().accept_loss(&*at.topic(&self.topic).await?).await
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ForgetDeleted {
    topic: TopicRef,
}

impl Call for ForgetDeleted {
    const NAME: &'static str = "forget_deleted";
    type Answer = ();

    async fn run(self, at: &At) -> Result<(), BrokerError> {
        at.shard().forget_deleted(self.topic.name, self.topic.id).await
    }
}

/// The caller has seen the leader delete the topic.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct RemoveFiles {
    topic: TopicRef,
}

impl Call for RemoveFiles {
    const NAME: &'static str = "remove_files";
    type Answer = ();

    async fn run(self, at: &At) -> Result<(), BrokerError> {
        at.shard().remove_files(self.topic.name, self.topic.id).await
    }
}
