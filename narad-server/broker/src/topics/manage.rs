//! Topics: creates, lists, reads, changes and deletes them.

use std::{sync::Arc, time::Duration};

use narad_core::{identity::Incarnation, store::check_topic_name};
use narad_meta::{
    Durability, GivenSettings, MetaError, Topic, TopicChange, TopicName, TopicSettings,
    check_visibility_timeout, checked_retention,
};
use tokio::time::timeout;

use crate::{Broker, BrokerError, security::Caller, tasks::blocking};

/// The maximum number of topics on a page.
const MAX_PAGE: usize = 1000;
/// How long a delete waits until the topic's files are removed. After that, it answers while the removal goes on.
const FILES_WAIT: Duration = Duration::from_secs(2);

/// A topic to be created.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewTopic {
    /// Its name: 1 to 200 of `A-Z a-z 0-9 . _ -`, neither `.` nor `..`.
    pub name: String,
    /// Its settings. Missing ones get the defaults of the configuration.
    pub settings: GivenSettings,
    /// A JSON Schema that every message must be valid against.
    pub schema: Option<String>,
    /// Makes the topic a child from the start.
    pub parent: Option<ChildOf>,
}

/// The parent of a new topic, and the delay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChildOf {
    /// The parent.
    pub parent: Topic,
    /// How long a message waits before it is copied, in milliseconds; at most a year.
    pub delay_ms: u64,
}

/// The changes to a topic. What is `None` stays as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicEdit {
    /// The new settings. `visibility_timeout_ms` cannot change, and `partitions` can only grow.
    pub settings: GivenSettings,
    /// A new version of the schema. It must accept every message that the current version accepts.
    pub schema: Option<String>,
    /// The version that the new schema is based on.
    pub schema_base_version: Option<u32>,
}

/// A page of topics, in name order.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Page {
    /// The topics.
    pub topics: Vec<Topic>,
    /// True if more topics follow.
    pub more: bool,
}

impl Broker {
    /// Creates a topic. It takes produces and consumes at once.
    ///
    /// The topic exists as soon as the metastore has its record. Its directories are created when a partition is first
    /// opened. So after a crash, the topic exists as a whole or not at all.
    ///
    /// # Errors
    /// `Quota`, `TopicName`, `Invalid`, `TopicExists`, `TopicExistsInOtherCase`; `Storage` if something other than a
    /// topic's directory is in its place and cannot be moved. With a parent also the errors of
    /// [`attach_unchecked`](Self::attach_unchecked); no topic is created then.
    pub(crate) async fn create_topic_as(
        &self,
        caller: &Caller,
        mut new: NewTopic,
    ) -> Result<Topic, BrokerError> {
        let parent = new.parent.take();
        let schema = self.checked_schema(new.schema.as_deref()).await?;
        let _route = self.lock_routes().await?;
        self.check_may_own_another(caller).await?;
        let above = parent.as_ref().map(|of| &*of.parent.name);
        self.check_dead_letter(caller, &new.name, &new.settings, &TopicSettings::default(), above).await?;
        let id = Incarnation::new(rand::random());
        let topic = self.new_topic(caller, id, &new.name, new.settings).await?;
        self.check_keys_of_others(topic.settings.codec.as_ref())?;
        let text = schema.map(|schema| Arc::clone(schema.text()));
        if let Some(parent) = parent {
            self.check_child_of_dead_letters(&parent.parent.name, &topic.name, parent.delay_ms).await?;
            return self.create_child(topic, text, parent).await;
        }
        let broker = self.clone();
        self.change(async move {
            let catalog = &broker.0.catalog;
            broker.prepare_directory(&topic).await?;
            let topic = catalog.meta().create_topic_with_schema(topic, text).await?;
            catalog.adopt(topic.clone(), topic.version).await?;
            tracing::info!(topic = %topic.name, id = %topic.id, partitions = topic.settings.partitions, "topic created");
            Ok(topic)
        })
        .await
    }

    /// Prepares the directory of a new topic. Moves aside anything that would keep its partitions from opening, and
    /// includes the directory in the bucket or excludes it. Runs before the topic is stored in the metastore: otherwise
    /// a crash in between could leave a topic that accepts messages but delivers none.
    pub(crate) async fn prepare_directory(&self, topic: &Topic) -> Result<(), BrokerError> {
        if self.0.catalog.meta().topic(&topic.name).await?.is_some() {
            // The creation is about to be refused. Nothing of the existing topic may be moved.
            return Ok(());
        }
        let (store, name) = (self.0.store.clone(), Arc::clone(&topic.name));
        blocking(move || store.free_name(&name)).await??;
        self.place(&topic.name, topic.settings.durability).await
    }

    /// Returns a topic with the settings in `given`, and with the defaults for the others. Does not store it.
    ///
    /// # Errors
    /// `TopicName`, `Invalid`.
    pub(crate) async fn new_topic(
        &self,
        caller: &Caller,
        id: Incarnation,
        name: &str,
        given: GivenSettings,
    ) -> Result<Topic, BrokerError> {
        let mut settings = self.0.defaults.settings();
        let given = self.checked(caller, given, &settings).await?;
        let valid = TopicName::new(name).map_err(|_| BrokerError::TopicName(name.to_owned()))?;
        check_topic_name(name).map_err(|error| BrokerError::invalid("name", error.to_string()))?;
        let durability = self.checked_durability(None, given.durability)?;
        settings.set(GivenSettings { durability, ..given });
        // The defaults may come from a program that did not check them.
        self.check_partitions(settings.partitions)?;
        checked_retention(settings.retention_ms)?;
        check_visibility_timeout(settings.visibility_timeout_ms)?;
        let mut topic = Topic::new(valid, id, settings, self.0.runtime.clock().unix_ms());
        topic.owner = caller.name().cloned();
        Ok(topic)
    }

    /// Checks the settings of a request and returns them as the topic stores them. `current` holds its present
    /// settings.
    async fn checked(
        &self,
        caller: &Caller,
        given: GivenSettings,
        current: &TopicSettings,
    ) -> Result<GivenSettings, BrokerError> {
        let given = given.with_defaults(&self.0.defaults.settings());
        // A plugin may access files or addresses named in its settings only if an admin asks. But any caller may resend
        // the topic's current settings.
        let codec_by_admin = caller.is_admin() || given.codec == current.codec;
        let retention_by_admin = caller.is_admin() || given.retention == current.retention;
        let plugins = Arc::clone(self.0.catalog.plugins());
        // Plugins may read files.
        blocking(move || {
            let given = plugins.own_retention(given, retention_by_admin)?;
            plugins.check_codec(given.codec.as_ref(), codec_by_admin)?;
            Ok(given)
        })
        .await?
    }

    fn check_partitions(&self, partitions: u32) -> Result<(), BrokerError> {
        let most = self.0.defaults.max_partitions;
        if (1..=most).contains(&partitions) {
            return Ok(());
        }
        Err(BrokerError::invalid("partitions", format!("1 to {most}, not {partitions}")))
    }

    /// The topic called `name`.
    ///
    /// # Errors
    /// `TopicName`, `NoTopic`.
    pub(crate) async fn topic_unchecked(&self, name: &str) -> Result<Topic, BrokerError> {
        Ok(self.0.catalog.topic(name).await?.topic.clone())
    }

    /// Lists the topics that `caller` may see, in name order, starting after `after`. Returns at most `limit` topics,
    /// and never more than 1000.
    pub(crate) async fn topics_as(
        &self,
        caller: &Caller,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Page, BrokerError> {
        let limit = limit.clamp(1, MAX_PAGE);
        // An admin sees every topic, so reading one extra topic shows whether another page follows.
        let step = if caller.is_admin() { limit + 1 } else { MAX_PAGE };
        let (mut after, mut topics) = (after.map(str::to_owned), Vec::new());
        loop {
            let read = self.0.catalog.meta().topics(after.as_deref(), step).await?;
            let is_last = read.len() < step;
            after = read.last().map(|topic| topic.name.as_ref().to_owned());
            topics.extend(read.into_iter().filter(|topic| caller.may_see(topic)));
            if is_last || topics.len() > limit {
                break;
            }
        }
        let more = topics.len() > limit;
        topics.truncate(limit);
        Ok(Page { topics, more })
    }

    /// Changes `topic`, but never a later topic of the same name. Open logs, waiting consumers and produces use the new
    /// settings before this returns.
    ///
    /// # Errors
    /// `NoTopic`; `Invalid`, including when nothing would change or the number of partitions would not grow;
    /// `SchemaConflict`; `Link` if the retention is too short for a child's delay.
    pub(crate) async fn update_topic_as(
        &self,
        caller: &Caller,
        topic: &Topic,
        edit: TopicEdit,
    ) -> Result<Topic, BrokerError> {
        let _route = match edit.settings.dead_letter {
            Some(_) => Some(self.lock_routes().await?),
            None => None,
        };
        loop {
            let entry = self.0.catalog.same(topic).await?;
            let change = self.change_of(caller, &entry.topic, &edit).await?;
            if change.is_empty() {
                // The new schema is the same as the current one.
                return Ok(entry.topic.clone());
            }
            match self.change_topic(entry.topic.clone(), change).await {
                // Another version was added meanwhile, but the client gave no base version. Try again.
                Err(BrokerError::Meta(MetaError::SchemaMoved { .. }))
                    if edit.schema_base_version.is_none() => {}
                outcome => return outcome,
            }
        }
    }

    async fn change_of(
        &self,
        caller: &Caller,
        topic: &Topic,
        edit: &TopicEdit,
    ) -> Result<TopicChange, BrokerError> {
        let given = edit.settings.clone();
        if given.visibility_timeout_ms.is_some() {
            return Err(BrokerError::invalid("visibility_timeout_ms", "fixed when the topic is created"));
        }
        if given.ordered.is_some() {
            return Err(BrokerError::invalid("ordered", "fixed when the topic is created"));
        }
        if given.partitions.is_some() && topic.settings.ordered {
            let reason =
                format!("topic {} keeps the order of each key, so it keeps its partitions", topic.name);
            return Err(BrokerError::invalid("partitions", reason));
        }
        self.check_dead_letter(caller, &topic.name, &given, &topic.settings, None).await?;
        if let Some(partitions) = given.partitions.map(u32::from) {
            self.check_partitions(partitions)?;
            if partitions <= topic.settings.partitions {
                let reason = format!("they only grow, and {} has {}", topic.name, topic.settings.partitions);
                return Err(BrokerError::invalid("partitions", reason));
            }
        }
        let durability = self.checked_durability(Some(topic), given.durability)?;
        let given = GivenSettings { durability, ..given };
        let mut change = TopicChange::from(self.checked(caller, given, &topic.settings).await?);
        if let Some(codec) = &change.settings.codec {
            // The current codec is not built again, so its keys stay as they are.
            if topic.settings.codec.as_ref() != Some(codec) {
                self.check_keys_for(topic, codec).await?;
            }
            change.default_codec = Some(self.0.catalog.plugins().default_codec().clone());
        }
        match &edit.schema {
            Some(text) => self.with_schema(topic, change, text, edit.schema_base_version).await,
            None if edit.schema_base_version.is_some() => {
                Err(BrokerError::invalid("schema_base_version", "there is no schema to go with it"))
            }
            None if change.is_empty() => Err(BrokerError::invalid("body", "nothing to change")),
            None => Ok(change),
        }
    }

    pub(crate) async fn change_topic(&self, topic: Topic, change: TopicChange) -> Result<Topic, BrokerError> {
        let broker = self.clone();
        self.change(async move {
            let catalog = &broker.0.catalog;
            let passes_on = change.schema.is_some();
            let moves = topic.settings.is_local() && change.settings.durability == Some(Durability::Shared);
            let _last_turn = if moves { Some(broker.move_to_bucket(&topic).await?) } else { None };
            let topic = catalog.meta().update_topic(&topic.name, topic.id, change).await?;
            let mut entry = catalog.adopt(topic.clone(), topic.version).await?;
            if entry.queue().is_err() {
                // After a timeout, this is retried later.
                let looked = timeout(FILES_WAIT, broker.without_unused_codecs(Arc::clone(&entry))).await;
                entry = looked.unwrap_or(entry);
            }
            if let Ok(queue) = entry.queue() {
                broker.0.queues.configure(queue);
            }
            broker.watch_dead_letters(&entry).await;
            for link in topic.children.iter().filter(|_| passes_on) {
                match catalog.meta().topic(&link.name).await? {
                    Some(child) if child.id == link.id => {
                        let version = child.version;
                        catalog.adopt(child, version).await?;
                    }
                    _ => {}
                }
            }
            Ok(topic)
        })
        .await
    }

    /// Deletes `topic`, but never a later topic of the same name. From then on the topic cannot be found and is
    /// detached from its parent. Its children become independent topics and keep their messages. Its leases and files
    /// are removed next. Anything that a crash leaves behind is never served again.
    ///
    /// # Errors
    /// `NoTopic`; a failure of the metastore, which leaves the topic as it was; `FilesRemain` if the topic is deleted
    /// but its directory could not be moved.
    pub(crate) async fn delete_topic_unchecked(&self, topic: &Topic) -> Result<(), BrokerError> {
        let (broker, name, id) = (self.clone(), Arc::clone(&topic.name), topic.id);
        self.change(async move {
            broker.0.catalog.meta().delete_topic(&name, id).await?;
            broker.0.catalog.forget(&name);
            broker.settle_links().await;
            broker.0.queues.forget(&name, id);
            broker.0.groups.forget_topic(id);
            broker.0.checkers.forget(id.get());
            tracing::info!(topic = %name, %id, "topic deleted");
            // Wait, so that the space is free when the call returns, unless there are very many files or the disk
            // hangs.
            match timeout(FILES_WAIT, tokio::spawn(broker.delete_files(name, id))).await {
                Ok(Ok(outcome)) => outcome,
                // The removal is still running. Creating a new topic of that name waits for the move and reports its
                // failure.
                _ => Ok(()),
            }
        })
        .await
    }

    /// Removes the files of a topic that the metastore no longer has.
    async fn delete_files(self, name: Arc<str>, id: Incarnation) -> Result<(), BrokerError> {
        let (store, deleted) = (self.0.store.clone(), Arc::clone(&name));
        match self.0.runtime.run_blocking(&name, move || store.delete_topic(&deleted, id)).await {
            // More directories of this topic may have been quarantined earlier.
            Ok(()) => {
                self.reclaim(|directory| directory.topic == name).await;
                Ok(())
            }
            Err(source) => {
                self.0.runtime.metrics().error("broker", "delete_files");
                tracing::error!(topic = %name, %id, error = %source, "the files of a deleted topic could not be removed");
                match source {
                    // The server is shutting down. The next process moves what is left when a new topic gets the name.
                    narad_core::Error::Closed => Ok(()),
                    source => Err(BrokerError::FilesRemain { topic: name, source }),
                }
            }
        }
    }
}
