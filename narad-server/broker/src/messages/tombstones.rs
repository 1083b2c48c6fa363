//! Tombstones: messages with a key and a null payload, which delete the earlier messages of their key.
//!
//! Programs name each field of [`Message`], so a header marks a tombstone until it is staged.

use bytes::Bytes;
use narad_core::{
    format::{Header, Headers},
    log::Compacted,
};
use narad_produce_log::Staged;

use super::{MAX_KEY_BYTES, Message, Messages, produce::write};
use crate::{BrokerError, tasks::for_partitions, topics::TopicEntry};

/// The header that marks a tombstone.
pub(super) const MARK: Header<'static> = ("narad-tombstone", None);

impl Message {
    /// Turns it into a tombstone, which consumers get with a null payload. It deletes the earlier messages of its key.
    /// It needs a key, an empty payload and a compacted topic. Set its headers first.
    #[must_use]
    pub fn into_tombstone(self) -> Self {
        // This fails only for empty names, and these headers have none.
        Self { headers: Headers::new(self.headers.iter().chain([MARK])).unwrap_or_default(), ..self }
    }

    /// Returns true for a tombstone, and removes its mark.
    ///
    /// # Errors
    /// `Invalid` if it has a payload or no key.
    pub(super) fn take_tombstone_mark(&mut self) -> Result<bool, BrokerError> {
        if !self.headers.iter().any(|header| header == MARK) {
            return Ok(false);
        }
        if !self.payload.is_empty() {
            return Err(BrokerError::invalid("payload", "a tombstone has none"));
        }
        if self.key.is_empty() {
            return Err(BrokerError::invalid("key", "a tombstone needs one"));
        }
        self.headers = Headers::new(self.headers.iter().filter(|header| *header != MARK))?;
        Ok(true)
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
        // A message that an earlier release has accepted can still be rerouted, and would land behind a tombstone.
        self.shards.finish_topic(hosted).await?;
        let key = &key;
        // Producers may have picked any partition, and the topic may have grown before it had a policy.
        let append = |partition| async move {
            let empty = hosted.staged(partition, key.clone(), Bytes::new(), Headers::default())?;
            let tombstone = Staged { null_payload: true, ..empty };
            write(entry, vec![tombstone], |staged| self.shards.append(hosted, staged), |_| true).await
        };
        for_partitions(hosted.partitions(), append).await?;
        self.shards.compact(hosted).await
    }
}
