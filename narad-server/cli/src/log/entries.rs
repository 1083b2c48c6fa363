//! The line that `narad log dump` prints for an entry of a journal.

use base64::{Engine, prelude::BASE64_STANDARD};
use narad_core::{
    format::RecordParts,
    identity::{LogIdentity, PartitionId},
    internal::{HeadersRef, JournalEntry, records},
};
use serde::Serialize;
use sha2::{Digest, Sha256};

use super::dump::hex;

/// What one commit has stored for one log.
#[derive(Debug, Serialize)]
pub(super) struct Entry<'a> {
    /// The offset in the journal.
    commit: u64,
    topic: &'a str,
    /// Null for a log without a topic.
    id: Option<String>,
    partition: PartitionId,
    #[serde(flatten)]
    content: Content<'a>,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Content<'a> {
    Reset {
        reset: bool,
    },
    Records {
        first: u64,
        count: u32,
        encrypted: bool,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        records: Vec<Message<'a>>,
    },
}

/// A record, with the fields that it has in the dump of a partition.
#[derive(Debug, Serialize)]
struct Message<'a> {
    offset: u64,
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    created_at_ms: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    headers: Option<HeadersRef<'a>>,
    payload_len: Option<usize>,
    payload_sha256: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    payload: Option<Option<String>>,
}

impl<'a> Entry<'a> {
    /// Returns `None` if the entry's records cannot be read.
    pub(super) fn new(commit: u64, entry: &'a JournalEntry, with_payloads: bool) -> Option<Self> {
        let (log, content): (&LogIdentity, _) = match entry {
            JournalEntry::Reset(log) => (log, Content::Reset { reset: true }),
            JournalEntry::Records { log, first, count, is_encrypted, stored, .. } => {
                let mut messages = Vec::new();
                if !is_encrypted {
                    for (offset, record) in (first.get()..).zip(records(stored)) {
                        messages.push(Message::new(offset, record.ok()?.parts(), with_payloads));
                    }
                }
                (
                    log,
                    Content::Records {
                        first: first.get(),
                        count: *count,
                        encrypted: *is_encrypted,
                        records: messages,
                    },
                )
            }
        };
        let id = log.incarnation.map(|id| id.to_string());
        Some(Self { commit, topic: &log.name, id, partition: log.partition, content })
    }
}

impl<'a> Message<'a> {
    fn new(offset: u64, parts: RecordParts<'a>, with_payload: bool) -> Self {
        let RecordParts { key, payload, created_at_ms, headers } = parts;
        Self {
            offset,
            key: key.map(|key| BASE64_STANDARD.encode(key)),
            created_at_ms,
            headers: Some(headers).filter(|headers| !headers.is_empty()),
            payload_len: payload.map(<[u8]>::len),
            payload_sha256: payload.map(|payload| hex(&Sha256::digest(payload))),
            payload: with_payload.then(|| payload.map(|payload| BASE64_STANDARD.encode(payload))),
        }
    }
}
