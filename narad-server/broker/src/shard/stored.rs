//! Measures the bytes that topics store, for storage quotas.

use std::{sync::Arc, time::Duration};

use narad_core::store::TopicSpec;
use tokio::time::timeout;

use crate::Broker;

/// How long a measurement may take. If the disk hangs, the previous value is used.
const PATIENCE: Duration = Duration::from_secs(1);
/// How long a topic counts as full after a refusal. Producers are told to try again after one minute.
const FULL_FOR: Duration = Duration::from_secs(120);

impl Broker {
    /// Describes each topic that recently refused messages because of a storage quota.
    pub(crate) fn full_topics(&self) -> impl Iterator<Item = String> {
        let now = self.0.runtime.clock().monotonic();
        let mut topics = self.0.catalog.entries();
        topics.retain(|entry| entry.life.full_at.lock().is_some_and(|at| now.saturating_sub(at) < FULL_FOR));
        let reason = "refused messages, because the topic or its owner has reached max_bytes";
        topics.into_iter().map(move |entry| format!("{}: {reason}", entry.topic.name))
    }

    /// Returns how many bytes the topics store; `None` if the disk does not answer. Opens no log.
    pub(crate) async fn stored_by(&self, topics: Vec<Arc<TopicSpec>>) -> Option<u64> {
        let store = self.0.store.clone();
        let look = move || {
            // A topic that cannot be measured cannot accept messages either.
            let stored = topics.iter().map(|spec| store.stored_bytes(spec).unwrap_or_default());
            stored.fold(0, u64::saturating_add)
        };
        timeout(PATIENCE, self.0.runtime.run_blocking("broker/quotas", look)).await.ok()
    }
}
