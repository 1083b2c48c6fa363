//! Forgets a topic's former codecs once no frame needs them, so that their plugins can be removed.

use std::sync::Arc;

use narad_core::store::TopicSpec;
use narad_meta::{Topic, TopicChange, UnusedCodecs};

use crate::{Broker, BrokerError, shard::catalog::TopicEntry, tasks::blocking};

impl Broker {
    /// Forgets the unused codecs of every topic whose codec has changed.
    pub(crate) async fn forget_unused_codecs(&self) {
        for entry in self.0.catalog.entries() {
            self.without_unused_codecs(entry).await;
        }
    }

    /// Forgets the topic's unused codecs and returns the updated topic. A failure is harmless: this is retried later.
    pub(crate) async fn without_unused_codecs(&self, entry: Arc<TopicEntry>) -> Arc<TopicEntry> {
        // A message in the produce log may be encrypted with a former codec, so wait for the backlog. An unserved topic
        // is the exception: its messages wait until it is served again, which may require forgetting a codec.
        let may_be_needed = entry.queue().is_ok() && self.0.produce_logs.backlog() > 0;
        if entry.topic.former_codecs.is_empty() || may_be_needed {
            return entry;
        }
        match self.forget_codecs_of(&entry.topic).await {
            Ok(Some(changed)) => changed,
            Ok(None) => entry,
            Err(error) => {
                tracing::warn!(topic = %entry.topic.name, %error, "cannot tell which codecs the topic needs");
                entry
            }
        }
    }

    async fn forget_codecs_of(&self, topic: &Topic) -> Result<Option<Arc<TopicEntry>>, BrokerError> {
        let catalog = &self.0.catalog;
        // The topic's own plugins may be missing. Which codec new frames get makes no difference here.
        let codec = Arc::new(narad_codecs::None);
        let spec = TopicSpec::new(Arc::clone(&topic.name), topic.id, topic.settings.partitions, codec);
        let store = self.0.store.clone();
        let Some(used) = blocking(move || store.codecs_in_use(&spec)).await?? else { return Ok(None) };
        let names = catalog.plugins().unused_codecs(topic, &used);
        if names.is_empty() {
            return Ok(None);
        }
        tracing::info!(topic = %topic.name, codecs = names.join(", "), "no frame needs these former codecs");
        let unused_codecs = Some(UnusedCodecs { names, looked_at: topic.version });
        let change = TopicChange { unused_codecs, ..TopicChange::default() };
        let topic = catalog.meta().update_topic(&topic.name, topic.id, change).await?;
        let version = topic.version;
        catalog.adopt(topic, version).await.map(Some)
    }
}
