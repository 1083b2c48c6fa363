//! Creates, reads, changes and deletes topics.

use std::time::Duration;

use serde_json::{Map, Value};

use crate::{
    Client, Error, ErrorKind,
    internal::{ClientError, model},
};

/// The settings of a new topic, or those to change. The broker has defaults for all, and checks their bounds.
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct TopicSettings(Map<String, Value>);

impl TopicSettings {
    /// Returns settings of which none is set.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the number of partitions. A change can only raise it.
    pub fn partitions(self, partitions: u32) -> Self {
        self.set("partitions", partitions)
    }

    /// Sets how long messages are kept. Zero keeps them for ever.
    pub fn retention(self, retention: Duration) -> Self {
        self.set("retention_ms", millis(retention))
    }

    /// Sets how long a lease lasts without a renewal. Only for a new topic.
    pub fn visibility_timeout(self, timeout: Duration) -> Self {
        self.set("visibility_timeout_ms", millis(timeout))
    }

    /// Gives consumers one message of a key at a time, in order. Only for a new topic.
    pub fn ordered(self, is_ordered: bool) -> Self {
        self.set("ordered", is_ordered)
    }

    /// Names the topic that takes rejected messages, and those that were delivered too often.
    pub fn dead_letter(self, topic: &str) -> Self {
        self.set("dead_letter", topic)
    }

    /// Sets after how many deliveries a message goes to the dead-letter topic.
    pub fn max_deliveries(self, deliveries: u32) -> Self {
        self.set("max_deliveries", deliveries)
    }

    /// Sets any field that the HTTP API has for a topic, such as `schema` or `compaction`.
    pub fn set(mut self, field: &str, value: impl Into<Value>) -> Self {
        self.0.insert(field.to_owned(), value.into());
        self
    }
}

/// Rounds up, because 0 would mean "for ever" or "the default".
fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

/// A topic, as the broker has described it.
#[derive(Debug)]
pub struct Topic(model::Topic);

impl Topic {
    /// Returns its name.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// Returns the number of its partitions.
    pub fn partitions(&self) -> u32 {
        self.0.partitions
    }

    /// Returns any field that the HTTP API has for a topic, such as `retention_ms`, `key_hash` or `partition_stats`.
    /// Returns `None` if it is absent, and for a `schema` that nests deeper than `serde_json` allows.
    pub fn get(&self, field: &str) -> Option<Value> {
        let topic = &self.0;
        match field {
            "name" => Some(topic.name.as_str().into()),
            "id" => Some(topic.id.as_str().into()),
            "partitions" => Some(topic.partitions.into()),
            "retention_ms" => Some(topic.retention_ms.into()),
            "visibility_timeout_ms" => Some(topic.visibility_timeout_ms.into()),
            "created_at" => Some(topic.created_at.clone().into()),
            "partition_stats" if !topic.partition_stats.is_empty() => {
                serde_json::to_value(&topic.partition_stats).ok()
            }
            "schema" => serde_json::from_str(topic.schema.as_ref()?.get()).ok(),
            _ => topic.rest.get(field).cloned(),
        }
    }
}

impl Client {
    /// Creates a topic.
    ///
    /// # Errors
    /// `Conflict` if the name is taken, and `Invalid` for a wrong name or setting.
    pub async fn create_topic(&self, name: &str, settings: TopicSettings) -> Result<Topic, Error> {
        let fields = settings.set("name", name).0;
        self.change(|| self.api.create_topic(&fields)).await.map(Topic)
    }

    /// Creates a topic unless it exists. A topic that exists keeps its settings.
    ///
    /// # Errors
    /// `Invalid` for a wrong name or setting. `Conflict` if another topic's name differs only in letter case.
    pub async fn ensure_topic(&self, name: &str, settings: TopicSettings) -> Result<Topic, Error> {
        let fields = settings.set("name", name).0;
        let (created, _) = self.retry().run(|| self.api.create_topic(&fields)).await;
        match created.map_err(Error::of_write) {
            // A user without the right to create topics can still use one that exists.
            Err(refusal) if matches!(refusal.kind(), ErrorKind::Conflict | ErrorKind::Denied) => {
                let found = self.topic(name).await;
                found.map_err(|error| if error.kind() == ErrorKind::Unavailable { error } else { refusal })
            }
            created => created.map(Topic),
        }
    }

    /// Returns a topic, with the figures of its partitions.
    ///
    /// # Errors
    /// `NotFound` if there is no such topic.
    pub async fn topic(&self, name: &str) -> Result<Topic, Error> {
        self.retry().run(|| self.api.topic(name, None)).await.0.map(Topic).map_err(Error::of_read)
    }

    /// Returns all topics that the user can see, sorted by name.
    ///
    /// # Errors
    /// `Denied` for a wrong login.
    pub async fn topics(&self) -> Result<Vec<Topic>, Error> {
        let topics = self.retry().run(|| self.api.all_topics()).await.0.map_err(Error::of_read)?;
        Ok(topics.into_iter().map(Topic).collect())
    }

    /// Changes the settings that are set in `settings`.
    ///
    /// # Errors
    /// `NotFound` if there is no such topic, and `Invalid` for a wrong or a fixed setting.
    pub async fn change_topic(&self, name: &str, settings: TopicSettings) -> Result<Topic, Error> {
        self.change(|| self.api.edit_topic(name, &settings.0)).await.map(Topic)
    }

    /// Deletes a topic with all its messages.
    ///
    /// # Errors
    /// `NotFound` if there is no such topic.
    pub async fn delete_topic(&self, name: &str) -> Result<(), Error> {
        self.change(|| self.api.delete_topic(name)).await
    }

    /// Repeats `call` only while no attempt can have been carried out. A repeat would be refused for the first one's work.
    pub(crate) async fn change<T, F: Future<Output = Result<T, ClientError>>>(
        &self,
        call: impl Fn() -> F,
    ) -> Result<T, Error> {
        let attempt = || async {
            match call().await {
                Err(error) if !error.outcome_is_unknown() => Err(error),
                ended => Ok(ended),
            }
        };
        self.retry().run(attempt).await.0.flatten().map_err(Error::of_write)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deep_schema_hides_no_other_field() {
        let fields = r#""name":"t","id":"i","partitions":1,"retention_ms":2,"visibility_timeout_ms":3,"created_at":4,"ordered":true"#;
        let schema = format!("{}true{}", r#"{"not":"#.repeat(200), "}".repeat(200));

        let topic = Topic(serde_json::from_str(&format!(r#"{{{fields},"schema":{schema}}}"#)).unwrap());

        for (field, value) in serde_json::from_str::<Map<_, _>>(&format!("{{{fields}}}")).unwrap() {
            assert_eq!(topic.get(&field), Some(value));
        }
    }
}
