//! Everything that the rest of the broker can ask of a shard.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use narad_backup::TopicRecord;
use narad_core::{
    disk::Snapshot,
    format::Offset,
    identity::{Incarnation, PartitionId},
    log::OffsetAt,
    store::TopicDirectory,
};
use narad_meta::{Durability, GivenSettings, Group, GroupStart, Topic, TopicSettings};
use narad_produce_log::Staged;
use narad_queue::{
    fanout::{Lag, Linking},
    leases::{Amend, Amended, Backlog, Consume, Delivery, Proof, Receipt, Runs, Settle},
};
use narad_security::quotas::Exceeded;
use serde_json::Value;
use tokio::sync::OwnedRwLockWriteGuard;

use super::{
    FirstRun, Gauges, Hosted, IdempotencyKey, Once, Outcomes, Parcel, PartitionGauges, PartitionReport,
    ReadRun, Readiness, Replayed, Run, stats::Usage,
};
use crate::BrokerError;

/// The calls of a shard. They check no rights and no quotas.
///
/// No call takes a closure or hands out a log, a queue or the store, so `routing` can pass them on to another node. A
/// call for all partitions of a topic means those that lie in this shard.
pub(crate) trait ShardApi {
    // Topics

    /// Returns the topic called `name` as the metadata have it now.
    async fn topic(&self, name: &str) -> Result<Option<Arc<Hosted>>, BrokerError>;

    /// Returns true if [`topic`](Self::topic) would find `hosted` again.
    fn is_current(&self, hosted: &Hosted) -> bool;

    /// Returns every known topic, sorted by name: those found at the start and those used since.
    fn topics(&self) -> Vec<Arc<Hosted>>;

    /// Returns a named group of a topic, with the time of its last use.
    fn group(&self, hosted: &Hosted, name: &str) -> Option<Group>;

    /// Returns the named groups of a topic, sorted by name.
    fn groups(&self, hosted: &Hosted) -> Vec<Group>;

    /// Waits until the shard runs a topic as the metadata have it: with its settings, groups and links, or not at all.
    /// `before` was looked up before the change that the caller waits for.
    async fn catch_up(&self, before: &Hosted) -> Result<(), BrokerError>;

    /// Like [`catch_up`](Self::catch_up), for a caller that has not looked the topic up in this shard.
    async fn catch_up_by_name(&self, name: &str, id: Incarnation) -> Result<(), BrokerError>;

    /// Catches up with the settings and groups of a topic that was just looked up. Costs nothing while the metadata
    /// stay the same.
    async fn keep_up(&self, hosted: &Hosted) -> Result<(), BrokerError>;

    // Writes

    /// Prepares messages that this shard has staged for another one.
    fn pack(&self, staged: Vec<Staged>) -> Vec<Parcel>;

    /// Stages messages that come from another shard.
    fn unpack(&self, hosted: &Hosted, parcels: Vec<Parcel>) -> Result<Vec<Staged>, BrokerError>;

    /// Fails with `Missing` if messages would have to wait for a partition whose files are missing.
    async fn check_present(&self, hosted: &Hosted, staged: &[Staged]) -> Result<(), BrokerError>;

    /// Refuses messages that may have to wait, for their time or for an earlier one of their key, in a partition where
    /// too many wait already.
    fn check_room_to_wait(&self, hosted: &Hosted, staged: &[Staged]) -> Result<(), Exceeded>;

    /// Returns the header value that makes a message due after `pause`, by the shard's monotonic clock.
    fn due_after(&self, pause: Duration) -> String;

    /// Returns true if the data directory is kept in a bucket.
    fn has_bucket(&self) -> bool {
        self.patience().is_some()
    }

    /// Returns how long a call waits for the bucket; `None` if there is no bucket.
    fn patience(&self) -> Option<Duration>;

    /// Returns true if a write would first have to wait for the bucket to answer again.
    fn misses_bucket(&self) -> bool;

    /// Writes to the bucket. Success proves that no other process had taken the shard over when this call began.
    async fn prove_ownership(&self) -> Result<(), BrokerError>;

    /// Claims an idempotency key for a write. Returns `None` if the messages of this request are stored already, and
    /// `KeyReused` if another request had the key. Waits while the same request runs.
    async fn first_run(
        &self,
        hosted: &Hosted,
        key: &IdempotencyKey,
    ) -> Result<Option<Box<FirstRun>>, BrokerError>;

    /// Stores messages in order, all or none, and with them the key of `first_run`. When this returns `Ok`, they survive
    /// a power loss, and the bucket has them unless the topic is local. They may reach their partitions later.
    async fn store(
        &self,
        hosted: &Hosted,
        staged: Vec<Staged>,
        first_run: Option<Box<FirstRun>>,
    ) -> Result<(), BrokerError>;

    /// Like [`store`](Self::store), but leaves out repeats. Returns the mark of the first message for each of them.
    async fn store_once(
        self: &Arc<Self>,
        hosted: &Arc<Hosted>,
        messages: Vec<(Staged, Option<Once>)>,
    ) -> Result<Vec<Option<u128>>, BrokerError>;

    /// Returns true if [`store_once`](Self::store_once) would leave out a message with this name.
    async fn is_repeat(&self, hosted: &Hosted, name: Once) -> Result<bool, BrokerError>;

    /// Like [`store`](Self::store) for messages of one partition, but returns only when they are in that partition,
    /// behind every message that was stored before. Returns the offset of the first.
    async fn append(&self, hosted: &Hosted, staged: Vec<Staged>) -> Result<Offset, BrokerError>;

    /// Asks the topic's retention to make room for `bytes` that a quota has refused. `None` takes that back. Returns what
    /// was asked for before.
    fn want_room(&self, hosted: &Hosted, bytes: Option<u64>) -> Option<u64>;

    /// Deducts accepted messages from the room that was asked for. Returns true if they use it up.
    fn use_room(&self, hosted: &Hosted, staged: &[Staged]) -> bool;

    // Leases. Without a group, these calls use the default group. They never create a group, but fail with `NoGroup`.

    /// Leases the next messages. Waits for the first one as long as `request` allows. Dropping the future gives all
    /// leases back.
    async fn consume(
        &self,
        hosted: &Hosted,
        group: Option<&str>,
        request: Consume,
    ) -> Result<Vec<Delivery>, BrokerError>;

    /// Like [`consume`](Self::consume), but an ordered topic gives several messages of a key at once.
    async fn consume_runs(
        &self,
        hosted: &Hosted,
        group: Option<&str>,
        request: Consume,
        runs: Runs,
    ) -> Result<Vec<Delivery>, BrokerError>;

    /// Acks a message, or gives its lease a new length.
    async fn amend(
        &self,
        hosted: &Hosted,
        group: Option<&str>,
        change: (Receipt, Amend),
        proof: Proof,
    ) -> Result<Amended, BrokerError>;

    /// Settles all messages that the partitions have now.
    async fn purge(&self, hosted: &Hosted, group: Option<&str>) -> Result<(), BrokerError>;

    /// Counts the unsettled messages of the default group, without those committed before `since_ms`.
    async fn backlog(&self, hosted: &Hosted, since_ms: Option<i64>) -> Result<Backlog, BrokerError>;

    /// Returns true if a partition has as many leases as it may have.
    fn is_at_limit(&self, hosted: &Hosted, group: Option<&str>) -> bool;

    /// Waits briefly until the messages whose last lease has ended are stored for the dead-letter topic.
    async fn dead_moved(&self, hosted: &Hosted);

    /// Leases up to `most` waiting messages of the default group, from the offset `from` on. Never waits for one.
    async fn pick(
        &self,
        hosted: &Hosted,
        partition: PartitionId,
        from: Offset,
        most: usize,
    ) -> Result<Vec<Delivery>, BrokerError>;

    /// Acknowledges, renews or gives back one lease.
    async fn settle(
        &self,
        hosted: &Hosted,
        group: Option<&str>,
        receipt: Receipt,
        how: Settle,
    ) -> Result<(), BrokerError>;

    /// Like [`settle`](Self::settle), for several leases.
    fn settle_each(
        &self,
        hosted: &Hosted,
        group: Option<&str>,
        receipts: &[Receipt],
        how: Settle,
    ) -> Result<Outcomes, BrokerError>;

    /// Moves leased messages to the dead-letter topic at once, in their order.
    async fn reject(
        &self,
        hosted: &Hosted,
        group: Option<&str>,
        receipts: &[Receipt],
        reason: &str,
    ) -> Result<Outcomes, BrokerError>;

    /// Takes up the leases that were open in a partition when the shard was closed. Call it before one is settled.
    async fn resume_leases(
        &self,
        hosted: &Hosted,
        group: Option<&str>,
        partition: PartitionId,
    ) -> Result<(), BrokerError>;

    /// Waits until consumes are stopped.
    async fn consumes_stopped(&self);

    // Reads

    /// Reads one record.
    async fn read(
        &self,
        hosted: &Hosted,
        partition: PartitionId,
        offset: Offset,
    ) -> Result<Replayed, BrokerError>;

    /// Reads consecutive records. Waits for the first one as long as `request` says, but not once consumes are stopped.
    async fn read_run(&self, hosted: &Hosted, request: ReadRun) -> Result<Run, BrokerError>;

    /// Finds the first message of a partition that was committed at or after `unix_ms`.
    async fn offset_at(
        &self,
        hosted: &Hosted,
        partition: PartitionId,
        unix_ms: i64,
    ) -> Result<OffsetAt, BrokerError>;

    /// Waits until the accepted messages of a topic are in their partitions, but for at most a second.
    async fn arrived(&self, hosted: &Hosted);

    /// Returns the high watermark of a partition.
    async fn end(&self, hosted: &Hosted, partition: PartitionId) -> Result<Offset, BrokerError>;

    /// Returns the end of each partition. Every message that is acknowledged after this returns lies at or after it.
    async fn ends(&self, hosted: &Hosted) -> Result<Arc<[Offset]>, BrokerError>;

    /// Returns where a new group begins in each partition.
    async fn starts(&self, hosted: &Hosted, start: GroupStart) -> Result<Arc<[Offset]>, BrokerError>;

    // Steps in a change of a topic

    /// Checks the plugins in `given`, and returns the settings as a topic stores them. `current` holds its present
    /// settings. A plugin may access files or addresses that its settings name only if an admin asks.
    async fn check_plugins(
        &self,
        given: GivenSettings,
        current: TopicSettings,
        by_admin: bool,
    ) -> Result<GivenSettings, BrokerError>;

    /// Refuses a codec, or the default codec, whose keys are wrong for `topic` or for the other topics that have it.
    async fn check_keys(&self, codec: Option<&Value>, topic: Option<&Topic>) -> Result<(), BrokerError>;

    /// Encodes a fixed record with `codec`, or with the default codec. Returns `None` unless the codec encrypts.
    async fn encode_probe(&self, codec: Option<Value>) -> Result<Option<Bytes>, BrokerError>;

    /// Decodes the probes of other nodes. Returns for each why that fails, if it does.
    async fn decode_probes(
        &self,
        codec: Option<Value>,
        probes: Vec<Bytes>,
    ) -> Result<Vec<Option<String>>, BrokerError>;

    /// Prepares the directory of a new topic. Call it before the metastore gets the topic: otherwise a crash in between
    /// could leave a topic that accepts messages but delivers none.
    async fn prepare(&self, name: &str, durability: Option<Durability>) -> Result<(), BrokerError>;

    /// Keeps retention from counting messages of a topic as settled, until the guard is dropped. Hold it until the shard
    /// has caught up with a new child or group.
    async fn hold_retention(&self, topic: Incarnation) -> Linking;

    /// Copies a local topic to the bucket. Its writes wait until the guard is dropped, so hold it until the metastore
    /// has the new durability.
    async fn move_to_bucket(&self, topic: &Topic) -> Result<OwnedRwLockWriteGuard<()>, BrokerError>;

    /// Gives up the messages in partitions whose files are missing, and serves these partitions again.
    async fn accept_loss(&self, hosted: &Hosted) -> Result<(), BrokerError>;

    /// Removes the files of a topic that the metastore has deleted. Unlike the rest of a delete, this cannot be undone,
    /// so the shard waits to be asked.
    async fn remove_files(self: &Arc<Self>, name: Arc<str>, id: Incarnation) -> Result<(), BrokerError>;

    // Directories that belong to no topic

    /// Returns these directories, sorted by name.
    async fn directories(&self) -> Result<Vec<TopicDirectory>, BrokerError>;

    /// Returns the topic record that a restore left, if the directory comes from a backup.
    async fn restored_record(&self, directory: &TopicDirectory) -> Result<Option<TopicRecord>, BrokerError>;

    /// Makes `directory` the directory of `topic`. Call it before the metastore gets the topic.
    async fn adopt(&self, directory: &TopicDirectory, topic: &Topic) -> Result<(), BrokerError>;

    /// Ends an adoption, once the metastore has the topic and its groups. `is_restored` is true if there was a record.
    async fn finish_adoption(
        self: &Arc<Self>,
        hosted: &Arc<Hosted>,
        is_restored: bool,
    ) -> Result<(), BrokerError>;

    // Reports

    /// Reports all partitions of a topic, or just `only`, with the positions of `group` or of the default group.
    async fn stats(
        &self,
        hosted: &Hosted,
        only: Option<PartitionId>,
        group: Option<&str>,
    ) -> Result<Vec<PartitionReport>, BrokerError>;

    /// Returns what the child of each link has not received yet.
    async fn lags(&self, epochs: &[u64]) -> Vec<Lag>;

    /// Returns how many bytes the topics store; `None` if the disk does not answer.
    async fn stored_bytes(&self, topics: Vec<Arc<Hosted>>) -> Option<u64>;

    /// Reports every partition, sorted by topic. Reads records for up to `reading` to find their age. Returns nothing if
    /// the disk does not answer.
    async fn partition_gauges(&self, reading: Duration) -> Vec<PartitionGauges>;

    /// Reports the shard as a whole. Answers within seconds, even if the disk hangs.
    async fn gauges(&self) -> Gauges;

    /// Returns how long the start took, and what the data directory holds.
    async fn usage(&self) -> Usage;

    /// Returns whether the start has finished, and what does not work.
    async fn readiness(&self) -> Readiness;

    /// Returns all files as they are at one instant. Fails while those of a partition are missing. Blocks.
    fn snapshot(&self) -> narad_core::Result<Snapshot>;
}
