//! The limits and intervals of the produce log.

use std::{sync::Arc, time::Duration};

use narad_core::plugin::SyncPolicy;

/// The limits and intervals of the produce log. The defaults suit a broker.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ProduceLogOptions {
    /// The log's name in traces and metrics.
    pub name: &'static str,
    /// The size at which a produce log segment is full, in bytes. Dispatched records are deleted in whole segments.
    /// On a disk with little room, a segment ends at a sixteenth of the free space, but not below 1 MiB.
    pub segment_bytes: u64,
    /// False if segments do not end after an hour.
    pub rolls_by_age: bool,
    /// True if segments are filled with zeros ahead of the messages; see `LogOptions::prepare_segments`.
    pub prepare_segments: bool,
    /// True if a lone message on an idle broker, and a request with 64 KiB to 2 MiB of payload for one partition, are
    /// committed to the partition without the produce log.
    pub direct: bool,
    /// How long a direct commit may take before the message also goes to the produce log.
    pub direct_patience: Duration,
    /// How long direct commits of lone messages pause after one exceeds `direct_patience`. On a disk whose fsyncs are
    /// all that slow, every message would otherwise wait in vain. If N commits were in time since the previous slow one,
    /// the pause is divided by N + 1.
    pub direct_rest: Duration,
    /// True to record where each message is committed, so that a restart does not dispatch it again. Needs a disk that
    /// restores all files to the same moment after a crash, such as one with a replica. Other disks guarantee that only
    /// until the machine reboots: set `boot` for them.
    pub note_commits: bool,
    /// The machine's boot id. Commit notes from another boot are ignored.
    pub boot: Option<Arc<str>>,
    /// Most bytes of messages that wait for the produce log's fsync at one time.
    pub pending_bytes: u32,
    /// Most messages in the produce log that wait for their partitions. Beyond this, producers wait. Parked
    /// messages count only for the producers of partitions that have some.
    pub backlog_records: u64,
    /// How long a producer waits for room before it is refused.
    pub produce_wait: Duration,
    /// Most bytes of messages that the lanes hold in memory. Further messages are read from the produce log when there
    /// is room. Running commits are not counted.
    pub memory_bytes: usize,
    /// Most messages that the lanes hold in memory.
    pub memory_records: usize,
    /// Most commits to partitions that the lanes run at one time. A topic leaves one of them to the others.
    /// As many again may run for logs that must open first. Bulk commits may add a quarter of this number.
    pub parallel_commits: usize,
    /// Most messages in one commit to a partition.
    pub batch_records: usize,
    /// Most bytes in one commit to a partition. A larger message is committed alone.
    pub batch_bytes: usize,
    /// Decides how long a commit of the produce log, or of a lane, waits for more messages.
    pub sync: Option<Arc<dyn SyncPolicy>>,
    /// Without `sync`: how long a lane waits for more messages while many arrive. A lone message never waits.
    pub linger: Duration,
    /// The longest time that a lane defers its commit while the consumers of its topic are busy.
    pub defer_for: Duration,
    /// How long to wait before a failed partition is retried.
    pub retry: Duration,
    /// How long a partition must fail before its messages go to the next working one. Messages whose producer chose the
    /// partition stay.
    pub reroute_after: Duration,
    /// Once the oldest message of a partition has waited one to two times this long, its messages are parked: copied to a
    /// second log, so that the checkpoint passes them.
    pub park_after: Duration,
    /// How often the checkpoint is synced while it advances. A power loss repeats at most the messages of this time.
    pub checkpoint_sync: Duration,
    /// The first pause before a poisoned produce log is reopened. It doubles after each failure.
    pub heal_first: Duration,
    /// The longest pause before a poisoned produce log is reopened.
    pub heal_longest: Duration,
}

impl Default for ProduceLogOptions {
    fn default() -> Self {
        Self {
            name: "ingress",
            segment_bytes: 64 << 20,
            rolls_by_age: true,
            prepare_segments: true,
            direct: true,
            direct_patience: Duration::from_millis(20),
            direct_rest: Duration::from_secs(5),
            note_commits: false,
            boot: None,
            pending_bytes: 64 << 20,
            backlog_records: 1_000_000,
            produce_wait: Duration::from_secs(2),
            memory_bytes: 64 << 20,
            memory_records: 131_072,
            parallel_commits: 16,
            batch_records: 4096,
            batch_bytes: 4 << 20,
            sync: None,
            linger: Duration::from_millis(5),
            defer_for: Duration::from_millis(250),
            retry: Duration::from_secs(1),
            reroute_after: Duration::from_secs(3),
            park_after: Duration::from_secs(2),
            checkpoint_sync: Duration::from_secs(1),
            heal_first: Duration::from_secs(1),
            heal_longest: Duration::from_secs(60),
        }
    }
}
