//! The line that `narad log dump` prints for an entry of a journal.

use narad_core::{
    identity::PartitionId,
    internal::{JournalEntry, records},
};
use serde::Serialize;

use super::dump::Message;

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
    Floor {
        floor: u64,
    },
    Records {
        first: u64,
        count: u32,
        encrypted: bool,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        records: Vec<Message<'a>>,
    },
}

impl<'a> Entry<'a> {
    /// Returns `None` if the entry's records cannot be read.
    pub(super) fn new(commit: u64, (log, entry): &'a JournalEntry, with_payloads: bool) -> Option<Self> {
        let content = match entry {
            None => Content::Reset { reset: true },
            Some(entry) if entry.count == 0 => Content::Floor { floor: entry.first.get() },
            Some(entry) => {
                let first = entry.first.get();
                let mut messages = Vec::new();
                if !entry.is_encrypted {
                    for (offset, record) in (first..).zip(records(&entry.stored)) {
                        messages.push(Message::new(offset, record.ok()?.parts(), with_payloads));
                    }
                }
                let encrypted = entry.is_encrypted;
                Content::Records { first, count: entry.count, encrypted, records: messages }
            }
        };
        let id = log.incarnation.map(|id| id.to_string());
        Some(Self { commit, topic: &log.name, id, partition: log.partition, content })
    }
}
