//! Topics as they will be after changes that are only planned. The checks of routes look here first.

use std::{collections::BTreeMap, sync::Arc};

use narad_meta::Topic;
use narad_security::Caller;

use super::{Topics, name_for};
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

    /// Like [`after`](Self::after), but a missing topic is no error.
    pub(super) async fn after_if_any(
        &self,
        planned: &Planned,
        name: &str,
    ) -> Result<Option<Arc<Topic>>, BrokerError> {
        match self.after(planned, name).await {
            Err(BrokerError::NoTopic(_)) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Returns the topics that will send their dead letters to `target`.
    pub(super) async fn senders_after(
        &self,
        planned: &Planned,
        target: &str,
    ) -> Result<Vec<Arc<str>>, BrokerError> {
        let mut senders: Vec<_> =
            self.shards.summary(|all| all.dead_letter_senders(target).collect()).await?;
        senders.retain(|name: &Arc<str>| !planned.topics.contains_key(name));
        let new =
            planned.topics.values().filter(|topic| topic.settings.dead_letter.as_deref() == Some(target));
        senders.extend(new.map(|topic| Arc::clone(&topic.name)));
        Ok(senders)
    }

    /// Returns the words for one of [those topics](Self::senders_after) in an error for `caller`, if there is one.
    pub(super) async fn a_sender_after(
        &self,
        caller: &Caller,
        planned: &Planned,
        target: &str,
    ) -> Result<Option<String>, BrokerError> {
        let Some(name) = self.senders_after(planned, target).await?.into_iter().next() else {
            return Ok(None);
        };
        Ok(self
            .after_if_any(planned, &name)
            .await?
            .map(|sender| if caller.may_see(&sender) { name.to_string() } else { name_for(caller, &sender) }))
    }
}
