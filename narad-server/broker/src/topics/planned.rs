//! Topics as they will be after changes that are only planned. The checks of routes look here first.

use std::{collections::BTreeMap, sync::Arc};

use narad_meta::Topic;

use super::Topics;
use crate::BrokerError;

/// The topics that planned changes create or change, by name. It is empty for a change that is made at once.
#[derive(Debug, Default)]
pub(crate) struct Planned {
    pub(super) topics: BTreeMap<Arc<str>, Arc<Topic>>,
    /// How many of them are new.
    pub(super) created: u64,
    /// The schemas that children get from their parents, by the name of the child.
    pub(super) schemas: BTreeMap<Arc<str>, Arc<str>>,
}

impl Planned {
    pub(super) fn put(&mut self, topic: Topic) {
        self.topics.insert(Arc::clone(&topic.name), Arc::new(topic));
    }
}

impl Topics {
    /// Returns a topic as it will be.
    ///
    /// # Errors
    /// As [`get`](Self::get).
    pub(crate) async fn after(&self, planned: &Planned, name: &str) -> Result<Arc<Topic>, BrokerError> {
        match planned.topics.get(name) {
            Some(topic) => Ok(Arc::clone(topic)),
            None => Ok(Arc::clone(&self.get(name).await?.topic)),
        }
    }

    /// Returns a topic that will send its dead letters to `target`, if there is one.
    pub(super) async fn a_sender_after(
        &self,
        planned: &Planned,
        target: &str,
    ) -> Result<Option<Arc<str>>, BrokerError> {
        let is_unchanged = |name: &Arc<str>| !planned.topics.contains_key(name);
        let stored = self.shards.summary(|all| all.dead_letter_senders(target).find(is_unchanged)).await?;
        let mut senders =
            planned.topics.values().filter(|topic| topic.settings.dead_letter.as_deref() == Some(target));
        Ok(stored.or_else(|| senders.next().map(|topic| Arc::clone(&topic.name))))
    }
}
