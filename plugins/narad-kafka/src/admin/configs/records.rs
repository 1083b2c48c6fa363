//! The settings of a topic that apply to each batch: its size, its compression, and the timestamps of its records.

use std::ops::Bound;

use narad_broker::{MAX_BATCH_RECORD_BYTES, Topic};

use super::keys::{COMPRESSION, IN_TABLE, LOG_APPEND_TIME, MAX_AHEAD, MAX_BEHIND, MAX_BYTES, TIME_TYPE};
use crate::batch::{Compression, MAX_BATCH_BYTES};

/// What a topic asks of batches.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RecordRules {
    /// The most bytes of a batch as it is sent.
    pub(crate) max_batch_bytes: usize,
    /// How consumers get each batch. `None` is as its producer has sent it.
    pub(crate) compression: Option<Option<Compression>>,
    /// True if the broker's time replaces the timestamps of producers.
    pub(crate) has_append_time: bool,
    /// How far a timestamp may be ahead of the broker's time.
    pub(crate) max_ahead_ms: i64,
    /// How far a timestamp may be behind the broker's time.
    pub(crate) max_behind_ms: i64,
}

impl Default for RecordRules {
    fn default() -> Self {
        Self {
            max_batch_bytes: MAX_BATCH_BYTES,
            compression: None,
            has_append_time: false,
            max_ahead_ms: 3_600_000,
            max_behind_ms: i64::MAX,
        }
    }
}

impl RecordRules {
    /// Cheap enough for each batch: a table has only the settings that a client has set.
    pub(crate) fn of(topic: &Topic) -> Self {
        let mut rules = Self::default();
        let from_first = topic.table.range::<str, _>((Bound::Included(IN_TABLE), Bound::Unbounded));
        for (name, value) in from_first.map_while(|(key, value)| Some((key.strip_prefix(IN_TABLE)?, value))) {
            match name {
                MAX_BYTES => {
                    rules.max_batch_bytes =
                        value.parse().unwrap_or(MAX_BATCH_BYTES).min(MAX_BATCH_RECORD_BYTES);
                }
                COMPRESSION if value != "producer" => rules.compression = Some(Compression::named(value)),
                TIME_TYPE => rules.has_append_time = value == LOG_APPEND_TIME,
                MAX_AHEAD => rules.max_ahead_ms = value.parse().unwrap_or(rules.max_ahead_ms),
                MAX_BEHIND => rules.max_behind_ms = value.parse().unwrap_or(rules.max_behind_ms),
                _ => {}
            }
        }
        rules
    }
}
