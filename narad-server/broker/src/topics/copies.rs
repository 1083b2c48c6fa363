//! Finds the topics to which the broker has copied the messages of a topic.
//!
//! Children and the dead-letter topic are in the topic's record. Its table has the ids of former ones, of the targets of
//! redrives, and of the topics behind one that was deleted.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use futures_util::future::BoxFuture;
use narad_backup::TopicRecord;
use narad_core::identity::Incarnation;
use narad_meta::{TableChange, Topic};

use super::{TopicEntry, Topics};
use crate::BrokerError;

/// The key of such a topic in the table is this and its first id. So a restored topic, which has the copies again, counts too.
const COPIED: &str = "narad.copied.";

/// Returns the names of the children and the dead-letter topic.
pub(super) fn linked(topic: &Topic) -> Vec<Arc<str>> {
    topic
        .children
        .iter()
        .map(|link| Arc::clone(&link.name))
        .chain(topic.settings.dead_letter.clone())
        .collect()
}

impl Topics {
    /// Returns all topics that may have copies of the messages of `source`, or copies of those. Each comes after one that
    /// copies to it.
    pub(crate) async fn with_copies_of(&self, source: &Topic) -> Result<Vec<Arc<TopicEntry>>, BrokerError> {
        let mut seen = BTreeSet::from([source.id]);
        let mut found = Vec::new();
        let mut next = VecDeque::from(self.targets(source).await?);
        while let Some(name) = next.pop_front() {
            match self.get(&name).await {
                Ok(entry) if seen.insert(entry.topic.id) => {
                    next.extend(self.targets(&entry.topic).await?);
                    found.push(entry);
                }
                Ok(_) | Err(BrokerError::NoTopic(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(found)
    }

    async fn targets(&self, topic: &Topic) -> Result<Vec<Arc<str>>, BrokerError> {
        let noted = self.noted(topic).await?.into_iter().flat_map(|(_, names)| names);
        Ok(linked(topic).into_iter().chain(noted).collect())
    }

    /// Returns the keys of the noted topics, each with their names. A deleted topic has none.
    async fn noted(&self, topic: &Topic) -> Result<Vec<(String, Vec<Arc<str>>)>, BrokerError> {
        let id_in = |key: &str| key.strip_prefix(COPIED)?.parse::<Incarnation>().ok();
        let ids: Vec<_> = topic.table.keys().filter_map(|key| Some((key.clone(), id_in(key)?))).collect();
        Ok(self
            .shards
            .summary(|all| ids.into_iter().map(|(key, id)| (key, all.lives_of(id))).collect())
            .await?)
    }

    /// Makes `table` note that `target` has copies of `topic`, unless that is noted already.
    pub(super) async fn add_former_target(
        &self,
        topic: &Topic,
        target: &str,
        table: &mut TableChange,
    ) -> Result<(), BrokerError> {
        let key = match self.get(target).await {
            Ok(target) => format!("{COPIED}{}", target.topic.first_id()),
            Err(BrokerError::NoTopic(_)) => return Ok(()),
            Err(error) => return Err(error),
        };
        if !topic.table.contains_key(&key) {
            for (deleted, _) in self.noted(topic).await?.into_iter().filter(|(_, names)| names.is_empty()) {
                table.set(deleted, None);
            }
            table.set(key, Some(String::new()));
        }
        Ok(())
    }

    /// Stores that `targets` have copies of `topic`. Call it before the link ends, or before a copy without a link.
    pub(crate) fn note_copies<'a>(
        &'a self,
        topic: &'a Topic,
        targets: &'a [Arc<str>],
    ) -> BoxFuture<'a, Result<(), BrokerError>> {
        Box::pin(async move {
            let mut table = TableChange::default();
            for target in targets {
                self.add_former_target(topic, target, &mut table).await?;
            }
            if table.is_empty() {
                return Ok(());
            }
            self.shards.note_in_table(topic, table).await.map(drop)
        })
    }

    /// Notes the targets of `topic` at each topic that has copied to it. Call it before `topic` is deleted.
    pub(super) async fn pass_targets_on(&self, topic: &Topic) -> Result<(), BrokerError> {
        let targets = self.targets(topic).await?;
        if targets.is_empty() {
            return Ok(());
        }
        let key = format!("{COPIED}{}", topic.first_id());
        let mut sources = self.shards.summary(|all| all.with_table_key(&key)).await?;
        sources.extend(self.dead_letter_senders(&topic.name).await?.iter().cloned());
        sources.extend(topic.parent.as_ref().map(|link| Arc::clone(&link.name)));
        for name in sources {
            match async { self.note_copies(&self.get(&name).await?.topic, &targets).await }.await {
                Ok(()) | Err(BrokerError::NoTopic(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Notes the links that a restored topic had in its backup. Under another name, it has copied nothing.
    pub(super) async fn note_restored_links(
        &self,
        topic: &mut Topic,
        record: &TopicRecord,
    ) -> Result<(), BrokerError> {
        if record.name != *topic.name {
            return Ok(());
        }
        let mut table = TableChange::default();
        for target in record.children.iter().chain(&record.settings.dead_letter) {
            self.add_former_target(topic, target, &mut table).await?;
        }
        topic.table = table.applied_to(&topic.table)?;
        Ok(())
    }
}
