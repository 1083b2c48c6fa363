//! The session's calls for protocols that name topics and the broker by ids.

use futures_util::future::BoxFuture;
use narad_core::identity::Incarnation;
use narad_meta::Topic;

use super::Session;
use crate::BrokerError;

impl Session {
    /// Returns the topic whose [`id`](Topic::id) this is, if the caller may see it. `None` if no topic has the id.
    ///
    /// # Errors
    /// `Forbidden`, without the topic's name; a failure of the metastore.
    pub fn topic_by_id(&self, id: Incarnation) -> BoxFuture<'_, Result<Option<Topic>, BrokerError>> {
        Box::pin(async move {
            let Some(name) = self.parts.shards.summary(|all| all.name_of(id)).await? else { return Ok(None) };
            match self.parts.topics.with_id(&name, id).await {
                Ok(entry) if self.caller.may_see(&entry.topic) => Ok(Some(entry.record())),
                Ok(_) => Err(self.forbid("grant", format!("no grant for the topic with the id {id}"))),
                Err(BrokerError::NoTopic(_)) => Ok(None),
                Err(error) => Err(error),
            }
        })
    }

    /// Returns the id of this broker, or of its whole cluster. Every caller may ask.
    ///
    /// The id is a random number in the metadata, picked at the first call. It stays the same across restarts and
    /// takeovers, and in the backups from then on.
    ///
    /// # Errors
    /// The first call fails as a change of a topic does.
    pub fn broker_id(&self) -> BoxFuture<'_, Result<u64, BrokerError>> {
        Box::pin(self.parts.shards.broker_id())
    }
}
