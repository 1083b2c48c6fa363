//! Attaches, detaches and lists the children of topics.

use std::sync::Arc;

use narad_core::identity::Incarnation;
use narad_meta::{ChildLink, MAX_DELAY_MS, MetaError, NewLink, Topic, TopicName};
use narad_queue::fanout::Lag;
use narad_security::Caller;

use super::{ChildOf, Planned, TopicEntry, Topics, compaction::check_parent_of, routes::RoutesLock};
use crate::{
    BrokerError,
    routing::{calls, holds::hold_retention},
};

/// A child of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Child {
    /// Its name.
    pub name: Arc<str>,
    /// How long a message waits before it is copied, in milliseconds.
    pub delay_ms: u64,
    /// What has not been copied to it yet.
    pub lag: Lag,
}

impl Topics {
    /// Makes `child` a child of `parent`, and returns the parent. The child gets every message that is acknowledged
    /// after this returns, once it is `delay_ms` old.
    pub(crate) async fn attach(
        self: &Arc<Self>,
        caller: &Caller,
        parent: Arc<TopicEntry>,
        child: Arc<TopicEntry>,
        delay_ms: u64,
    ) -> Result<Topic, BrokerError> {
        check_delay("delay_ms", delay_ms)?;
        let caller = caller.clone();
        self.change(|topics| async move {
            let _route = topics.routes.lock().await;
            topics.check_child_of_dead_letters(&caller, &parent.topic.name, &child.topic.name, delay_ms, &Planned::default()).await?;
            // A policy or a codec may have changed while this waited for the lock.
            let from = topics.same(&parent.topic).await?;
            let to = topics.same(&child.topic).await?;
            check_parent_of(&to.topic, &from.topic)?;
            topics.check_encrypted_copy(&caller, "parent", &from.topic, &to.topic).await?;
            Box::pin(topics.place_copies(&to.topic)).await?;
            let _held = hold_retention(&topics.shards, &parent.hosted).await;
            let link = topics.new_link(&parent, delay_ms).await?;
            let linked = topics.commit(&parent, topics.meta.attach(&child.topic.name, child.topic.id, link)).await?;
            topics.try_to_catch_up(&parent).await;
            tracing::info!(parent = %linked.parent.name, child = %linked.child.name, delay_ms, "child attached");
            Ok(linked.parent)
        })
        .await
    }

    /// Creates `child` as a child of the topic that `of` names.
    pub(super) async fn create_child(
        self: &Arc<Self>,
        caller: &Caller,
        child: Topic,
        schema: Option<Arc<str>>,
        of: ChildOf,
        route: RoutesLock,
    ) -> Result<Topic, BrokerError> {
        self.check_child_of_dead_letters(
            caller,
            &of.parent.name,
            &child.name,
            of.delay_ms,
            &Planned::default(),
        )
        .await?;
        check_delay("fanout_delay_ms", of.delay_ms)?;
        let (parent, delay_ms) = (self.same(&of.parent).await?, of.delay_ms);
        check_parent_of(&child, &parent.topic)?;
        self.change(|topics| async move {
            let _route = route;
            topics.prepare(&child).await?;
            let _held = hold_retention(&topics.shards, &parent.hosted).await;
            let link = topics.new_link(&parent, delay_ms).await?;
            let topic = topics.commit(&parent, topics.meta.create_child(child, schema, link)).await?.child;
            topics.try_to_catch_up(&parent).await;
            calls::changes::introduce(&topics.shards, &topic).await?;
            tracing::info!(topic = %topic.name, id = %topic.id, parent = %parent.topic.name, delay_ms, "child created");
            Ok(topic)
        })
        .await
    }

    /// Removes the link between a parent and a child. The child keeps its messages, and gets no new ones after this
    /// returns. With `id`, the child must be that incarnation.
    ///
    /// # Errors
    /// `NoChild`, or `TopicName` when no topic can have that child's name.
    pub(crate) async fn detach(
        self: &Arc<Self>,
        parent: &Arc<TopicEntry>,
        child: &str,
        id: Option<Incarnation>,
    ) -> Result<(), BrokerError> {
        let no_child = || match TopicName::new(child) {
            Ok(_) => BrokerError::NoChild { parent: parent.topic.name.to_string(), child: child.to_owned() },
            Err(_) => BrokerError::TopicName(child.to_owned()),
        };
        let is_child = |link: &&ChildLink| &*link.name == child && id.is_none_or(|id| id == link.id);
        let link = parent.topic.children.iter().find(is_child).ok_or_else(no_child)?;
        let (parent, epoch, name) = (Arc::clone(parent), link.epoch, Arc::clone(&link.name));
        self.note_copies(&parent.topic, &[Arc::clone(&name)]).await?;
        let detached = self.change(|topics| async move {
            topics.commit(&parent, topics.meta.detach(&name, epoch)).await?;
            calls::changes::catch_up(&topics.shards, &parent.hosted).await?;
            tracing::info!(parent = %parent.topic.name, child = %name, "child detached");
            Ok(())
        });
        match detached.await {
            Err(BrokerError::Meta(MetaError::NotLinked { .. })) => Err(no_child()),
            outcome => outcome,
        }
    }

    /// Returns the children of a topic, sorted by name, each with its lag. Opens no log.
    pub(crate) async fn children(&self, parent: &TopicEntry) -> Vec<Child> {
        let links =
            parent.topic.children.iter().zip(calls::reports::lags(&self.shards, &parent.hosted).await);
        links
            .map(|(link, lag)| Child { name: Arc::clone(&link.name), delay_ms: link.delay_ms, lag })
            .collect()
    }

    /// Returns a link that begins at the end of `parent`.
    async fn new_link(&self, parent: &TopicEntry, delay_ms: u64) -> Result<NewLink, BrokerError> {
        let offsets = calls::reads::starts(&self.shards, &parent.hosted, None).await?;
        Ok(NewLink { parent: Arc::clone(&parent.topic.name), parent_id: parent.topic.id, delay_ms, offsets })
    }
}

pub(super) fn check_delay(name: &'static str, delay_ms: u64) -> Result<(), BrokerError> {
    if delay_ms <= MAX_DELAY_MS {
        return Ok(());
    }
    Err(BrokerError::invalid(name, format!("at most {MAX_DELAY_MS}, a year")))
}
