//! The calls of a shard in this process, each passed to the module that does its work.
//!
//! Calls on the way of a message return the future of that module. A future around it would be copied in each request.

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
    ReadRun, Readiness, Replayed, Role, Run, Shard, ShardApi, directories, durability, follow, health,
    idempotency, leases, loss, once, reads, room,
    stats::{self, Usage},
    waiting, writes,
};
use crate::{BrokerError, tasks::blocking};

impl ShardApi for Shard {
    async fn topic(&self, name: &str) -> Result<Option<Arc<Hosted>>, BrokerError> {
        self.catalog.find(name).await
    }

    fn is_current(&self, hosted: &Hosted) -> bool {
        // Only a node has groups that others change.
        self.catalog.is_current(hosted) && (self.role != Role::Local || follow::has_kept_up(hosted))
    }

    fn topics(&self) -> Vec<Arc<Hosted>> {
        self.catalog.entries()
    }

    fn group(&self, hosted: &Hosted, name: &str) -> Option<Group> {
        Some(self.groups.find(hosted.topic.id, name)?.record_now(&**self.runtime.clock()))
    }

    fn groups(&self, hosted: &Hosted) -> Vec<Group> {
        let (groups, clock) = (self.groups.of(hosted.topic.id), &**self.runtime.clock());
        groups.iter().map(|group| group.record_now(clock)).collect()
    }

    async fn catch_up(&self, before: &Hosted) -> Result<(), BrokerError> {
        follow::topic(self, before).await
    }

    async fn catch_up_by_name(&self, name: &str, id: Incarnation) -> Result<(), BrokerError> {
        follow::by_name(self, name, id).await
    }

    async fn keep_up(&self, hosted: &Hosted) -> Result<(), BrokerError> {
        follow::keep_up(self, hosted).await
    }

    fn pack(&self, staged: Vec<Staged>) -> Vec<Parcel> {
        staged.into_iter().map(|one| Parcel::of_staged(one, &self.queues)).collect()
    }

    fn unpack(&self, hosted: &Hosted, parcels: Vec<Parcel>) -> Result<Vec<Staged>, BrokerError> {
        parcels.into_iter().map(|parcel| parcel.unpack(hosted, &self.queues)).collect()
    }

    fn check_present(
        &self,
        hosted: &Hosted,
        staged: &[Staged],
    ) -> impl Future<Output = Result<(), BrokerError>> {
        loss::check_present(&self.store, hosted, staged)
    }

    fn check_room_to_wait(&self, hosted: &Hosted, staged: &[Staged]) -> Result<(), Exceeded> {
        waiting::check_room(self, hosted, staged)
    }

    fn due_after(&self, pause: Duration) -> String {
        self.queues.due_after(pause)
    }

    fn patience(&self) -> Option<Duration> {
        self.bucket.patience()
    }

    fn misses_bucket(&self) -> bool {
        self.bucket.away_for().is_some()
    }

    async fn prove_ownership(&self) -> Result<(), BrokerError> {
        self.bucket.prove_ownership().await
    }

    async fn first_run(
        &self,
        hosted: &Hosted,
        key: &IdempotencyKey,
    ) -> Result<Option<Box<FirstRun>>, BrokerError> {
        idempotency::first_run(self, hosted, key).await
    }

    fn store(
        &self,
        hosted: &Hosted,
        staged: Vec<Staged>,
        first_run: Option<Box<FirstRun>>,
    ) -> impl Future<Output = Result<(), BrokerError>> {
        writes::store(self, hosted, staged, first_run.map_or_else(Vec::new, |first_run| vec![*first_run]))
    }

    async fn store_once(
        self: &Arc<Self>,
        hosted: &Arc<Hosted>,
        messages: Vec<(Staged, Option<Once>)>,
    ) -> Result<Vec<Option<u128>>, BrokerError> {
        once::store(self, hosted, messages).await
    }

    async fn is_repeat(&self, hosted: &Hosted, name: Once) -> Result<bool, BrokerError> {
        once::is_repeat(self, hosted, name).await
    }

    fn append(
        &self,
        hosted: &Hosted,
        staged: Vec<Staged>,
    ) -> impl Future<Output = Result<Offset, BrokerError>> {
        writes::append(self, hosted, staged)
    }

    fn want_room(&self, hosted: &Hosted, bytes: Option<u64>) -> Option<u64> {
        room::want(self, hosted, bytes)
    }

    fn use_room(&self, hosted: &Hosted, staged: &[Staged]) -> bool {
        room::deduct(hosted, staged)
    }

    fn consume(
        &self,
        hosted: &Hosted,
        group: Option<&str>,
        request: Consume,
    ) -> impl Future<Output = Result<Vec<Delivery>, BrokerError>> {
        leases::consume(self, hosted, group, request)
    }

    async fn consume_runs(
        &self,
        hosted: &Hosted,
        group: Option<&str>,
        request: Consume,
        runs: Runs,
    ) -> Result<Vec<Delivery>, BrokerError> {
        leases::consume_runs(self, hosted, group, request, runs).await
    }

    async fn amend(
        &self,
        hosted: &Hosted,
        group: Option<&str>,
        (receipt, how): (Receipt, Amend),
        proof: Proof,
    ) -> Result<Amended, BrokerError> {
        leases::amend(self, hosted, group, receipt, how, proof).await
    }

    async fn purge(&self, hosted: &Hosted, group: Option<&str>) -> Result<(), BrokerError> {
        leases::purge(self, hosted, group).await
    }

    async fn backlog(&self, hosted: &Hosted, since_ms: Option<i64>) -> Result<Backlog, BrokerError> {
        leases::backlog(self, hosted, since_ms).await
    }

    fn is_at_limit(&self, hosted: &Hosted, group: Option<&str>) -> bool {
        leases::is_at_limit(self, hosted, group)
    }

    async fn dead_moved(&self, hosted: &Hosted) {
        self.queues.dead_moved(hosted.topic.id).await;
    }

    async fn pick(
        &self,
        hosted: &Hosted,
        partition: PartitionId,
        from: Offset,
        most: usize,
    ) -> Result<Vec<Delivery>, BrokerError> {
        match self.queues.pick(hosted.queue()?, partition, from, most).await {
            Ok(deliveries) => Ok(deliveries),
            Err(error) => Err(leases::failed(self, hosted, error).await),
        }
    }

    fn settle(
        &self,
        hosted: &Hosted,
        group: Option<&str>,
        receipt: Receipt,
        how: Settle,
    ) -> impl Future<Output = Result<(), BrokerError>> {
        leases::settle(self, hosted, group, receipt, how)
    }

    fn settle_each(
        &self,
        hosted: &Hosted,
        group: Option<&str>,
        receipts: &[Receipt],
        how: Settle,
    ) -> Result<Outcomes, BrokerError> {
        leases::settle_each(self, hosted, group, receipts, how)
    }

    async fn reject(
        &self,
        hosted: &Hosted,
        group: Option<&str>,
        receipts: &[Receipt],
        reason: &str,
    ) -> Result<Outcomes, BrokerError> {
        leases::reject(self, hosted, group, receipts, reason).await
    }

    async fn resume_leases(
        &self,
        hosted: &Hosted,
        group: Option<&str>,
        partition: PartitionId,
    ) -> Result<(), BrokerError> {
        leases::resume(self, hosted, group, partition).await
    }

    async fn consumes_stopped(&self) {
        self.queues.closed().await;
    }

    fn read(
        &self,
        hosted: &Hosted,
        partition: PartitionId,
        offset: Offset,
    ) -> impl Future<Output = Result<Replayed, BrokerError>> {
        reads::one(self, hosted, partition, offset)
    }

    fn read_run(&self, hosted: &Hosted, request: ReadRun) -> impl Future<Output = Result<Run, BrokerError>> {
        reads::run(self, hosted, request)
    }

    async fn offset_at(
        &self,
        hosted: &Hosted,
        partition: PartitionId,
        unix_ms: i64,
    ) -> Result<OffsetAt, BrokerError> {
        reads::offset_at(self, hosted, partition, unix_ms).await
    }

    async fn arrived(&self, hosted: &Hosted) {
        reads::arrived(self, hosted).await;
    }

    async fn end(&self, hosted: &Hosted, partition: PartitionId) -> Result<Offset, BrokerError> {
        reads::end(self, hosted, partition).await
    }

    async fn ends(&self, hosted: &Hosted) -> Result<Arc<[Offset]>, BrokerError> {
        reads::ends(self, hosted).await
    }

    async fn starts(&self, hosted: &Hosted, start: GroupStart) -> Result<Arc<[Offset]>, BrokerError> {
        reads::starts(self, hosted, start).await
    }

    async fn check_plugins(
        &self,
        given: GivenSettings,
        current: TopicSettings,
        by_admin: bool,
    ) -> Result<GivenSettings, BrokerError> {
        let plugins = Arc::clone(self.catalog.plugins());
        // Plugins may read files.
        blocking(move || plugins.check(given, &current, by_admin)).await?
    }

    async fn check_keys(&self, codec: Option<&Value>, topic: Option<&Topic>) -> Result<(), BrokerError> {
        let has_backlog = topic.is_some_and(|topic| !self.produce_logs.is_clear_of(topic.id));
        self.catalog.check_keys(codec, topic, has_backlog).await
    }

    async fn encode_probe(&self, codec: Option<Value>) -> Result<Option<Bytes>, BrokerError> {
        self.catalog.encode_probe(codec).await
    }

    async fn decode_probes(
        &self,
        codec: Option<Value>,
        probes: Vec<Bytes>,
    ) -> Result<Vec<Option<String>>, BrokerError> {
        self.catalog.decode_probes(codec, probes).await
    }

    async fn prepare(&self, name: &str, durability: Option<Durability>) -> Result<(), BrokerError> {
        directories::prepare(self, name, durability).await
    }

    async fn hold_retention(&self, topic: Incarnation) -> Linking {
        self.fanout.linking(topic)
    }

    async fn move_to_bucket(&self, topic: &Topic) -> Result<OwnedRwLockWriteGuard<()>, BrokerError> {
        durability::move_to_bucket(self, topic).await
    }

    async fn accept_loss(&self, hosted: &Hosted) -> Result<(), BrokerError> {
        loss::accept(self, hosted).await
    }

    async fn remove_files(self: &Arc<Self>, name: Arc<str>, id: Incarnation) -> Result<(), BrokerError> {
        directories::remove(self, name, id).await
    }

    async fn directories(&self) -> Result<Vec<TopicDirectory>, BrokerError> {
        directories::unused(self).await
    }

    async fn restored_record(&self, directory: &TopicDirectory) -> Result<Option<TopicRecord>, BrokerError> {
        directories::restored_record(self, directory).await
    }

    async fn adopt(&self, directory: &TopicDirectory, topic: &Topic) -> Result<(), BrokerError> {
        directories::adopt(self, directory, topic).await
    }

    async fn finish_adoption(
        self: &Arc<Self>,
        hosted: &Arc<Hosted>,
        is_restored: bool,
    ) -> Result<(), BrokerError> {
        directories::finish_adoption(self, hosted, is_restored).await
    }

    async fn stats(
        &self,
        hosted: &Hosted,
        only: Option<PartitionId>,
        group: Option<&str>,
    ) -> Result<Vec<PartitionReport>, BrokerError> {
        stats::partitions(self, hosted, only, group).await
    }

    async fn lags(&self, epochs: &[u64]) -> Vec<Lag> {
        stats::lags(self, epochs).await
    }

    async fn stored_bytes(&self, topics: Vec<Arc<Hosted>>) -> Option<u64> {
        stats::stored_bytes(self, topics).await
    }

    async fn partition_gauges(&self, reading: Duration) -> Vec<PartitionGauges> {
        self.partition_gauges.look(self, reading).await
    }

    async fn gauges(&self) -> Gauges {
        stats::gauges(self).await
    }

    async fn usage(&self) -> Usage {
        Usage { startup: self.startup.took(), files: self.data_dir.look(&self.runtime).await }
    }

    async fn readiness(&self) -> Readiness {
        health::readiness(self).await
    }

    fn snapshot(&self) -> narad_core::Result<Snapshot> {
        loss::require_no_missing(self)?;
        self.store.snapshot()
    }
}
