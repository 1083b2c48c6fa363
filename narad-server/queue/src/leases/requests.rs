//! What callers pass to the queues, and the deliveries that they get back.

use std::{sync::Arc, time::Duration};

use narad_core::{format::Record, identity::PartitionId, store::TopicSpec};

use super::{Group, Receipt};

/// The settings of a topic that the queue needs. Cheap to clone.
#[derive(Debug, Clone)]
pub struct QueueTopic {
    /// The version of the topic's metadata. The queue ignores settings with an older version than its own.
    pub version: u64,
    /// Where the topic's logs are.
    pub spec: Arc<TopicSpec>,
    /// How long a lease lasts.
    pub visibility: Duration,
    /// Most leases of one partition at one time. At this limit, the partition gives out nothing.
    pub max_in_flight: u32,
    /// A failing message is [reported](super::Queues::blocked) once this many later ones of its partition are acked.
    pub max_acked_ahead: u32,
    /// True if there is a dead-letter topic.
    pub has_dead_letter: bool,
    /// How often a message is delivered before it goes to the dead-letter topic; 0 for no limit.
    pub max_deliveries: u32,
    /// True to give out one message of a key at a time, in offset order.
    pub ordered: bool,
    /// The consumer group. Each has leases and a position of its own.
    pub group: Group,
}

/// A consumer's request. The default takes one record if one is available now.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Consume {
    /// How long to wait for the first record. Zero returns only what is available now.
    pub wait: Duration,
    /// The partition to read from; `None` for any.
    pub partition: Option<PartitionId>,
    /// Most records to return; 0 counts as 1.
    pub max: usize,
    /// Most bytes of keys and payloads to return. A larger record is returned alone.
    pub max_bytes: usize,
    /// How long the leases last; `None` for the topic's [`visibility`](QueueTopic::visibility).
    pub visibility: Option<Duration>,
}

/// A leased record.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Delivery {
    /// The record's partition.
    pub partition: PartitionId,
    /// The record.
    pub record: Record,
    /// Identifies the lease.
    pub receipt: Receipt,
    /// How often the record was delivered, including this time.
    pub deliveries: u32,
}

/// What a consumer does with a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Settle {
    /// The record is done and is not delivered again.
    Ack,
    /// The lease starts anew with its full duration.
    Extend,
    /// The consumer gives the record back, and it is delivered again.
    Release {
        /// The delay before redelivery. Zero redelivers it at once.
        after: Duration,
    },
    /// The consumer never got the record, or has not touched it. It is delivered again at once, and this delivery does
    /// not count.
    /// This has no effect if a repeated [attempt](super::Runs::attempt) has received the same lease.
    Undelivered,
}
