//! Tells a topic that never had a message from one whose directory is lost, in data of release 4db3d01.
//!
//! That release kept no history of partitions. It made a topic's directory at the first use or at the next start, so both
//! kinds of topics lack one. A topic counts as unused only if the produce log, and the cursors of its parent, show that
//! nothing reached it. In doubt it stays missing: see `loss.rs`.

use std::{io, sync::Arc};

use narad_core::{format::Offset, identity::PartitionId, store::PartitionHistory};
use narad_meta::{Durability, Learned, Topic};
use narad_produce_log::Dispatched;

use crate::{BrokerError, shard::catalog::Catalog, tasks::blocking};

/// Topics that are read at a time.
const PAGE: usize = 1000;

impl Catalog {
    /// Gives unused topics without a history an empty one. Call it before the produce log opens and any topic is
    /// looked up. After a failure, these topics count as missing until the next start.
    pub(crate) async fn recognize_unused_topics(&self) {
        if let Err(error) = self.try_to_recognize_unused_topics().await {
            tracing::warn!(%error, "unused topics of an earlier release could not be recognized; the next start tries again");
        }
    }

    async fn try_to_recognize_unused_topics(&self) -> Result<(), BrokerError> {
        let topics = self.without_history_or_directory().await?;
        if topics.is_empty() {
            return Ok(());
        }
        let (disk, dir) = (Arc::clone(self.runtime().disk()), self.store().produce_log_dir());
        let Some(dispatched) = blocking(move || Dispatched::read(&*disk, &dir)).await?? else {
            // The produce log is lost too. Record the loss now, because the next start finds an empty log.
            let had_messages = PartitionHistory::default().reaching(Offset::ZERO);
            return self.start_histories(&topics, had_messages).await;
        };
        let (children, others): (Vec<_>, Vec<_>) = topics
            .into_iter()
            .filter(|topic| dispatched.nothing_to(topic.id, topic.created_at_ms))
            .partition(|topic| topic.parent.is_some());
        // Parents first: looking one up settles whether it is missing.
        self.start_histories(&others, PartitionHistory::default()).await?;
        let mut unused = Vec::new();
        for child in children {
            if matches!(self.got_no_copy(&child).await, Ok(true)) {
                unused.push(child);
            }
        }
        self.start_histories(&unused, PartitionHistory::default()).await
    }

    async fn without_history_or_directory(&self) -> Result<Vec<Topic>, BrokerError> {
        let (mut topics, mut after, mut has_histories) = (Vec::new(), None::<Arc<str>>, false);
        loop {
            let page = self.meta().topics(after.as_deref(), PAGE).await?;
            let Some(last) = page.last() else { break };
            after = Some(Arc::clone(&last.name));
            has_histories |= page.iter().any(|topic| topic.history.is_some());
            topics.extend(page.into_iter().filter(|topic| topic.history.is_none()));
        }
        // An adopted topic has no history either, and its messages never were in the produce log. Release c0c0e65 did not
        // mark such topics, but they keep their messages for ever by default.
        topics.retain(|topic| {
            let may_be_adopted = topic.is_adopted || (has_histories && topic.settings.retention_ms == 0);
            !may_be_adopted && topic.settings.durability != Some(Durability::Local)
        });
        if topics.is_empty() {
            return Ok(topics);
        }
        let (disk, store) = (Arc::clone(self.runtime().disk()), self.store().clone());
        blocking(move || {
            // An empty directory can be the mount point of a disk that is not mounted.
            topics.retain(|topic| {
                let entry = disk.metadata(&store.topic_dir(&topic.name));
                entry.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
            });
            topics
        })
        .await
    }

    /// Returns true if the parent's cursors show that it has copied nothing to `child`.
    async fn got_no_copy(&self, child: &Topic) -> Result<bool, BrokerError> {
        let Some(link) = child.parent.clone() else { return Ok(true) };
        let parent = self.topic(&link.name).await?;
        let (spec, is_unused) = (Arc::clone(parent.spec()?), parent.history.all().is_empty());
        let (store, child) = (self.store().clone(), Arc::clone(&child.name));
        blocking(move || {
            if !store.has_files(&spec.name)? {
                return Ok(is_unused);
            }
            for partition in 0..spec.partitions {
                let first = link.offsets.get(partition as usize).copied().unwrap_or(Offset::ZERO);
                let cursor = store.fanout_cursor(&spec, PartitionId(partition), &child)?;
                if cursor.is_some_and(|cursor| cursor.epoch != link.epoch || cursor.next > first) {
                    return Ok(false);
                }
            }
            Ok(true)
        })
        .await?
    }

    /// Durably gives every partition of the topics this history.
    async fn start_histories(&self, topics: &[Topic], history: PartitionHistory) -> Result<(), BrokerError> {
        let learned = |topic: &Topic| Learned {
            topic: Arc::clone(&topic.name),
            id: topic.id,
            partitions: (0..topic.settings.partitions)
                .map(|partition| (PartitionId(partition), history))
                .collect(),
            is_complete: true,
        };
        if !topics.is_empty() {
            self.meta().remember(topics.iter().map(learned).collect()).await?;
        }
        Ok(())
    }
}
