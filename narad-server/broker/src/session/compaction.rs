//! The session's calls for compacted topics. A topic gets its policy through [`TableChange::set_compaction`].

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use narad_core::log::Compacted;
use narad_meta::{COMPACTION, TableChange, Topic, compaction_in, plugin_name};
use narad_security::audit::Change;

use super::Session;
use crate::{
    BrokerError,
    routing::{TopicRef, calls},
};

impl Session {
    /// Compacts all messages of `topic` that were accepted before, even those that its policy would spare for now. When
    /// this returns, no read finds a message that one of them replaces, also after a crash. It reads the whole topic.
    ///
    /// # Errors
    /// `NoTopic`, `Forbidden`, `NotCompacted`; `Waiting` while messages cannot reach a partition; a failure of the disk.
    /// Some partitions may be compacted then, and the call can be repeated.
    pub async fn compact(&self, topic: &Topic) -> Result<Compacted, BrokerError> {
        self.compact_or_erase(Change::new("topic.compact", &topic.name), topic, None).await
    }

    /// Appends a tombstone for `key` to each partition, and [compacts](Self::compact) the topic. When this returns, no
    /// read of the topic finds an earlier message of the key. The same holds for the copies that the broker has made in
    /// other topics. Those in backups stay.
    ///
    /// # Errors
    /// As `compact` and an [append](crate::Producer::append). `Invalid` for a key that is empty or above 64 KiB, or for
    /// which the policy has no tombstone. `CopiesRemain` if a topic with copies has no policy, has another owner, or has
    /// other messages of the key.
    pub async fn erase(&self, topic: &Topic, key: Bytes) -> Result<Compacted, BrokerError> {
        // The audit log must not keep the key.
        self.compact_or_erase(Change::new("topic.erase", &topic.name), topic, Some(key)).await
    }

    fn compact_or_erase(
        &self,
        audit: Change,
        topic: &Topic,
        key: Option<Bytes>,
    ) -> BoxFuture<'_, Result<Compacted, BrokerError>> {
        let topic = TopicRef::of(topic);
        Box::pin(self.audited(audit, |session| async move {
            let entry = session.owned_at_leader(topic).await?;
            entry.hosted.compaction()?;
            match key {
                Some(key) => session.parts.messages.erase(&session.caller, &entry, key).await,
                None => calls::compaction::compact(&session.parts.shards, &entry.hosted).await,
            }
        }))
    }
}

/// Returns the name of the policy that `table` sets for the audit log, or `none` if it removes the policy.
pub(super) fn policy_name(table: &TableChange) -> Option<String> {
    table.keys().find(|key| *key == COMPACTION)?;
    let policy = compaction_in(&table.applied_to(&Arc::default()).ok()?);
    Some(policy.as_ref().and_then(plugin_name).unwrap_or("none").to_owned())
}
