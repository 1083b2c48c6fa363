//! Handles directories that belong to no topic. The broker removes those of deleted topics, and adopts one as a topic
//! when an admin asks.
//!
//! Unless the metastore is sure that the topic was deleted, the directory stays: its data may come from another
//! installation, or the metadata from an old backup.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use narad_backup::TopicRecord;
use narad_core::{
    Error,
    format::Offset,
    identity::{Incarnation, PartitionId},
    store::TopicDirectory,
};
use narad_meta::{GivenSettings, Topic, TopicSettings, UpTo};

use crate::{
    Broker, BrokerError, broker::Inner, security::Caller, shard::catalog::TopicEntry, tasks::blocking,
};

/// How often the broker looks for quarantined directories that it can delete.
const RECLAIM_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// Batch limits for the scan that finds out which kinds of records an adopted topic has.
const READ_RECORDS: usize = 4096;
const READ_BYTES: usize = 4 << 20;

/// The likely minimum number of partitions of an adopted topic: our default, and the minimum of other engines. A
/// partition that was never used has no directory.
const LIKELY_PARTITIONS: u32 = 3;

impl Broker {
    /// Returns the directories below `topics/` that belong to no topic, sorted by name. Some were copied from
    /// elsewhere, some are quarantined.
    ///
    /// # Errors
    /// A failure of the disk or the metastore.
    pub(crate) async fn directories_unchecked(&self) -> Result<Vec<TopicDirectory>, BrokerError> {
        let store = self.0.store.clone();
        let mut found = Vec::new();
        for directory in blocking(move || store.directories()).await?? {
            if directory.incarnation == Some(crate::shard::idempotency::ID) {
                continue;
            }
            let topic = self.0.catalog.meta().topic(&directory.topic).await?;
            let is_served = !directory.quarantined
                && topic.is_some_and(|topic| directory.incarnation.is_none_or(|id| id == topic.id));
            if !is_served {
                found.push(directory);
            }
        }
        Ok(found)
    }

    /// Adopts a directory as a topic, with the messages and consumer positions in it. Settings missing from `settings`
    /// get their defaults, with two exceptions. The topic has as many partitions as the directory, and at least 3, so
    /// that keys most likely map to the same partitions. It keeps its messages forever, so that none is deleted by
    /// surprise.
    ///
    /// A crash before this returns leaves the directory ready to be adopted again.
    ///
    /// # Errors
    /// `NoDirectory`; `NameTaken` if another topic has the name; `Invalid` for settings that do not fit.
    pub(crate) async fn adopt_topic_as(
        &self,
        caller: &Caller,
        entry: &str,
        settings: GivenSettings,
    ) -> Result<Topic, BrokerError> {
        let (broker, caller, entry) = (self.clone(), caller.clone(), entry.to_owned());
        self.change(async move {
            let found =
                broker.directories_unchecked().await?.into_iter().find(|directory| directory.entry == entry);
            let Some(directory) = found else { return Err(BrokerError::NoDirectory(entry)) };
            let catalog = &broker.0.catalog;
            if let Some(topic) = catalog.meta().topic(&directory.topic).await? {
                return Err(BrokerError::NameTaken { existing: topic.name, directory: entry });
            }
            let id = directory.incarnation.unwrap_or_else(|| Incarnation::new(rand::random()));
            let record = broker.restored_record(&directory).await?;
            let settings = match &record {
                Some(record) => record.complete(settings),
                None => settings,
            };
            let settings = fitting(settings, &directory)?;
            let _route = broker.0.routes.lock().await;
            broker
                .check_dead_letter(&caller, &directory.topic, &settings, &TopicSettings::default(), None)
                .await?;
            let mut topic = broker.new_topic(&caller, id, &directory.topic, settings).await?;
            // Which partitions have messages is found out once they are open.
            (topic.history, topic.is_adopted) = (record.as_ref().and_then(TopicRecord::history), true);
            topic.adoption = rand::random_range(1..=u32::MAX);
            let mut schema = None;
            if let Some(record) = &record {
                (topic.former_codecs, topic.record_version) =
                    (record.former_codecs.clone(), record.record_version);
                schema = record.schema.clone();
                // A user created after the topic is not its owner, even if the name matches.
                if let Some(owner) = &record.owner
                    && let Some(user) = catalog.meta().user(owner).await?
                    && user.created_at_ms <= record.created_at_ms
                {
                    topic.owner = Some(Arc::clone(owner));
                }
            }
            broker.place(&directory.entry, topic.settings.durability).await?;
            let (store, adopted) = (broker.0.store.clone(), directory.clone());
            blocking(move || store.adopt(&adopted, id)).await??;
            broker.0.queues.restore(id);
            let topic = catalog.meta().create_topic_with_schema(topic, schema).await?;
            let entry = catalog.adopt(topic.clone(), topic.version).await?;
            if let Some(record) = record {
                broker.restore_groups(&entry, &record).await?;
            }
            tracing::info!(topic = %topic.name, %id, directory = %directory.entry, "adopted a directory");
            broker.find_full_records(entry);
            Ok(topic)
        })
        .await
    }

    /// Returns the topic record that a restore left, if the directory comes from a backup.
    async fn restored_record(&self, directory: &TopicDirectory) -> Result<Option<TopicRecord>, BrokerError> {
        let (disk, dir) = (Arc::clone(self.0.runtime.disk()), self.0.store.topic_dir(&directory.entry));
        let read = {
            let dir = dir.clone();
            blocking(move || TopicRecord::read(&*disk, &dir)).await?
        };
        Ok(read.map_err(|error| Error::io("read", dir, error))?)
    }

    /// Creates the consumer groups of a restored topic. Their positions are in its directory.
    async fn restore_groups(&self, entry: &Arc<TopicEntry>, record: &TopicRecord) -> Result<(), BrokerError> {
        for group in record.groups(entry.topic.id) {
            self.insert_group(entry, group).await?;
        }
        self.load_positions(entry).await?;
        let (disk, dir) = (Arc::clone(self.0.runtime.disk()), self.0.store.topic_dir(&entry.topic.name));
        if let Err(error) = blocking(move || TopicRecord::remove(&*disk, &dir)).await? {
            tracing::debug!(%error, "the record of a restored topic stays in its directory");
        }
        Ok(())
    }

    /// Records which partitions of a restored topic have messages, so that the next start notices missing files.
    async fn note_partitions_with_messages(&self, entry: &Arc<TopicEntry>) {
        // A directory that comes from no backup is judged by the next start.
        if entry.topic.history.is_none() {
            return;
        }
        let Ok(spec) = entry.spec().map(Arc::clone) else { return };
        let store = self.0.store.clone();
        if let Ok(failures) = blocking(move || store.open_all(std::slice::from_ref(&*spec), None)).await {
            self.0.catalog.learn(std::slice::from_ref(entry), &failures).await;
        }
    }

    /// Scans an adopted topic in the background, and marks it if it has records that older programs cannot read.
    /// Opens every partition in any case, because the files of a killed broker do not state where it ends.
    fn find_full_records(&self, entry: Arc<TopicEntry>) {
        let broker = Arc::downgrade(&self.0);
        tokio::spawn(async move {
            if let Some(broker) = broker.upgrade().map(Self) {
                broker.note_partitions_with_messages(&entry).await;
            }
            let mut is_marked = false;
            for partition in (0..entry.topic.settings.partitions).map(PartitionId) {
                let mut next = Offset::ZERO;
                while let Some(broker) = broker.upgrade().map(Self) {
                    let Ok(spec) = entry.spec() else { return };
                    let Ok(log) = broker.0.store.log_async(spec, partition).await else { break };
                    if is_marked {
                        break;
                    }
                    match log.read_batch_async(next, READ_RECORDS, READ_BYTES).await {
                        Ok(batch) if batch.records.iter().any(|record| record.parts().is_full()) => {
                            if let Err(error) = broker.note_record_version(&entry).await {
                                tracing::warn!(topic = %entry.topic.name, %error, "the version of its records is not noted");
                            }
                            is_marked = true;
                        }
                        Ok(batch) if batch.next > next => next = batch.next,
                        Err(Error::Expired { oldest, .. }) if oldest > next => next = oldest,
                        _ => break,
                    }
                }
            }
        });
    }

    /// Deletes the quarantined directories that `which` selects, if the metastore knows that their topic was deleted.
    pub(crate) async fn reclaim(&self, which: impl Fn(&TopicDirectory) -> bool) {
        let store = self.0.store.clone();
        let directories = match blocking(move || store.quarantined()).await {
            Ok(Ok(directories)) => directories,
            Ok(Err(error)) => return tracing::warn!(%error, "quarantined directories could not be listed"),
            Err(_) => return,
        };
        for directory in directories.into_iter().filter(|one| which(one)) {
            let Some(id) = directory.incarnation else { continue };
            match self.0.catalog.meta().is_deleted(id).await {
                Ok(true) => {
                    let store = self.0.store.clone();
                    if let Ok(Err(error)) = blocking(move || store.reclaim(&directory)).await {
                        tracing::warn!(%id, %error, "a quarantined directory could not be reclaimed");
                    }
                }
                Ok(false) => {}
                Err(error) => {
                    tracing::warn!(%id, %error, "whether a quarantined topic was deleted is not known")
                }
            }
        }
    }

    /// Deletes quarantined directories every few minutes, until the broker is dropped.
    pub(crate) fn delete_quarantined_periodically(&self) {
        let broker: Weak<Inner> = Arc::downgrade(&self.0);
        tokio::spawn(async move {
            while let Some(inner) = broker.upgrade() {
                let broker = Self(inner);
                broker.reclaim(|_| true).await;
                broker.forget_unused_codecs().await;
                drop(broker);
                tokio::time::sleep(RECLAIM_INTERVAL).await;
            }
        });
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
