//! How the produce logs and the fan-out find their partitions in the catalog.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use narad_core::{
    format::Record,
    identity::{Incarnation, PartitionId},
    log::Log,
    store::TopicSpec,
};
use narad_produce_log::{
    ThreadLender,
    partitions::{Lookup, Partitions},
};
use tokio::sync::futures::OwnedNotified;

use super::{Catalog, unavailable};
use crate::{
    BrokerError,
    shard::{Hosted, Parcel, repeats::note_logs},
};

impl Catalog {
    /// Returns true if it is certain that the incarnation `id` of a topic does not exist.
    async fn is_gone(&self, name: &str, id: Incarnation) -> Result<bool, BrokerError> {
        self.confirm_metadata().await?;
        Ok(self.meta.topic(name).await?.is_none_or(|topic| topic.id != id))
    }

    /// Returns a cached topic. `None` with a notifier, a bucket or children, because it then always counts as read.
    fn unless_always_read(&self, topic: &str, id: Incarnation) -> Option<Arc<Hosted>> {
        // With leisure, a bucket would store the longer produce log in its checkpoints.
        if self.readers.has_notifier || self.runtime.disk().replica().is_some() {
            return None;
        }
        self.cached(topic, id).filter(|cached| cached.topic.children.is_empty())
    }
}

#[async_trait]
impl Partitions for Catalog {
    async fn topic(&self, name: &str, id: Incarnation) -> Lookup<Arc<TopicSpec>> {
        match self.find(name).await {
            Ok(Some(entry)) if entry.topic.id == id => match entry.spec() {
                Ok(spec) => Lookup::Here(Arc::clone(spec)),
                Err(error) => Lookup::Unavailable(unavailable(error)),
            },
            // The cache may be older than the metastore, and the caller drops records on this answer. So ask the
            // metastore itself.
            Ok(_) => match Box::pin(self.is_gone(name, id)).await {
                Ok(true) => Lookup::Gone,
                Ok(false) => Lookup::Unavailable(unavailable("the metadata are changing")),
                Err(error) => Lookup::Unavailable(unavailable(error)),
            },
            Err(error) => Lookup::Unavailable(unavailable(error)),
        }
    }

    async fn partition(&self, topic: &str, id: Incarnation, partition: PartitionId) -> Lookup<Log> {
        if id == note_logs::ID {
            return note_logs::open_for_commit(&self.runtime, &self.store, topic)
                .await
                .map_or_else(Lookup::Unavailable, Lookup::Here);
        }
        let spec = match Partitions::topic(self, topic, id).await {
            Lookup::Here(spec) => spec,
            Lookup::Gone => return Lookup::Gone,
            Lookup::Unavailable(error) => return Lookup::Unavailable(error),
        };
        let opened = async {
            let log = self.store.log_async(&spec, partition).await?;
            self.cut_readers(&spec, partition, &log).await?;
            self.before_commit(&spec, partition, &log).await?;
            Ok(log)
        };
        match opened.await {
            Ok(log) => Lookup::Here(log),
            // A delete makes a running open fail.
            Err(_) if matches!(Partitions::topic(self, topic, id).await, Lookup::Gone) => Lookup::Gone,
            Err(error) => Lookup::Unavailable(error),
        }
    }

    async fn found_at_open(&self, topic: &str, id: Incarnation, partition: PartitionId) -> Lookup<Log> {
        if id == note_logs::ID {
            return self.partition(topic, id, partition).await;
        }
        // The readers are cut before the first commit. Their coordinators may lie in this very shard.
        match Partitions::topic(self, topic, id).await {
            Lookup::Here(spec) => {
                self.store.log_async(&spec, partition).await.map_or_else(Lookup::Unavailable, Lookup::Here)
            }
            Lookup::Gone => Lookup::Gone,
            Lookup::Unavailable(error) => Lookup::Unavailable(error),
        }
    }

    fn open_log(&self, topic: &str, id: Incarnation, partition: PartitionId) -> Option<Log> {
        let entry = self.cached(topic, id).filter(|entry| entry.has_cut_readers(partition))?;
        let log = self.store.opened(entry.spec().ok()?, partition)?;
        // Otherwise the caller uses `partition`, which first records that the partition has messages.
        entry.history.of(partition).covers(log.next_offset()).then_some(log)
    }

    fn count(&self, topic: &str, id: Incarnation) -> u32 {
        let cached = self.entries.get(topic).filter(|cached| cached.topic.id == id);
        cached.map_or(0, |cached| cached.topic.settings.partitions)
    }

    fn is_here(&self, topic: &str, id: Incarnation, partition: PartitionId) -> bool {
        self.cached(topic, id).is_some_and(|cached| self.is_here(&cached.topic, partition))
    }

    fn leisure(&self, topic: &str, id: Incarnation) -> Duration {
        self.unless_always_read(topic, id).map_or(Duration::ZERO, |cached| cached.state.demand.give_leisure())
    }

    fn busy_until(&self, topic: &str, id: Incarnation) -> Option<OwnedNotified> {
        self.unless_always_read(topic, id)?.state.demand.busy_until()
    }

    fn thread_lender(&self) -> Option<&Arc<ThreadLender>> {
        self.common.thread_lender.get()
    }

    fn is_compacted(&self, topic: &str, id: Incarnation) -> bool {
        self.entries.get(topic).is_some_and(|cached| cached.topic.id == id && cached.is_compacted)
    }

    fn is_read(&self, topic: &str, id: Incarnation) -> bool {
        self.cached(topic, id).is_some_and(|cached| cached.state.demand.is_read())
    }

    fn of_key(&self, topic: &TopicSpec, key: &[u8], partitions: u32) -> PartitionId {
        match self.entries.get(&*topic.name) {
            Some(cached) => cached.homes.partition(key, partitions),
            // It is deleted, and takes no copy.
            None => PartitionId(0),
        }
    }

    async fn copy_elsewhere(
        &self,
        topic: &TopicSpec,
        partition: PartitionId,
        records: &[&Record],
    ) -> Lookup<()> {
        let copy = async {
            let child = self.cached(&topic.name, topic.incarnation);
            let child = child.ok_or_else(|| BrokerError::NoTopic(topic.name.to_string()))?;
            let copies =
                records.iter().map(|record| Parcel::of_record(record, partition, &self.readers.queues));
            self.common.others.get()?.copy(&child.topic, copies.collect()).await
        };
        copy.await.map_or_else(|error| Lookup::Unavailable(unavailable(error)), Lookup::Here)
    }
}
