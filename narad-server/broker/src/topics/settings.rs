//! Checks the settings that a caller gives a topic, and fills in the defaults.

use std::sync::Arc;

use narad_core::{identity::Incarnation, internal::check_topic_name};
use narad_meta::{
    Durability, GivenSettings, Topic, TopicChange, TopicName, TopicSettings, check_visibility_timeout,
    checked_retention,
};
use narad_security::Caller;

use super::{Planned, TopicEdit, Topics};
use crate::{BrokerError, routing::calls, settings::BrokerSettings};

impl Topics {
    pub(super) fn configuration(&self) -> &BrokerSettings {
        &self.shards.common.settings
    }

    /// Returns a topic with the settings in `given`, and with the defaults for the others. Does not store it.
    ///
    /// # Errors
    /// `TopicName`, `Invalid`.
    pub(super) async fn new_topic(
        &self,
        caller: &Caller,
        id: Incarnation,
        name: &str,
        given: GivenSettings,
    ) -> Result<Topic, BrokerError> {
        let is_retention_default = !given.names_retention();
        let mut settings = self.configuration().topic.settings();
        let given = self.checked(caller, given, &settings).await?;
        let valid = TopicName::new(name).map_err(|_| BrokerError::TopicName(name.to_owned()))?;
        check_topic_name(name).map_err(|error| BrokerError::invalid("name", error.to_string()))?;
        let durability = self.checked_durability(None, given.durability)?;
        settings.set(GivenSettings { durability, ..given });
        // The defaults may come from a program that did not check them.
        self.check_partitions(settings.partitions)?;
        checked_retention(settings.retention_ms)?;
        check_visibility_timeout(settings.visibility_timeout_ms)?;
        let mut topic = Topic::new(valid, id, settings, self.runtime.clock().unix_ms());
        topic.owner = caller.name().cloned();
        topic.is_retention_default = Some(is_retention_default);
        Ok(topic)
    }

    /// Checks `edit`, and returns it as a change of `topic`.
    pub(super) async fn change_of(
        &self,
        caller: &Caller,
        topic: &Topic,
        edit: &TopicEdit,
        planned: &Planned,
    ) -> Result<TopicChange, BrokerError> {
        let given = edit.settings.clone();
        if given.visibility_timeout_ms.is_some() {
            return Err(BrokerError::invalid("visibility_timeout_ms", "fixed when the topic is created"));
        }
        if given.ordered.is_some() {
            return Err(BrokerError::invalid("ordered", "fixed when the topic is created"));
        }
        if given.partitions.is_some() && topic.settings.ordered {
            let reason =
                format!("topic {} keeps the order of each key, so it keeps its partitions", topic.name);
            return Err(BrokerError::invalid("partitions", reason));
        }
        if given.partitions.is_some() && topic.is_compacted() {
            let reason = format!(
                "topic {} is compacted, and a key in another partition would not replace its old value",
                topic.name
            );
            return Err(BrokerError::invalid("partitions", reason));
        }
        self.check_dead_letter(caller, &topic.name, &given, &topic.settings, None, planned).await?;
        if let Some(partitions) = given.partitions.map(u32::from) {
            self.check_partitions(partitions)?;
            if partitions <= topic.settings.partitions {
                let reason = format!("they only grow, and {} has {}", topic.name, topic.settings.partitions);
                return Err(BrokerError::invalid("partitions", reason));
            }
        }
        let durability = self.checked_durability(Some(topic), given.durability)?;
        let given = GivenSettings { durability, ..given };
        let mut change = TopicChange::from(self.checked(caller, given, &topic.settings).await?);
        let codec = change.settings.codec.as_ref().or(topic.settings.codec.as_ref());
        // More partitions need the check too: a shard that is new to the topic has no frames, and would accept any key.
        if codec != topic.settings.codec.as_ref()
            || change.settings.partitions.is_some()
                && self.shards.is_node()
                && self.shards.encrypts(codec).await?
        {
            calls::changes::check_keys(&self.shards, codec, Some(topic)).await?;
        }
        let mut changed = topic.clone();
        changed.settings.set(change.settings.clone());
        self.check_encrypted_links(caller, &changed, Some(topic), planned).await?;
        if change.settings.codec.is_some() {
            change.default_codec = Some(self.configuration().storage.codec.clone());
        }
        match &edit.schema {
            Some(text) => self.schemas.add_to(topic, change, text, edit.schema_base_version).await,
            None if edit.schema_base_version.is_some() => {
                Err(BrokerError::invalid("schema_base_version", "there is no schema to go with it"))
            }
            None if change.is_empty() => Err(BrokerError::invalid("body", "nothing to change")),
            None => Ok(change),
        }
    }

    /// Checks the settings of a request and returns them as the topic stores them. `current` holds its present
    /// settings.
    pub(super) async fn checked(
        &self,
        caller: &Caller,
        given: GivenSettings,
        current: &TopicSettings,
    ) -> Result<GivenSettings, BrokerError> {
        let given = given.with_defaults(&self.configuration().topic.settings());
        calls::changes::check_plugins(&self.shards, given, current.clone(), caller.is_admin()).await
    }

    fn check_partitions(&self, partitions: u32) -> Result<(), BrokerError> {
        let most = self.configuration().topic.max_partitions;
        if (1..=most).contains(&partitions) {
            return Ok(());
        }
        Err(BrokerError::invalid("partitions", format!("1 to {most}, not {partitions}")))
    }

    /// Returns the durability that a topic gets.
    ///
    /// # Errors
    /// `Invalid` if it needs a bucket and there is none; `InBucket`.
    pub(super) fn checked_durability(
        &self,
        topic: Option<&Topic>,
        given: Option<Durability>,
    ) -> Result<Option<Durability>, BrokerError> {
        let has_bucket = self.shards.has_bucket();
        match (given, topic) {
            (Some(Durability::Shared), _) if !has_bucket => Err(BrokerError::invalid(
                "durability",
                "shared needs a broker with a bucket: narad serve --bucket URL",
            )),
            // If a bucket is configured later, the topic is stored in it.
            _ if !has_bucket => Ok(None),
            (Some(Durability::Local), Some(topic)) if !topic.settings.is_local() => {
                Err(BrokerError::InBucket(Arc::clone(&topic.name)))
            }
            (None, None) => Ok(Some(self.configuration().storage.durability)),
            (given, _) => Ok(given),
        }
    }
}
