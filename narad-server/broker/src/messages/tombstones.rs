//! Tombstones: messages with a key and a null payload, which delete the earlier messages of their key.

use crate::shard::Staged;
use bytes::Bytes;
use narad_core::{format::Headers, log::Compacted};

use super::{MAX_KEY_BYTES, Message, Messages, traced::Lead};
use crate::{BrokerError, routing::calls, tasks::for_partitions, topics::TopicEntry};

impl Message {
    /// Checks that a tombstone has a key and no payload.
    pub(super) fn check_tombstone(&self) -> Result<(), BrokerError> {
        if !self.payload.is_empty() {
            return Err(BrokerError::invalid("payload", "a tombstone has none"));
        }
        if self.key.is_empty() {
            return Err(BrokerError::invalid("key", "a tombstone needs one"));
        }
        Ok(())
    }
}

impl Messages {
    /// Appends a tombstone to each partition, and compacts the topic. No quota and no check can refuse that.
    pub(super) async fn erase_in(&self, entry: &TopicEntry, key: Bytes) -> Result<Compacted, BrokerError> {
        if !(1..=MAX_KEY_BYTES).contains(&key.len()) {
            return Err(BrokerError::invalid(
                "key",
                format!("1 to {MAX_KEY_BYTES} bytes, not {}", key.len()),
            ));
        }
        let hosted = &entry.hosted;
        hosted.check_erases(&key)?;
        let key = &key;
        // Producers may have picked any partition, and the topic may have grown before it had a policy.
        let append = |partition| async move {
            let empty = hosted.staged(partition, key.clone(), Bytes::new(), Headers::default())?;
            let tombstone = Staged { null_payload: true, ..empty };
            self.append_staged(entry, vec![tombstone], None, Lead::Request).await
        };
        for_partitions(hosted.partitions(), append).await?;
        calls::compaction::compact(&self.shards, hosted).await
    }
}
