//! The session's calls to read and change topics.

use std::sync::Arc;

use narad_core::identity::PartitionId;
use narad_meta::{Action, SchemaVersion, Topic, TopicSettings};
use narad_security::audit::Change;

use super::{Session, requests::Request};
use crate::{
    BrokerError,
    observe::Activity,
    routing::TopicRef,
    topics::{Child, Description, NewTopic, Page, TopicEdit, TopicEntry},
};

impl Session {
    /// The topic called `name`, if the caller may see it.
    ///
    /// # Errors
    /// `TopicName`, `NoTopic`, `Forbidden`.
    pub async fn topic(&self, name: &str) -> Result<Topic, BrokerError> {
        Ok(self.visible(name).await?.record())
    }

    /// The topic called `name`, if the caller owns it. Call it before a change of the topic.
    ///
    /// # Errors
    /// `TopicName`, `NoTopic`, `Forbidden`.
    pub async fn own_topic(&self, name: &str) -> Result<Topic, BrokerError> {
        let owned = self.owned(name).await.map(|entry| entry.record());
        self.audit_refusal(Change::new("topic.change", name), owned).await
    }

    /// Lists the topics that the caller may see, in name order, starting after `after`. Returns at most `limit` topics,
    /// and never more than 1000.
    ///
    /// # Errors
    /// A failure of the metastore.
    pub async fn topics(&self, after: Option<&str>, limit: usize) -> Result<Page, BrokerError> {
        let mut page = self.parts.topics.page(&self.caller, after, limit).await?;
        for topic in &mut page.topics {
            self.hide_links(topic).await;
        }
        Ok(page)
    }

    /// Returns the hash by which the broker picks the partition of a key in `topic`: `murmur2`, `crc32`, `fnv1a` or
    /// `narad`. Returns `none` if no known hash explains its keys. Returns `None` for a single partition, and for an older
    /// topic until its next key.
    pub fn key_hash(&self, topic: &Topic) -> Option<&'static str> {
        self.parts.topics.key_hash(topic)
    }

    /// Returns up to an hour of activity after `since` (Unix milliseconds) for the topics that the caller may see.
    pub async fn activity(&self, since: i64) -> Activity {
        self.parts.observer.activity(&self.caller, since).await
    }

    /// Returns the topic, its schema and the state of all its partitions, or just of the partition `only`. The
    /// positions are those of `group`, or of the default group.
    ///
    /// # Errors
    /// As [`topic`](Self::topic); `Invalid` for a partition that the topic does not have. With a group also `NoGroup`,
    /// and `Forbidden` without a grant to consume.
    pub async fn describe(
        &self,
        name: &str,
        only: Option<PartitionId>,
        group: Option<&str>,
    ) -> Result<Description, BrokerError> {
        if group.is_some() {
            self.check(Action::Consume, name)?;
        }
        let entry = self.visible(name).await?;
        let mut described = self.parts.topics.describe(&entry, only, group).await?;
        self.hide_links(&mut described.topic).await;
        Ok(described)
    }

    /// Returns the topic `name` with every version of its schema, in order.
    ///
    /// # Errors
    /// As [`topic`](Self::topic).
    pub async fn schema_versions(&self, name: &str) -> Result<(Topic, Vec<SchemaVersion>), BrokerError> {
        self.parts.topics.schemas.versions(self.topic(name).await?).await
    }

    /// Returns the topic and its children, sorted by name, each with its lag.
    ///
    /// # Errors
    /// As [`topic`](Self::topic).
    pub async fn children(&self, parent: &str) -> Result<(Topic, Vec<Child>), BrokerError> {
        let parent = self.visible(parent).await?;
        let mut topic = parent.record();
        self.hide_links(&mut topic).await;
        let mut children = self.parts.topics.children(&parent).await;
        children.retain(|child| topic.children.iter().any(|link| link.name == child.name));
        Ok((topic, children))
    }

    /// Returns the settings that a new topic gets unless its creator gives others. Every caller may ask.
    pub fn topic_defaults(&self) -> TopicSettings {
        self.parts.shards.common.settings.topic.settings()
    }

    /// Returns `topic.default_partitions` if the operator has set it. Otherwise a protocol may have a default of its own.
    pub fn chosen_default_partitions(&self) -> Option<u32> {
        self.parts.shards.common.settings.topic.chosen_partitions()
    }

    /// Checks the grant to create a topic called `name`. [`create_topic`](Self::create_topic) checks it too.
    ///
    /// # Errors
    /// `Forbidden`.
    pub async fn may_create(&self, name: &str) -> Result<(), BrokerError> {
        self.audit_refusal(Change::new("topic.create", name), self.check(Action::Create, name)).await
    }

    /// Creates a topic that belongs to the caller. It takes messages at once.
    ///
    /// # Errors
    /// `Forbidden`, including when the caller does not own the parent; `Quota`; `TopicName`, `Invalid`, `TopicExists`,
    /// `TopicExistsInOtherCase`, `Table`; `Storage` if something other than a topic's directory is in its place and cannot be
    /// moved. With a parent also the errors of [`attach`](Self::attach); no topic is created then.
    pub async fn create_topic(&self, new: NewTopic) -> Result<Topic, BrokerError> {
        let change = Change::new("topic.create", &new.name)
            .with_settings(&new.settings)
            .with("compaction", super::compaction::policy_name(&new.table))
            .with("schema", new.schema.is_some().then_some(true))
            .with("parent", new.parent.as_ref().map(|of| &*of.parent.name))
            .with("delay_ms", new.parent.as_ref().map(|of| of.delay_ms));
        self.change(change, Request::CreateTopic(Box::new(new))).await
    }

    /// Changes `topic`, but never a later topic of the same name. Open logs, waiting consumers and produces use the new
    /// settings before this returns.
    ///
    /// # Errors
    /// `NoTopic`, `Forbidden`; `Invalid`, including when nothing would change or the number of partitions would not
    /// grow; `SchemaConflict`; `Link` if the retention is too short for a child's delay.
    pub async fn update_topic(&self, topic: &Topic, edit: TopicEdit) -> Result<Topic, BrokerError> {
        let change = Change::new("topic.update", &topic.name)
            .with_settings(&edit.settings)
            .with("schema", edit.schema.is_some().then_some(true));
        self.change(change, Request::UpdateTopic(TopicRef::of(topic), edit)).await
    }

    /// Removes the schema of `topic` with all its versions, also from the children that have the same one. The topic
    /// then accepts any payload, and its next schema is version 1. Does nothing if there is no schema.
    ///
    /// # Errors
    /// `NoTopic`, `Forbidden`; a failure of the metastore.
    pub async fn remove_schema(&self, topic: &Topic) -> Result<Topic, BrokerError> {
        self.change(
            Change::new("topic.remove_schema", &topic.name),
            Request::RemoveSchema(TopicRef::of(topic)),
        )
        .await
    }

    /// Returns why `topic` is not served (a plugin that it needs is missing), or `None` if it is served.
    pub async fn why_unserved(&self, topic: &Topic) -> Option<String> {
        let entry = self.parts.topics.same(topic).await.ok()?;
        entry.hosted.check_served().err().map(|error| error.to_string())
    }

    /// Deletes `topic`, but never a later topic of the same name. Its children become independent topics and keep their
    /// messages.
    ///
    /// # Errors
    /// `NoTopic`, `Forbidden`; a failure of the metastore, which leaves the topic as it was; `FilesRemain` if the topic
    /// is deleted but its directory could not be moved.
    pub async fn delete_topic(&self, topic: &Topic) -> Result<(), BrokerError> {
        self.change(Change::new("topic.delete", &topic.name), Request::DeleteTopic(TopicRef::of(topic))).await
    }

    /// Accepts the loss of the messages in partitions whose files are missing. These partitions are served again, and
    /// their next messages get offsets starting at the next multiple of 2^32. Changes nothing when no files are
    /// missing.
    ///
    /// Also accepts the loss of the damaged messages that [`readiness`](Self::readiness) names. Reads by offset then pass them.
    ///
    /// # Errors
    /// `NoTopic`, `Forbidden`, `Unserved`; a failure of the disk or the metastore, after which the call can be
    /// repeated.
    pub async fn accept_loss(&self, topic: &Topic) -> Result<Topic, BrokerError> {
        self.change(Change::new("topic.accept_loss", &topic.name), Request::AcceptLoss(TopicRef::of(topic)))
            .await
    }

    /// Makes `child` a child of `parent`, and returns the parent. From now on, each message committed to the parent is
    /// copied to the child once it is `delay_ms` old.
    ///
    /// # Errors
    /// `NoTopic` and `Forbidden` for either topic; `Invalid` for a delay of more than a year; `Link` if the topics
    /// cannot be linked. Also fails if a partition of the parent cannot be opened, because copying begins at its end.
    pub async fn attach(&self, parent: &Topic, child: &Topic, delay_ms: u64) -> Result<Topic, BrokerError> {
        let link = format!("{}/{}", parent.name, child.name);
        let request = Request::Attach { parent: TopicRef::of(parent), child: TopicRef::of(child), delay_ms };
        self.change(Change::new("topic.attach", &link).with("delay_ms", delay_ms), request).await
    }

    /// Removes the link between a parent and a child, for the owner of either. The child keeps its messages, and gets
    /// no new ones after this returns.
    ///
    /// # Errors
    /// `NoTopic` for the parent, `Forbidden`; `NoChild`, or `TopicName` when no topic can have that child's name.
    pub async fn detach(&self, parent: &str, child: &str) -> Result<(), BrokerError> {
        let request = Request::Detach { parent: parent.to_owned(), child: child.to_owned() };
        self.change(Change::new("topic.detach", &format!("{parent}/{child}")), request).await
    }

    /// Returns the topic called `name`, if the caller may see it.
    pub(super) async fn visible(&self, name: &str) -> Result<Arc<TopicEntry>, BrokerError> {
        let entry = self.parts.topics.get(name).await?;
        self.check_may_see(&entry.topic).map(|()| entry)
    }

    /// Returns the topic called `name`, if the caller owns it.
    pub(super) async fn owned(&self, name: &str) -> Result<Arc<TopicEntry>, BrokerError> {
        self.if_owned(self.parts.topics.get(name).await?)
    }

    /// Returns the current state of `topic`, if the caller owns it.
    pub(super) async fn still_owned(&self, topic: &TopicRef) -> Result<Arc<TopicEntry>, BrokerError> {
        self.if_owned(self.parts.topics.with_id(&topic.name, topic.id).await?)
    }

    fn if_owned(&self, entry: Arc<TopicEntry>) -> Result<Arc<TopicEntry>, BrokerError> {
        self.check_owns(&entry.topic).map(|()| entry)
    }
}
