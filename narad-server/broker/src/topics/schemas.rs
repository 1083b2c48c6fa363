//! Schemas of topics: checks new versions, and checks payloads.
//!
//! Schemas are compiled on the runtime's workers, with at most half of them, and kept in bounded memory. A long check of
//! payloads runs on the threads that their producer gets for its requests.

use std::{cmp::Ordering, sync::Arc};

use crate::shard::Staged;
use bytes::Bytes;
use narad_core::{identity::Incarnation, internal::trace::step, runtime::Runtime};
use narad_meta::{SchemaChange, SchemaVersion, Topic, TopicChange};
use narad_schema::{Checker, Checkers, Schema};
use narad_security::quotas::Identity;

use super::TopicEntry;
use crate::{BrokerError, memory::Memory, nesting::tree_bytes, shard::Metadata};

/// The maximum number of versions of a topic's schema.
pub const MAX_SCHEMA_VERSIONS: u32 = 100;
/// The name of the worker group that runs schema work.
const GROUP: &str = "schemas";
/// The tree of a payload of this size fits into the memory of one thread.
const SMALL_TREE_BYTES: usize = 256 << 10;

/// The schemas of all topics.
pub(crate) struct Schemas {
    runtime: Runtime,
    meta: Metadata,
    memory: Memory,
    checkers: Checkers,
}

impl Schemas {
    pub(super) fn new(runtime: Runtime, meta: Metadata, memory: Memory) -> Self {
        Self { runtime, meta, memory, checkers: Checkers::default() }
    }

    /// Parses and checks a schema, if there is one.
    ///
    /// # Errors
    /// `Invalid`.
    pub(super) async fn parse(&self, text: Option<&str>) -> Result<Option<Schema>, BrokerError> {
        let Some(text) = text.map(str::to_owned) else { return Ok(None) };
        let schema = self.runtime.run_blocking(GROUP, move || Schema::new(&text)).await;
        schema.map(Some).map_err(|error| BrokerError::invalid("schema", error.to_string()))
    }

    /// Adds `text` to `change` as a new version of the schema of `topic`, unless it is the same as the current one.
    ///
    /// # Errors
    /// `Invalid`, which includes a schema that is not compatible with the current version; `SchemaConflict` if `base`
    /// is not the current version, or the topic has too many versions.
    pub(super) async fn add_to(
        &self,
        topic: &Topic,
        change: TopicChange,
        text: &str,
        base: Option<u32>,
    ) -> Result<TopicChange, BrokerError> {
        let after = topic.schema_version;
        if base.is_some_and(|base| base != after) {
            let reason = format!("schema_base_version is not the current version, which is {after}");
            return Err(BrokerError::SchemaConflict(reason));
        }
        let Some(new) = self.parse(Some(text)).await? else { return Ok(change) };
        // If the schema was removed meanwhile, the metastore refuses the change.
        if let Some(current) = self.schema(topic, after).await? {
            if current.is_same(&new) {
                return Ok(change);
            }
            self.check_successor(&new, current, after).await?;
        }
        let schema = Some(SchemaChange { after, text: Arc::clone(new.text()) });
        Ok(TopicChange { schema, ..change })
    }

    /// Returns `Equal` if `text` is `current`, `Less` if it is an earlier version of the schema of `topic`, and `Greater`
    /// if it can be the next one.
    ///
    /// # Errors
    /// As [`add_to`](Self::add_to).
    pub(super) async fn compare(
        &self,
        topic: &Topic,
        text: &str,
        current: Option<&str>,
    ) -> Result<Ordering, BrokerError> {
        let Some((new, current)) = self.parse(Some(text)).await?.zip(self.parse(current).await?) else {
            return Ok(Ordering::Greater);
        };
        if current.is_same(&new) {
            return Ok(Ordering::Equal);
        }
        for version in 1..topic.schema_version {
            if self.schema(topic, version).await?.is_some_and(|earlier| earlier.is_same(&new)) {
                return Ok(Ordering::Less);
            }
        }
        self.check_successor(&new, current, topic.schema_version).await.map(|()| Ordering::Greater)
    }

    /// Checks that `new` can follow `current`, which is version `after`.
    async fn check_successor(&self, new: &Schema, current: Schema, after: u32) -> Result<(), BrokerError> {
        if after >= MAX_SCHEMA_VERSIONS {
            let reason = format!("the topic has {after} versions, and may have no more");
            return Err(BrokerError::SchemaConflict(reason));
        }
        let new = new.clone();
        let compared = self.runtime.run_blocking(GROUP, move || new.check_successor_of(&current));
        compared.await.map_err(|error| {
            BrokerError::invalid("schema", format!("incompatible with version {after} at {error}"))
        })
    }

    /// Drops the compiled schema of a topic.
    pub(super) fn forget(&self, topic: Incarnation) {
        self.checkers.forget(topic.get());
    }

    /// Returns the topic with every version of its schema, in order.
    pub(crate) async fn versions(
        &self,
        mut topic: Topic,
    ) -> Result<(Topic, Vec<SchemaVersion>), BrokerError> {
        let versions = self.meta.schemas(topic.id).await?;
        // A new version may have been added meanwhile.
        topic.schema_version = versions.last().map_or(0, |last| last.version);
        Ok((topic, versions))
    }

    /// Returns the current schema of `topic` as the client sent it.
    pub(crate) async fn current(&self, topic: &Topic) -> Result<Option<Arc<str>>, BrokerError> {
        if topic.schema_version == 0 {
            return Ok(None);
        }
        Ok(self.meta.schema(topic.id, topic.schema_version).await?)
    }

    /// Returns a version of the schema. `None` for version 0, and if the schema or its topic was removed meanwhile.
    async fn schema(&self, topic: &Topic, version: u32) -> Result<Option<Schema>, BrokerError> {
        let text = self.meta.schema(topic.id, version).await?;
        self.parse(text.as_deref()).await
    }

    /// Returns the first of `staged` that the topic's schema refuses, and why. Messages that the fan-out copies are not
    /// checked, whether the child has its own schema or its parent's.
    ///
    /// # Errors
    /// A failure of the metastore.
    pub(crate) async fn refusal(
        &self,
        entry: &TopicEntry,
        staged: &[Staged],
        producer: &Identity,
    ) -> Result<Option<(usize, BrokerError)>, BrokerError> {
        if entry.topic.schema_version == 0 {
            return Ok(None);
        }
        let _step = step("schema");
        let Some(checker) = self.checker(entry).await? else { return Ok(None) };
        let payloads = staged.iter().map(|message| (!message.null_payload).then_some(&message.payload));
        let refused = if checker.are_quick(staged.len(), payloads.clone().flatten().map(Bytes::len).sum()) {
            first_refused(&checker, payloads)
        } else {
            let payloads = payloads.map(Option::<&Bytes>::cloned).collect();
            Box::pin(self.first_refused_apart(checker, payloads, producer)).await?
        };
        Ok(refused.map(|(index, reason)| {
            entry.life.reject("schema", staged.len() as u64);
            let version = entry.topic.schema_version;
            let reason = format!("not what version {version} of the schema asks for: {reason}");
            (index, BrokerError::invalid("payload", reason))
        }))
    }

    async fn first_refused_apart(
        &self,
        checker: Arc<Checker>,
        payloads: Vec<Option<Bytes>>,
        producer: &Identity,
    ) -> Result<Option<(usize, String)>, BrokerError> {
        let large = payloads.iter().enumerate().filter_map(|(index, payload)| {
            Some((index, payload.as_ref().filter(|payload| payload.len() > SMALL_TREE_BYTES)?.clone()))
        });
        let large: Vec<(usize, Bytes)> = large.collect();
        let mut largest = None;
        if !large.is_empty() {
            let find = move || large.iter().map(|(index, payload)| (tree_bytes(payload), *index)).max();
            largest = self.memory.compute(producer, find).await?;
        }
        let (tree, index) = largest.unwrap_or_default();
        // No JSON of up to 1 MiB comes to that.
        if tree > Memory::MOST_COMPUTED {
            let most = Memory::MOST_COMPUTED >> 20;
            return Ok(Some((
                index,
                format!("it has too many values: they would take more than {most} MiB of memory"),
            )));
        }
        let check = move || first_refused(&checker, payloads.iter().map(Option::as_ref));
        self.memory.compute_large(producer, tree, check).await
    }

    async fn checker(&self, entry: &TopicEntry) -> Result<Option<Arc<Checker>>, BrokerError> {
        match self.cached(&entry.topic) {
            None => Box::pin(self.compile(entry)).await,
            cached => Ok(cached),
        }
    }

    fn cached(&self, topic: &Topic) -> Option<Arc<Checker>> {
        // The schema's own number would not do: after a removal, which any node can make, the numbers begin again.
        self.checkers.get_at(topic.id.get(), topic.version)
    }

    async fn compile(&self, entry: &TopicEntry) -> Result<Option<Arc<Checker>>, BrokerError> {
        let topic = &entry.topic;
        let _alone = entry.compiling.lock().await;
        if let Some(checker) = self.cached(topic) {
            return Ok(Some(checker));
        }
        let Some(schema) = self.schema(topic, topic.schema_version).await? else { return Ok(None) };
        let checker = self.runtime.run_blocking(GROUP, move || schema.checker()).await;
        let checker = Arc::new(checker.map_err(|error| BrokerError::invalid("schema", error.to_string()))?);
        self.checkers.put_at(topic.id.get(), topic.version, &checker);
        Ok(Some(checker))
    }
}

/// No schema applies to a null payload, which is `None`.
fn first_refused<'a>(
    checker: &Checker,
    payloads: impl IntoIterator<Item = Option<&'a Bytes>>,
) -> Option<(usize, String)> {
    payloads.into_iter().enumerate().find_map(|(index, payload)| {
        checker.check(payload?).err().map(|refusal| (index, refusal.to_string()))
    })
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;
    use crate::{NewTopic, tests::start};

    #[tokio::test(flavor = "multi_thread")]
    async fn concurrent_produces_compile_a_schema_once() {
        let (broker, session) = start().await;
        let topic =
            NewTopic { name: "orders".to_owned(), schema: Some("{}".to_owned()), ..NewTopic::default() };
        session.create_topic(topic).await.unwrap();
        let entry = broker.0.topics.get("orders").await.unwrap();

        let checkers = join_all((0..32).map(|_| broker.0.topics.schemas.checker(&entry))).await;

        let checkers: Vec<_> = checkers.into_iter().map(|checker| checker.unwrap().unwrap()).collect();
        assert!(checkers.iter().all(|checker| Arc::ptr_eq(checker, &checkers[0])));
    }
}
