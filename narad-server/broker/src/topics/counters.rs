//! Counters of a topic and its partitions since the process started. They are dropped with the topic.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use narad_core::internal::metrics::{Histogram, WAIT_BOUNDS};
use narad_security::quotas::StoredBytes;
use parking_lot::Mutex;

use super::{placement::Placing, turns::Turns};
use crate::shard::RunningCalls;

/// Counters of one partition.
#[derive(Debug, Default)]
pub(crate) struct PartitionCounters {
    /// Messages that were acknowledged to their producer.
    pub(crate) produced: Flow,
    /// Messages that were given to a consumer.
    pub(crate) consumed: Flow,
}

/// Messages, and the bytes of their payloads.
#[derive(Debug, Default)]
pub(crate) struct Flow {
    messages: AtomicU64,
    bytes: AtomicU64,
}

impl Flow {
    pub(crate) fn count(&self, messages: u64, bytes: u64) {
        self.messages.fetch_add(messages, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    fn read(&self) -> (u64, u64) {
        (self.messages.load(Ordering::Relaxed), self.bytes.load(Ordering::Relaxed))
    }
}

impl PartitionCounters {
    /// Returns messages and bytes, first those produced, then those consumed; `None` if there were none.
    pub(crate) fn read(&self) -> Option<[(u64, u64); 2]> {
        let read = [self.produced.read(), self.consumed.read()];
        (read != [(0, 0); 2]).then_some(read)
    }
}

/// How long consumes took, by how they ended.
#[derive(Debug)]
pub(crate) struct Waits {
    /// It returned messages.
    pub(crate) hit: Histogram,
    /// It waited, and no message came.
    pub(crate) timeout: Histogram,
    /// The client left, or the consume failed.
    pub(crate) cancelled: Histogram,
    /// There was no message, and the client did not want to wait.
    pub(crate) no_wait: Histogram,
}

impl Default for Waits {
    fn default() -> Self {
        let [hit, timeout, cancelled, no_wait] = [const { Histogram::new(WAIT_BOUNDS) }; 4];
        Self { hit, timeout, cancelled, no_wait }
    }
}

impl Waits {
    /// Returns each histogram with its metric label.
    pub(crate) fn labelled(&self) -> [(&'static str, &Histogram); 4] {
        let Self { hit, timeout, cancelled, no_wait } = self;
        [("hit", hit), ("timeout", timeout), ("cancelled", cancelled), ("no_wait", no_wait)]
    }
}

/// Counters of a topic that survive a change of its settings.
#[derive(Debug, Default)]
pub(crate) struct TopicLife {
    /// Picks the partition of the next message without a key.
    pub(crate) turns: Turns,
    pub(super) placing: Placing,
    /// Held while a new codec or schema is checked against the current one, and stored.
    pub(super) changes: tokio::sync::Mutex<()>,
    /// Consumes that returned no message.
    pub(crate) empty: AtomicU64,
    /// Leases renewed.
    pub(crate) extended: AtomicU64,
    /// Leases given back.
    pub(crate) released: AtomicU64,
    /// How long consumes took.
    pub(crate) waits: Waits,
    /// The bytes that the topic stores, if there is a limit.
    pub(crate) storage: StoredBytes,
    /// When a storage quota last refused a produce, by the monotonic clock. Reset to `None` when a produce is accepted.
    pub(crate) full_at: Mutex<Option<Duration>>,
    /// The requests that count against quotas already, but whose keys or names their shards may not know yet.
    pub(crate) admitted: RunningCalls,
    rejections: Mutex<BTreeMap<&'static str, u64>>,
}

impl TopicLife {
    /// Counts `messages` that were refused. `reason` is one of a fixed list.
    pub(crate) fn reject(&self, reason: &'static str, messages: u64) {
        *self.rejections.lock().entry(reason).or_default() += messages;
    }

    pub(crate) fn rejections(&self) -> BTreeMap<&'static str, u64> {
        self.rejections.lock().clone()
    }
}
