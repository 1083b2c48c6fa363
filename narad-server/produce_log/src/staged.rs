//! A message between the producer and its partition.

use std::sync::Arc;

use bytes::Bytes;
use narad_core::{
    format::{Headers, RecordParts},
    identity::{Incarnation, PartitionId},
    store::TopicSpec,
};

/// A message on its way to a partition.
#[derive(Debug, Clone)]
pub struct Staged {
    /// The topic; at most 65,535 bytes.
    pub topic: Arc<str>,
    /// The topic's incarnation.
    pub id: Incarnation,
    /// The partition.
    pub partition: PartitionId,
    /// True if the producer chose the partition. The message then waits for it, however long it fails. Otherwise, the
    /// message goes to another partition if this one fails for a while.
    pub pinned: bool,
    /// The topic, if its codec [encrypts](narad_core::plugin::Codec::encrypts). The produce log then stores the message
    /// encoded with that codec.
    pub encrypt_for: Option<Arc<TopicSpec>>,
    /// The message's key; empty if it has none.
    pub key: Bytes,
    /// The message's payload.
    pub payload: Bytes,
    /// The message's headers.
    pub headers: Headers,
    /// When the producer created the message, in Unix milliseconds, if it said so.
    pub created_at_ms: Option<i64>,
    /// True if the key is null. `key` must be empty then.
    pub null_key: bool,
    /// True if the payload is null. `payload` must be empty then.
    pub null_payload: bool,
}

impl Staged {
    /// Returns true if the message needs a full record, which programs that predate headers cannot read.
    pub fn is_full(&self) -> bool {
        self.parts().is_full()
    }

    /// Returns the size of key, payload and headers in bytes.
    pub fn size(&self) -> usize {
        self.parts().size()
    }

    /// Returns true if both messages are for the same partition.
    pub(crate) fn goes_with(&self, other: &Self) -> bool {
        // `==` on `Arc<str>` compares the bytes even if both share them.
        self.partition == other.partition
            && self.id == other.id
            && (Arc::ptr_eq(&self.topic, &other.topic) || self.topic == other.topic)
    }

    /// Returns the parts of the message's record.
    #[inline]
    pub(crate) fn parts(&self) -> RecordParts<'_> {
        RecordParts {
            key: (!self.null_key).then_some(&*self.key),
            payload: (!self.null_payload).then_some(&*self.payload),
            created_at_ms: self.created_at_ms,
            headers: self.headers.view(),
        }
    }
}
