//! What topics store.

use std::{sync::Arc, time::Duration};

use narad_core::store::TopicSpec;
use tokio::time::timeout;

use crate::Broker;

/// How long a measurement may take. If the disk hangs, what was known before counts.
const PATIENCE: Duration = Duration::from_secs(1);

impl Broker {
    /// Returns how many bytes the topics store; `None` if the disk does not answer. Opens no log.
    pub(super) async fn stored_by(&self, topics: Vec<Arc<TopicSpec>>) -> Option<u64> {
        let store = self.0.store.clone();
        let look = move || {
            // A topic that cannot be looked at cannot take messages either.
            let stored = topics.iter().map(|spec| store.stored_bytes(spec).unwrap_or_default());
            stored.fold(0, u64::saturating_add)
        };
        timeout(PATIENCE, self.0.runtime.run_blocking("quotas", look)).await.ok()
    }
}
