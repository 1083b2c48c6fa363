//! Makes a topic of a directory that belongs to none, such as one that was restored from a backup.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use narad_backup::TopicRecord;
use narad_core::{identity::Incarnation, store::TopicDirectory};
use narad_meta::{GivenSettings, Group, Topic, TopicSettings, UpTo};
use narad_security::Caller;

use super::Topics;
use crate::BrokerError;

/// The likely minimum number of partitions of an adopted topic: our default, and the minimum of other engines. A
/// partition that was never used has no directory.
const LIKELY_PARTITIONS: u32 = 3;

impl Topics {
    /// Adopts a directory as a topic, with the messages and consumer positions in it. Settings missing from `settings`
    /// get their defaults, with two exceptions. The topic has as many partitions as the directory, and at least 3, so
    /// that keys most likely map to the same partitions. It keeps its messages forever, so that none is deleted by
    /// surprise.
    ///
    /// A crash leaves the whole topic, or the directory ready to be adopted again. With a bucket, the next start sets
    /// that directory aside or removes it.
    ///
    /// # Errors
    /// `NoDirectory`; `NameTaken` if another topic has the name; `Invalid` for settings that do not fit, and for a copy of
    /// a topic that this broker has.
    pub(crate) fn adopt<'a>(
        self: &'a Arc<Self>,
        caller: &'a Caller,
        directory: &'a str,
        settings: GivenSettings,
    ) -> BoxFuture<'a, Result<Topic, BrokerError>> {
        Box::pin(async move {
            let (caller, name) = (caller.clone(), directory.to_owned());
            self.change(|topics| async move {
                let _route = topics.routes.lock().await;
                // Its topic may just have been deleted. That delete would then end the adopted one too.
                topics.deletes.ended(&topics.adoptable(name.clone()).await?.topic).await;
                let directory = topics.adoptable(name).await?;
                let record = topics.shards.restored_record(&directory).await?;
                let settings = match &record {
                    Some(record) => record.complete(settings),
                    None => settings,
                };
                let settings = fitting(settings, &directory)?;
                topics
                    .check_dead_letter(&caller, &directory.topic, &settings, &TopicSettings::default(), None)
                    .await?;
                let id = directory.incarnation.unwrap_or_else(|| Incarnation::new(rand::random()));
                let mut topic = topics.new_topic(&caller, id, &directory.topic, settings).await?;
                // Which partitions have messages is found out once they are open.
                (topic.history, topic.is_adopted, topic.adoption) =
                    (None, true, rand::random_range(1..=u32::MAX));
                if let Some(record) = &record {
                    topics.restore(&mut topic, record).await?;
                }
                topics.take_over(&directory, topic, record).await
            })
            .await
        })
    }

    /// Returns the directories that belong to no topic.
    ///
    /// # Errors
    /// `ClusterRefuses`: a node has only copies of shards, and they come and go.
    pub(crate) async fn directories(&self) -> Result<Vec<TopicDirectory>, BrokerError> {
        if self.shards.is_node() {
            return Err(BrokerError::ClusterRefuses("only a single broker adopts directories".to_owned()));
        }
        self.shards.directories().await
    }

    /// Returns the directory called `name`, if it belongs to no topic, and the name and the id of its topic are free.
    async fn adoptable(&self, name: String) -> Result<TopicDirectory, BrokerError> {
        let found = self.directories().await?.into_iter().find(|directory| directory.entry == name);
        let Some(directory) = found else { return Err(BrokerError::NoDirectory(name)) };
        if let Some(topic) = self.meta.topic(&directory.topic).await? {
            return Err(BrokerError::NameTaken { existing: topic.name, directory: name });
        }
        // Two topics with one id would share their queues.
        let topics = self.meta.all_topics().await?;
        if let Some(original) = topics.iter().find(|topic| Some(topic.id) == directory.incarnation) {
            let reason = format!(
                "a copy of topic {}, with the same id. `narad restore --topic {0} --as NAME` makes a copy with an id of its own",
                original.name
            );
            return Err(BrokerError::invalid("directory", reason));
        }
        Ok(directory)
    }

    /// Gives `topic` what the record of a backup knows about it, besides its settings.
    async fn restore(&self, topic: &mut Topic, record: &TopicRecord) -> Result<(), BrokerError> {
        topic.history = record.history();
        topic.former_codecs = record.former_codecs.clone();
        topic.record_version = record.record_version;
        topic.table = Arc::clone(&record.table);
        // A user created after the topic is not its owner, even if the name matches.
        if let Some(owner) = &record.owner
            && let Some(user) = self.meta.user(owner).await?
            && user.created_at_ms <= record.created_at_ms
        {
            topic.owner = Some(Arc::clone(owner));
        }
        Ok(())
    }

    /// Gives `topic` the directory, and stores it with the schema and the groups of `record`.
    async fn take_over(
        &self,
        directory: &TopicDirectory,
        topic: Topic,
        record: Option<TopicRecord>,
    ) -> Result<Topic, BrokerError> {
        let _held = self.shards.adopt(directory, &topic).await?;
        let schema = record.as_ref().and_then(|record| record.schema.clone());
        // A group keeps its id, and does not expire right away, however long it was idle.
        let last_active_ms = self.runtime.clock().unix_ms();
        let groups = record
            .iter()
            .flat_map(|record| record.groups(topic.id))
            .map(|group| Group { last_active_ms, ..group })
            .collect();
        let topic = self.meta.create_topic_with_groups(topic, schema, groups).await?;
        let entry = self.same(&topic).await?;
        self.shards.catch_up(&entry.hosted).await?;
        self.shards.finish_adoption(&entry.hosted, record.is_some()).await?;
        tracing::info!(topic = %topic.name, id = %topic.id, directory = %directory.entry, "adopted a directory");
        Ok(topic)
    }
}

/// Fills in the settings whose defaults differ for an adopted topic.
fn fitting(mut settings: GivenSettings, directory: &TopicDirectory) -> Result<GivenSettings, BrokerError> {
    if settings.retention.is_none() {
        settings.retention_ms = settings.retention_ms.or(Some(UpTo::ZERO));
    }
    let partitions = match settings.partitions.map_or(0, u32::from) {
        0 => directory.partitions.max(LIKELY_PARTITIONS),
        given if given < directory.partitions => {
            let reason = format!("the directory has {}, not {given}", directory.partitions);
            return Err(BrokerError::invalid("partitions", reason));
        }
        given => given,
    };
    let partitions = UpTo::new(partitions.into());
    settings.partitions =
        Some(partitions.map_err(|error| BrokerError::invalid("partitions", error.to_string()))?);
    Ok(settings)
}
