//! Links between parents and children: attaches, detaches and lists children, and tells the fan-out about them.
//!
//! The metastore is the source of truth for links. This module updates the fan-out at startup and after every change.
//! It never asks the fan-out what is linked.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use narad_core::{
    format::Offset,
    identity::{Incarnation, PartitionId},
};
use narad_meta::{ChildLink, Link, MAX_DELAY_MS, MetaError, NewLink, Topic, TopicName};
use narad_queue::fanout::{self, Lag};

use crate::{Broker, BrokerError, ChildOf, broker::Inner, shard::catalog::TopicEntry};

/// How long an attach waits for produces that began before it.
const PRODUCES_WAIT: Duration = Duration::from_secs(10);
/// How long the broker waits before it tries again to read the links.
const RETRY: Duration = Duration::from_secs(1);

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

impl Broker {
    /// Makes `child` a child of `parent`, and returns the parent. From now on, each message committed to the parent is
    /// copied to the child once it is `delay_ms` old. That includes every message that is acknowledged after this
    /// returns.
    ///
    /// # Errors
    /// `NoTopic` for either topic; `Invalid` for a delay of more than a year; `Link` if the topics cannot be linked.
    /// Also fails if a partition of the parent cannot be opened, because copying begins at its end.
    pub(crate) async fn attach_unchecked(
        &self,
        parent: &Topic,
        child: &Topic,
        delay_ms: u64,
    ) -> Result<Topic, BrokerError> {
        check_delay("delay_ms", delay_ms)?;
        let parent = self.0.catalog.same(parent).await?;
        let (broker, child, child_id) = (self.clone(), Arc::clone(&child.name), child.id);
        self.change(async move {
            let _route = broker.0.routes.lock().await;
            broker.check_child_of_dead_letters(&parent.topic.name, &child, delay_ms).await?;
            let _linking = broker.0.fanout.linking(parent.topic.id);
            let link = broker.new_link(&parent, delay_ms).await?;
            let catalog = &broker.0.catalog;
            let linked = catalog.meta().attach(&child, child_id, link).await?;
            broker.adopt([&linked.parent, &linked.child]).await?;
            broker.settle_links().await;
            tracing::info!(parent = %linked.parent.name, child = %linked.child.name, delay_ms, "child attached");
            Ok(linked.parent)
        })
        .await
    }

    /// Creates `child` as a child of the topic that `of` names.
    pub(crate) async fn create_child(
        &self,
        child: Topic,
        schema: Option<Arc<str>>,
        of: ChildOf,
    ) -> Result<Topic, BrokerError> {
        check_delay("fanout_delay_ms", of.delay_ms)?;
        let parent = self.0.catalog.same(&of.parent).await?;
        let broker = self.clone();
        self.change(async move {
            broker.prepare_directory(&child).await?;
            let _linking = broker.0.fanout.linking(parent.topic.id);
            let link = broker.new_link(&parent, of.delay_ms).await?;
            let linked = broker.0.catalog.meta().create_child(child, schema, link).await?;
            broker.adopt([&linked.parent, &linked.child]).await?;
            broker.settle_links().await;
            let (topic, parent) = (&linked.child, &linked.parent.name);
            tracing::info!(topic = %topic.name, id = %topic.id, %parent, delay_ms = of.delay_ms, "child created");
            Ok(linked.child)
        })
        .await
    }

    /// Removes the link between a parent and a child. The child keeps its messages, and gets no new ones after this
    /// returns. With `id`, the child must be that incarnation.
    ///
    /// # Errors
    /// `NoTopic` for the parent; `NoChild`, or `TopicName` when no topic can have that child's name.
    pub(crate) async fn detach_unchecked(
        &self,
        parent: &Topic,
        child: &str,
        id: Option<Incarnation>,
    ) -> Result<(), BrokerError> {
        let entry = self.0.catalog.same(parent).await?;
        let no_child = || match TopicName::new(child) {
            Ok(_) => BrokerError::NoChild { parent: parent.name.to_string(), child: child.to_owned() },
            Err(_) => BrokerError::TopicName(child.to_owned()),
        };
        let mut links = entry.topic.children.iter();
        let is_child = |link: &&ChildLink| &*link.name == child && id.is_none_or(|id| id == link.id);
        let link = links.find(is_child).ok_or_else(no_child)?;
        let (broker, epoch, name) = (self.clone(), link.epoch, Arc::clone(&link.name));
        let detached = self.change(async move {
            broker.0.catalog.meta().detach(&name, epoch).await?;
            let _turn = broker.0.links.lock().await;
            broker.0.fanout.remove(epoch).await;
            tracing::info!(parent = %entry.topic.name, child = %name, "child detached");
            Ok(())
        });
        match detached.await {
            Err(BrokerError::Meta(MetaError::NotLinked { .. })) => Err(no_child()),
            outcome => outcome,
        }
    }

    /// Returns the topic and its children, sorted by name, each with its lag. Opens no log.
    ///
    /// # Errors
    /// `NoTopic`.
    pub(crate) async fn children_unchecked(
        &self,
        parent: &Topic,
    ) -> Result<(Topic, Vec<Child>), BrokerError> {
        let entry = self.0.catalog.same(parent).await?;
        let epochs: Vec<u64> = entry.topic.children.iter().map(|link| link.epoch).collect();
        let lags = self.0.fanout.lags(&epochs).await;
        let children = entry.topic.children.iter().zip(lags);
        let children = children.map(|(link, lag)| {
            let (name, delay_ms) = (Arc::clone(&link.name), link.delay_ms);
            Child { name, delay_ms, lag }
        });
        Ok((entry.topic.clone(), children.collect()))
    }

    async fn adopt(&self, topics: [&Topic; 2]) -> Result<(), BrokerError> {
        for topic in topics {
            self.0.catalog.adopt(topic.clone(), topic.version).await?;
        }
        Ok(())
    }

    /// Returns a link that begins at the end of `parent`.
    async fn new_link(&self, parent: &TopicEntry, delay_ms: u64) -> Result<NewLink, BrokerError> {
        let offsets = self.ends_of(parent).await?;
        let (name, parent_id) = (Arc::clone(&parent.topic.name), parent.topic.id);
        Ok(NewLink { parent: name, parent_id, delay_ms, offsets })
    }

    /// Returns the end of each partition.
    ///
    /// A message can be in its partition before it is acknowledged, so this also waits for the produces that began
    /// before the ends were read. Every message acknowledged after this returns lies at or after the returned offsets.
    pub(crate) async fn ends_of(&self, topic: &TopicEntry) -> Result<Arc<[Offset]>, BrokerError> {
        let mut offsets: Vec<Offset> = Vec::new();
        for partition in (0..topic.topic.settings.partitions).map(PartitionId) {
            offsets.push(self.0.store.log_async(topic.spec()?, partition).await?.high_watermark());
        }
        let produces = topic.life.in_flight.settled();
        tokio::time::timeout(PRODUCES_WAIT, produces).await.map_err(|_| BrokerError::Overloaded)?;
        Ok(offsets.into())
    }

    /// Syncs the fan-out with the links in the metastore. When this returns, copying along removed links has stopped.
    /// If the links cannot be read now, [`follow_links`](Self::follow_links) tries again.
    pub(crate) async fn settle_links(&self) {
        if let Err(error) = self.try_settle_links().await {
            tracing::warn!(%error, "the links between topics could not be read yet");
        }
    }

    async fn try_settle_links(&self) -> Result<(), MetaError> {
        let _turn = self.0.links.lock().await;
        let links: Vec<Link> =
            self.0.catalog.meta().links().await.inspect_err(|_| self.0.fanout.forget_certainty())?;
        self.0.fanout.set_links(links.into_iter().map(to_copy_along).collect()).await;
        Ok(())
    }

    /// Updates the fan-out after every change of the metadata, until the broker is dropped.
    pub(crate) fn follow_links(&self) {
        let mut version = self.0.catalog.meta().version();
        let broker: Weak<Inner> = Arc::downgrade(&self.0);
        tokio::spawn(async move {
            loop {
                version.mark_unchanged();
                let settled = match broker.upgrade() {
                    Some(inner) => Self(inner).try_settle_links().await,
                    None => return,
                };
                match settled {
                    Ok(()) => {
                        if version.changed().await.is_err() {
                            return;
                        }
                    }
                    Err(MetaError::Closed) => return,
                    Err(error) => {
                        tracing::debug!(%error, "the links between topics could not be read yet");
                        tokio::time::sleep(RETRY).await;
                    }
                }
            }
        });
    }
}

fn check_delay(name: &'static str, delay_ms: u64) -> Result<(), BrokerError> {
    if delay_ms <= MAX_DELAY_MS {
        return Ok(());
    }
    Err(BrokerError::invalid(name, format!("at most {MAX_DELAY_MS}, a year")))
}

/// Turns a link of the metastore into one for the fan-out.
fn to_copy_along(link: Link) -> fanout::Link {
    let parent = link.parent;
    fanout::Link {
        parent: parent.name,
        parent_id: parent.id,
        parent_partitions: link.parent_partitions,
        child: link.child,
        child_id: link.child_id,
        epoch: parent.epoch,
        delay_ms: parent.delay_ms,
        starts: parent.offsets,
    }
}
