//! Reports whether the broker is ready, and what does not work.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::future::BoxFuture;

use super::Observer;
use crate::{BrokerError, routing::calls, shard::Readiness, topics::TopicEntry};

/// How long a topic counts as full after a refusal. Producers are told to try again after one minute.
const FULL_FOR: Duration = Duration::from_secs(120);

impl Observer {
    /// Makes the broker not ready, for good.
    pub(crate) fn announce_stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Returns the readiness of the shard, and adds what is wrong with topics.
    pub(crate) fn readiness(&self) -> BoxFuture<'_, Readiness> {
        Box::pin(async move {
            if self.is_stopping.load(Ordering::Relaxed) {
                return Readiness::Starting { reason: "the server is shutting down".to_owned() };
            }
            let mut readiness = calls::reports::readiness(&self.shards).await;
            if let Readiness::Ready { degraded } = &mut readiness {
                if let Some(reason) = calls::reports::why_clients_should_leave(&self.shards) {
                    degraded.insert(0, reason);
                    return Readiness::Starting { reason: degraded.join("; ") };
                }
                let topics = self.topics.all();
                for entry in &topics {
                    degraded.extend(self.missing_dead_letter_topic(entry).await);
                }
                degraded.extend(topics.iter().filter_map(|entry| self.full(entry)));
                degraded.extend(self.topics.unknown_outcomes());
            }
            readiness
        })
    }

    /// Describes a topic whose dead letters have nowhere to go.
    async fn missing_dead_letter_topic(&self, entry: &TopicEntry) -> Option<String> {
        let (topic, dead_letter) = (&entry.topic.name, entry.topic.settings.dead_letter.clone()?);
        let Err(BrokerError::NoTopic(_)) = self.topics.get(&dead_letter).await else { return None };
        Some(format!("{topic}: {}", BrokerError::DeadLetterGone { topic: Arc::clone(topic), dead_letter }))
    }

    /// Describes a topic that recently refused messages because of a storage quota.
    fn full(&self, entry: &TopicEntry) -> Option<String> {
        let since = self.runtime.clock().monotonic().saturating_sub((*entry.life.full_at.lock())?);
        let reason = "refused messages, because the topic or its owner has reached max_bytes";
        (since < FULL_FOR).then(|| format!("{}: {reason}", entry.topic.name))
    }
}
