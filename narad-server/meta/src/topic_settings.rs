//! The settings of a topic: what they mean, their bounds and their defaults.
//!
//! [`TopicSettings`] is what a topic has, and [`GivenSettings`] is what a request asks for. Records, requests and
//! answers have these fields.

use std::sync::Arc;

use narad_core::units::duration::shown;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{UpTo, record::is_zero};

/// The upper bound on partitions per topic, in any configuration.
pub const MAX_PARTITIONS: u32 = 1000;
/// The shortest retention, except 0 (forever): an hour, in milliseconds.
pub const MIN_RETENTION_MS: u64 = 3_600_000;
/// The shortest lease (`visibility_timeout_ms`), in milliseconds.
pub const MIN_VISIBILITY_TIMEOUT_MS: u64 = 1;
/// The longest duration in a topic's settings: ten years, in milliseconds.
pub const MAX_TOPIC_MS: u64 = 10 * 365 * 24 * 3_600_000;
/// The highest cap on the leases of a partition, and on its messages acked out of order.
pub const MAX_CAP: u32 = 1_000_000;

/// The upper bound on a quota of bytes, messages or topics. JSON numbers up to it are exact in every client.
pub const MAX_QUOTA: u64 = 1 << 53;

/// The upper bound on `max_deliveries`.
const MAX_DELIVERIES: u64 = 1000;

type Cap = UpTo<{ MAX_CAP as u64 }>;
type Quota = UpTo<MAX_QUOTA>;

/// What survives the loss of the machine, if the broker has a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Durability {
    /// Every accepted message: the bucket has it.
    Shared,
    /// Nothing: the messages are only on the local disk.
    Local,
}

/// The settings that a topic has. A record from before a setting existed gets the default of that setting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct TopicSettings {
    /// The number of partitions. It can only grow.
    pub partitions: u32,
    /// How long messages are kept, in milliseconds. 0 keeps them forever, or as long as `retention` says.
    pub retention_ms: u64,
    /// The topic's own retention policy. `retention_ms` is then the argument of `age`, or 0 for another policy.
    #[schemars(with = "Option<PluginSpec>")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention: Option<Value>,
    /// The topic's own codec for new messages.
    #[schemars(with = "Option<PluginSpec>")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub codec: Option<Value>,
    /// How long a lease lasts, in milliseconds. Fixed when the topic is created.
    pub visibility_timeout_ms: u64,
    /// The maximum number of concurrent leases per partition.
    pub max_in_flight_per_partition: u32,
    /// How many messages can be acked behind one that keeps failing before `/readyz` names it. The partition goes on.
    pub max_acked_ahead_per_partition: u32,
    /// Missing if the broker had no bucket when the topic was created. With a bucket, the topic then counts as `shared`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub durability: Option<Durability>,
    /// The topic that gets messages after `max_deliveries`, and those that consumers reject.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letter: Option<Arc<str>>,
    /// How often a message is delivered to a group before it goes to the dead-letter topic. Missing if there is no
    /// limit.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_deliveries: u32,
    /// True if a group gets one message of a key at a time, in order. Fixed when the topic is created.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ordered: bool,
    /// The maximum bytes per second that the topic accepts. Missing if there is no limit.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_bytes_per_second: u64,
    /// The maximum messages per second that the topic accepts. Missing if there is no limit.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_messages_per_second: u64,
    /// The most bytes that all partitions together store. Beyond it, the topic accepts no messages. Missing without a limit.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_bytes: u64,
}

impl Default for TopicSettings {
    fn default() -> Self {
        Self {
            partitions: 3,
            retention_ms: 7 * 24 * 3_600_000,
            retention: None,
            codec: None,
            visibility_timeout_ms: 30_000,
            max_in_flight_per_partition: 1024,
            max_acked_ahead_per_partition: 1024,
            durability: None,
            dead_letter: None,
            max_deliveries: 0,
            ordered: false,
            max_bytes_per_second: 0,
            max_messages_per_second: 0,
            max_bytes: 0,
        }
    }
}

/// The settings in a request. Those that are missing stay as they are, or get their defaults in a new topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GivenSettings {
    /// 0 means the default. For an adopted directory, that is the number in its record.
    pub partitions: Option<UpTo<{ MAX_PARTITIONS as u64 }>>,
    /// 0 keeps messages forever.
    #[schemars(extend("not" = {"exclusiveMinimum": 0, "exclusiveMaximum": MIN_RETENTION_MS}))]
    pub retention_ms: Option<UpTo<MAX_TOPIC_MS>>,
    /// A retention policy, instead of `retention_ms`.
    #[schemars(with = "Option<PluginSpec>")]
    pub retention: Option<Value>,
    /// The codec for new messages, instead of the server's. Older messages stay readable.
    #[schemars(with = "Option<PluginSpec>")]
    pub codec: Option<Value>,
    /// 0 means the default.
    pub visibility_timeout_ms: Option<UpTo<MAX_TOPIC_MS>>,
    /// 0 means the default.
    pub max_in_flight_per_partition: Option<Cap>,
    /// 0 means the default.
    pub max_acked_ahead_per_partition: Option<Cap>,
    /// Where the messages are kept. A topic can move to the bucket, and not back.
    pub durability: Option<Durability>,
    /// The topic that gets messages after `max_deliveries`, and those that consumers reject. An empty name removes both
    /// this setting and `max_deliveries`.
    #[schemars(with = "Option<String>")]
    pub dead_letter: Option<Arc<str>>,
    /// How often a message is delivered to a group before it goes to the dead-letter topic. 0 means no limit.
    pub max_deliveries: Option<UpTo<MAX_DELIVERIES>>,
    /// True if a group gets one message of a key at a time, in order.
    pub ordered: Option<bool>,
    /// The maximum bytes per second that the topic accepts. 0 means no limit.
    pub max_bytes_per_second: Option<Quota>,
    /// The maximum messages per second that the topic accepts. 0 means no limit.
    pub max_messages_per_second: Option<Quota>,
    /// The most bytes that all partitions together store. Beyond it, the topic accepts no messages. 0 means no limit.
    pub max_bytes: Option<Quota>,
}

impl GivenSettings {
    /// Returns true if it has `retention_ms` or `retention`.
    pub fn names_retention(&self) -> bool {
        self.retention_ms.is_some() || self.retention.is_some()
    }

    /// Replaces each 0 that means the default.
    #[must_use]
    pub fn with_defaults(mut self, defaults: &TopicSettings) -> Self {
        replace_zero(&mut self.partitions, defaults.partitions);
        replace_zero(&mut self.visibility_timeout_ms, defaults.visibility_timeout_ms);
        replace_zero(&mut self.max_in_flight_per_partition, defaults.max_in_flight_per_partition);
        replace_zero(&mut self.max_acked_ahead_per_partition, defaults.max_acked_ahead_per_partition);
        self
    }
}

fn replace_zero<const MOST: u64>(given: &mut Option<UpTo<MOST>>, default: impl Into<u64>) {
    if *given == Some(UpTo::ZERO) {
        // A default beyond the bounds counts as not given.
        *given = UpTo::new(default.into()).ok();
    }
}

impl TopicSettings {
    /// Returns true if the topic is stored only on the local disk, not in a bucket.
    pub fn is_local(&self) -> bool {
        self.durability == Some(Durability::Local)
    }

    /// Applies the settings in `given`. `retention_ms` and `retention` replace each other.
    pub fn set(&mut self, given: GivenSettings) {
        // No `..`, so that a new setting causes a compile error here.
        let GivenSettings {
            partitions,
            retention_ms,
            retention,
            codec,
            visibility_timeout_ms,
            max_in_flight_per_partition,
            max_acked_ahead_per_partition,
            durability,
            dead_letter,
            max_deliveries,
            ordered,
            max_bytes_per_second,
            max_messages_per_second,
            max_bytes,
        } = given;
        if retention_ms.is_some() || retention.is_some() {
            self.retention_ms = retention_ms.map_or(0, u64::from);
            self.retention = retention;
        }
        if codec.is_some() {
            self.codec = codec;
        }
        self.durability = durability.or(self.durability);
        if let Some(name) = dead_letter {
            self.dead_letter = Some(name).filter(|name| !name.is_empty());
        }
        replace(&mut self.max_deliveries, max_deliveries);
        if self.dead_letter.is_none() {
            self.max_deliveries = 0;
        }
        self.ordered = ordered.unwrap_or(self.ordered);
        replace(&mut self.max_bytes_per_second, max_bytes_per_second);
        replace(&mut self.max_messages_per_second, max_messages_per_second);
        replace(&mut self.max_bytes, max_bytes);
        replace(&mut self.partitions, partitions);
        replace(&mut self.visibility_timeout_ms, visibility_timeout_ms);
        replace(&mut self.max_in_flight_per_partition, max_in_flight_per_partition);
        replace(&mut self.max_acked_ahead_per_partition, max_acked_ahead_per_partition);
    }
}

/// A setting is outside its bounds.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{setting}: {reason}")]
pub struct OutOfBounds {
    /// The name of the setting.
    pub setting: &'static str,
    /// The bounds and the value.
    pub reason: String,
}

/// Checks `retention_ms`.
///
/// # Errors
/// It is outside its bounds.
pub fn checked_retention(ms: u64) -> Result<UpTo<MAX_TOPIC_MS>, OutOfBounds> {
    match UpTo::new(ms) {
        Ok(retention) if ms == 0 || ms >= MIN_RETENTION_MS => Ok(retention),
        _ => Err(OutOfBounds {
            setting: "retention_ms",
            reason: format!("0 (forever), or {}, not {ms}", range(MIN_RETENTION_MS)),
        }),
    }
}

/// Checks `visibility_timeout_ms`.
///
/// # Errors
/// It is outside its bounds.
pub fn check_visibility_timeout(ms: u64) -> Result<(), OutOfBounds> {
    if (MIN_VISIBILITY_TIMEOUT_MS..=MAX_TOPIC_MS).contains(&ms) {
        return Ok(());
    }
    let reason = format!("{}, not {ms}", range(MIN_VISIBILITY_TIMEOUT_MS));
    Err(OutOfBounds { setting: "visibility_timeout_ms", reason })
}

fn range(least: u64) -> String {
    format!("{least} ({}) to {MAX_TOPIC_MS} ({})", shown(least), shown(MAX_TOPIC_MS))
}

fn replace<T>(setting: &mut T, given: Option<impl Into<T>>) {
    if let Some(value) = given {
        *setting = value.into();
    }
}

/// A plugin: its name, or an object with `name` and the plugin's own keys.
#[derive(JsonSchema)]
#[schemars(untagged)]
#[expect(dead_code, reason = "it is what schemas say of a value that the registry reads")]
enum PluginSpec {
    Name(String),
    Configured(Configured),
}

#[derive(JsonSchema)]
#[expect(dead_code, reason = "as above")]
struct Configured {
    name: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zero_is_the_default_except_for_the_retention() {
        let zeros = r#"{"partitions": 0, "retention_ms": 0, "visibility_timeout_ms": 0,
            "max_in_flight_per_partition": 0, "max_acked_ahead_per_partition": 0}"#;
        let given: GivenSettings = serde_json::from_str(zeros).unwrap();
        let defaults =
            TopicSettings { partitions: 5, max_in_flight_per_partition: 7, ..TopicSettings::default() };

        let mut settings =
            TopicSettings { partitions: 1, visibility_timeout_ms: 1, ..TopicSettings::default() };
        settings.set(given.with_defaults(&defaults));

        assert_eq!(settings, TopicSettings { retention_ms: 0, ..defaults });
    }

    #[test]
    fn what_is_not_given_stays() {
        let before = TopicSettings { codec: Some("zstd".into()), partitions: 9, ..TopicSettings::default() };

        let mut settings = before.clone();
        settings.set(GivenSettings::default());

        assert_eq!(settings, before);
    }
}
