//! Schemas of topics: adds new versions, removes them, and checks payloads.
//!
//! Long work runs on the runtime's workers. All work on schemas together gets at most half of them. Compiled schemas
//! are kept in bounded memory.

use std::sync::{Arc, atomic::Ordering};

use bytes::Bytes;
use narad_meta::{MetaError, SchemaChange, SchemaVersion, Topic, TopicChange};
use narad_produce_log::Staged;
use narad_schema::{Checker, Schema};

use crate::{Broker, BrokerError, shard::catalog::TopicEntry};

/// The maximum number of versions of a topic's schema.
pub const MAX_SCHEMA_VERSIONS: u32 = 100;
/// The name of the worker group that runs schema work.
const GROUP: &str = "schemas";

impl Broker {
    /// Parses and checks a schema, if there is one.
    ///
    /// # Errors
    /// `Invalid`.
    pub(crate) async fn checked_schema(&self, text: Option<&str>) -> Result<Option<Schema>, BrokerError> {
        let Some(text) = text.map(str::to_owned) else { return Ok(None) };
        let schema = self.0.runtime.run_blocking(GROUP, move || Schema::new(&text)).await;
        schema.map(Some).map_err(|error| BrokerError::invalid("schema", error.to_string()))
    }

    /// Adds `text` to `change` as a new version of the schema of `topic`, unless it is the same as the current one.
    ///
    /// # Errors
    /// `Invalid`, which includes a schema that is not compatible with the current version; `SchemaConflict` if `base`
    /// is not the current version, or the topic has too many versions.
    pub(crate) async fn with_schema(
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
        let Some(new) = self.checked_schema(Some(text)).await? else { return Ok(change) };
        // If the schema was removed meanwhile, the metastore refuses the change.
        if let Some(current) = self.schema(topic, after).await? {
            if current.is_same(&new) {
                return Ok(change);
            }
            if after >= MAX_SCHEMA_VERSIONS {
                let reason = format!("the topic has {after} versions, and may have no more");
                return Err(BrokerError::SchemaConflict(reason));
            }
            let compared = new.clone();
            let compared = self.0.runtime.run_blocking(GROUP, move || compared.check_successor_of(&current));
            compared.await.map_err(|error| {
                BrokerError::invalid("schema", format!("incompatible with version {after} at {error}"))
            })?;
        }
        let schema = Some(SchemaChange { after, text: Arc::clone(new.text()) });
        Ok(TopicChange { schema, ..change })
    }

    /// Removes the schema of `topic` with all its versions, also from the children that have the same one. Does nothing
    /// if there is none.
    ///
    /// # Errors
    /// `NoTopic`; a failure of the metastore.
    pub(crate) async fn remove_schema(&self, topic: &Topic) -> Result<Topic, BrokerError> {
        loop {
            let current = self.0.catalog.same(topic).await?.topic.clone();
            if current.schema_version == 0 {
                return Ok(current);
            }
            let schema = Some(SchemaChange::removal(current.schema_version));
            let changed = self.change_topic(current, TopicChange { schema, ..TopicChange::default() }).await;
            if matches!(changed, Err(BrokerError::Meta(MetaError::SchemaMoved { .. }))) {
                continue;
            }
            // The next schema has the same version numbers. Even a change that failed may have taken effect.
            self.0.schema_removals.fetch_add(1, Ordering::SeqCst);
            let children = changed.as_ref().unwrap_or(topic).children.iter().map(|child| child.id);
            children.chain([topic.id]).for_each(|id| self.0.checkers.forget(id.get()));
            return changed;
        }
    }

    /// Returns the topic with every version of its schema, in order.
    pub(crate) async fn schema_versions_unchecked(
        &self,
        mut topic: Topic,
    ) -> Result<(Topic, Vec<SchemaVersion>), BrokerError> {
        let versions = self.0.catalog.meta().schemas(topic.id).await?;
        // A new version may have been added meanwhile.
        topic.schema_version = versions.last().map_or(0, |last| last.version);
        Ok((topic, versions))
    }

    /// Returns the current schema of `topic` as the client sent it.
    pub(crate) async fn current_schema_unchecked(
        &self,
        topic: &Topic,
    ) -> Result<Option<Arc<str>>, BrokerError> {
        if topic.schema_version == 0 {
            return Ok(None);
        }
        Ok(self.0.catalog.meta().schema(topic.id, topic.schema_version).await?)
    }

    /// Returns a version of the schema. `None` for version 0, and if the schema or its topic was removed meanwhile.
    async fn schema(&self, topic: &Topic, version: u32) -> Result<Option<Schema>, BrokerError> {
        let text = self.0.catalog.meta().schema(topic.id, version).await?;
        self.checked_schema(text.as_deref()).await
    }

    /// Returns the first of `staged` that the topic's schema refuses, and why. Messages that the fan-out copies are not
    /// checked, whether the child has its own schema or its parent's.
    ///
    /// # Errors
    /// A failure of the metastore.
    pub(crate) async fn refused_by_schema(
        &self,
        entry: &TopicEntry,
        staged: &[Staged],
    ) -> Result<Option<(usize, BrokerError)>, BrokerError> {
        let Some(checker) = self.checker(&entry.topic).await? else { return Ok(None) };
        let payloads = staged.iter().map(|message| &message.payload);
        let refused = if checker.is_quick(payloads.clone().map(Bytes::len).sum()) {
            first_refused(&checker, payloads)
        } else {
            let payloads: Vec<Bytes> = payloads.cloned().collect();
            self.0.runtime.run_blocking(GROUP, move || first_refused(&checker, &payloads)).await
        };
        Ok(refused.map(|(index, reason)| {
            entry.life.reject("schema", staged.len() as u64);
            let version = entry.topic.schema_version;
            let reason = format!("not what version {version} of the schema asks for: {reason}");
            (index, BrokerError::invalid("payload", reason))
        }))
    }

    async fn checker(&self, topic: &Topic) -> Result<Option<Arc<Checker>>, BrokerError> {
        let (id, version) = (topic.id.get(), topic.schema_version);
        if version == 0 {
            return Ok(None);
        }
        if let Some(checker) = self.0.checkers.get(id, version) {
            return Ok(Some(checker));
        }
        let removals = self.0.schema_removals.load(Ordering::SeqCst);
        let Some(schema) = self.schema(topic, version).await? else { return Ok(None) };
        let checker = self.0.runtime.run_blocking(GROUP, move || schema.checker()).await;
        let checker = Arc::new(checker.map_err(|error| BrokerError::invalid("schema", error.to_string()))?);
        self.0.checkers.put(id, version, &checker);
        if self.0.schema_removals.load(Ordering::SeqCst) != removals {
            // This may be the removed schema, which must not pass for a later one with its number.
            self.0.checkers.forget(id);
        }
        Ok(Some(checker))
    }
}

fn first_refused<'a>(
    checker: &Checker,
    payloads: impl IntoIterator<Item = &'a Bytes>,
) -> Option<(usize, String)> {
    payloads
        .into_iter()
        .enumerate()
        .find_map(|(index, payload)| checker.check(payload).err().map(|refusal| (index, refusal.to_string())))
}
