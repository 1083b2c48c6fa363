//! Chooses what a start changes in a topic that exists: the settings with which the file protects messages better.
//!
//! The broker must not serve without them, so one that cannot be made is an error. All other differences are only
//! reported, because the file may be older than an operator's change.

use std::{collections::BTreeMap, sync::Arc};

use narad_meta::{Topic, compaction_in};
use serde_json::{Map, Value};

use super::{Comparison, DeclaredTopic, Difference, Kind, given, retention::Retention};
use crate::{BrokerError, apply::ApplyError};

const NOT_COMPARABLE: &str = "the topic has another policy, and a start cannot tell which keeps messages longer; \
    give the file that policy, or start without the file and run narad apply";
const QUEUE_RETENTION: &str = "MessageRetentionPeriod";
/// These attributes of a queue protect its messages if they are turned on.
const QUEUE_PROTECTIONS: [&str; 3] = ["RedrivePolicy", "SqsManagedSseEnabled", "KmsMasterKeyId"];

impl Comparison<'_> {
    pub(super) async fn at_start(&self, topic: Arc<Topic>) -> Result<Difference, ApplyError> {
        let entry = self.entry;
        let safer = match &entry.kind {
            Kind::Topic(declared) => {
                let compare =
                    async { self.of_existing(&self.safer_part(declared, &topic).await?, &topic).await };
                compare.await.map_err(|error| entry.refused(error))?
            }
            Kind::Queue { attributes, .. } => {
                let attributes = self.safer_attributes(attributes, &topic).await?;
                self.of_queue(&attributes, &BTreeMap::new(), Some(Arc::clone(&topic))).await?
            }
        };
        let left = match self.with(Some(topic)).await {
            Ok(Difference { changed, left, .. }) => {
                let unmade =
                    changed.iter().filter(|one| safer.changed.iter().all(|made| made.key != one.key));
                unmade.map(|one| entry.left(one)).chain(left).collect()
            }
            Err(refusal) => vec![refusal.message],
        };
        Ok(Difference { left, ..safer })
    }

    /// Returns the part of `declared` that protects messages.
    async fn safer_part(
        &self,
        declared: &DeclaredTopic,
        topic: &Topic,
    ) -> Result<DeclaredTopic, BrokerError> {
        let current = &topic.settings;
        let mut safer = DeclaredTopic::default();
        let adds_dead_letter = current.dead_letter.is_none() && self.entry.dead_letter.is_some();
        for (key, value) in &declared.settings {
            let protects = match key.as_str() {
                "retention" | "retention_ms" => self.keeps_longer(topic, key, value).await?,
                "codec" => self.begins_to_encrypt(topic, value).await?,
                "durability" => value == "shared",
                "ordered" => value == true,
                "dead_letter" | "max_deliveries" => adds_dead_letter,
                _ => false,
            };
            if protects {
                safer.settings.insert(key.clone(), value.clone());
            }
        }
        if declared.table.applied_to(&topic.table).is_ok_and(|table| compaction_in(&table).is_none()) {
            safer.table = declared.table.clone();
        }
        if topic.schema_version == 0 {
            safer.schema.clone_from(&declared.schema);
        }
        if topic.parent.is_none() {
            safer.parent.clone_from(&declared.parent);
            safer.delay_ms = declared.delay_ms;
        }
        Ok(safer)
    }

    /// Returns true if `topic` would keep messages longer with this setting of its retention.
    async fn keeps_longer(&self, topic: &Topic, key: &str, value: &Value) -> Result<bool, BrokerError> {
        // The plugin of an unchanged policy may be missing. The broker then serves the other topics.
        if topic.settings.retention.as_ref() == Some(value) {
            return Ok(false);
        }
        let parts = self.session.parts();
        let setting = given(Map::from_iter([(key.to_owned(), value.clone())]))?;
        let wanted = parts.topics.settings_with(self.session.caller(), topic, setting).await?;
        let default = &parts.shards.common.settings.storage.retention;
        let current = Retention::of(&topic.settings, default);
        let wanted = Retention::of(&wanted, default);
        if current.keeps_all_of(wanted) {
            Ok(false)
        } else if wanted.keeps_all_of(current) {
            Ok(true)
        } else {
            Err(BrokerError::invalid("retention", NOT_COMPARABLE))
        }
    }

    async fn begins_to_encrypt(&self, topic: &Topic, codec: &Value) -> Result<bool, BrokerError> {
        let shards = &self.session.parts().shards;
        // A topic whose codec cannot be built stores nothing.
        let is_in_clear = matches!(shards.encrypts(topic.settings.codec.as_ref()).await, Ok(false));
        Ok(is_in_clear && shards.encrypts(Some(codec)).await?)
    }

    /// Returns the attributes of a queue that protect messages.
    async fn safer_attributes(
        &self,
        attributes: &BTreeMap<String, String>,
        topic: &Arc<Topic>,
    ) -> Result<BTreeMap<String, String>, ApplyError> {
        let entry = self.entry;
        let mut candidates = attributes.clone();
        candidates.retain(|key, _| key == QUEUE_RETENTION || QUEUE_PROTECTIONS.contains(&key.as_str()));
        let difference = self.of_queue(&candidates, &BTreeMap::new(), Some(Arc::clone(topic))).await?;
        let is_on = |value: &Value| value.as_str().is_some_and(|text| !text.is_empty() && text != "false");
        let seconds = |value: &Value| value.as_str().and_then(|text| text.parse::<u64>().ok());
        let mut safer = BTreeMap::new();
        for change in difference.changed {
            let protects = match (change.key.as_str(), seconds(&change.from)) {
                (QUEUE_RETENTION, Some(current)) => seconds(&change.to) > Some(current),
                (QUEUE_RETENTION, None) if change.from == "forever" => false,
                (QUEUE_RETENTION, None) => {
                    let reason = format!("queue {}: {QUEUE_RETENTION}: {NOT_COMPARABLE}", entry.name);
                    return Err(ApplyError::at(entry.line_of(QUEUE_RETENTION), reason));
                }
                _ => is_on(&change.to) && !is_on(&change.from),
            };
            if protects {
                safer.extend(candidates.remove_entry(&change.key));
            }
        }
        Ok(safer)
    }
}
