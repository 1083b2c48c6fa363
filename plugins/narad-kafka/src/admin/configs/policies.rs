//! Narad's policies of retention and compaction, as far as Kafka's settings can express them.

use narad_broker::{GivenSettings, Topic, UpTo};
use narad_core::units::{duration, size};
use serde_json::{Value, json};

use super::{
    entry::invalid,
    keys::{MAX_LAG, MIN_LAG, RETENTION_MS, TOMBSTONE_LIFE},
};
use crate::fault::Result;

/// The compaction policy that `compact` stands for.
pub(super) const LATEST: &str = "latest";
/// The policy that removes a key only after its tombstone. To Kafka's clients, that is no compaction.
pub(super) const TOMBSTONES: &str = "tombstones";
/// Kafka's setting for each key of these two policies.
pub(super) const DELAYS: [(&str, &str); 3] =
    [(TOMBSTONE_LIFE, "tombstone_life"), (MIN_LAG, "min_delay"), (MAX_LAG, "max_delay")];

const HOUR_MS: u64 = 3_600_000;
/// The longest time of a policy. Clients write the largest number for "never".
pub(super) const LONGEST_MS: u64 = 10 * 365 * 24 * HOUR_MS;

/// When a partition's oldest records are deleted. `None` is no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Retention {
    pub(super) ms: Option<u64>,
    pub(super) bytes: Option<u64>,
}

impl Retention {
    /// Returns `None` if the topic has a policy that Kafka's settings cannot express.
    pub(super) fn of(topic: &Topic) -> Option<Self> {
        match &topic.settings.retention {
            Some(policy) => Self::of_policy(policy, topic.settings.partitions),
            None => Some(Self::by_age(topic.settings.retention_ms)),
        }
    }

    /// Returns the limits that hold whatever else a policy deletes, such as the age beside `consumed`.
    pub(super) fn limits(topic: &Topic) -> Self {
        let policy = topic.settings.retention.as_ref();
        policy.map(|policy| Self::limits_of(policy, topic.settings.partitions)).unwrap_or_default()
    }

    fn limits_of(policy: &Value, partitions: u32) -> Self {
        if name(policy) != Some("any") {
            return Self::of_policy(policy, partitions).unwrap_or_default();
        }
        let parts = policy.get("of").and_then(Value::as_array).into_iter().flatten();
        parts.map(|part| Self::limits_of(part, partitions)).fold(Self::default(), Self::and)
    }

    fn and(self, other: Self) -> Self {
        Self { ms: least(self.ms, other.ms), bytes: least(self.bytes, other.bytes) }
    }

    pub(super) fn by_age(retention_ms: u64) -> Self {
        Self { ms: Some(retention_ms).filter(|ms| *ms > 0), bytes: None }
    }

    fn of_policy(policy: &Value, partitions: u32) -> Option<Self> {
        let bytes = |key| policy.get(key).and_then(|value| number(value, |text| size::parse(text).ok()));
        match name(policy)? {
            "forever" => Some(Self::default()),
            "age" => Some(Self::by_age(policy.get("retention_ms")?.as_u64()?)),
            "size" => {
                let share = bytes("topic_max").and_then(|all| all.checked_div(partitions.into()));
                Some(Self { ms: None, bytes: least(bytes("max"), share).or(bytes("min")) })
            }
            "any" => {
                policy.get("of")?.as_array()?.iter().try_fold(Self::default(), |all, policy| {
                    Some(all.and(Self::of_policy(policy, partitions)?))
                })
            }
            _ => None,
        }
    }

    /// Returns the settings that give a topic this retention. `sizes` are policies that stand for its bytes already.
    pub(super) fn settings(self, sizes: &[Value]) -> Result<GivenSettings> {
        let mut settings = GivenSettings::default();
        let size = match sizes {
            [] => json!({ "name": "size", "min": self.bytes }),
            [size] => size.clone(),
            _ => json!({ "name": "any", "of": sizes }),
        };
        let age = json!({ "name": "age", "retention_ms": self.ms });
        match (self.ms, self.bytes) {
            // `retention_ms` refuses less than an hour, because users of `/v1` might mean seconds.
            (Some(..HOUR_MS), None) => settings.retention = Some(json!({ "name": "any", "of": [age] })),
            (ms, None) => {
                let ms = UpTo::new(ms.unwrap_or(0)).map_err(|error| invalid(RETENTION_MS, error))?;
                settings.retention_ms = Some(ms);
            }
            (None, Some(_)) => settings.retention = Some(size),
            (Some(_), Some(_)) => settings.retention = Some(json!({ "name": "any", "of": [age, size] })),
        }
        Ok(settings)
    }
}

/// Returns the parts of a retention policy that limit the size. They can have a limit for the whole topic.
pub(super) fn sizes(policy: &Value) -> Vec<Value> {
    if name(policy) == Some("size") {
        return vec![policy.clone()];
    }
    policy.get("of").and_then(Value::as_array).into_iter().flatten().flat_map(sizes).collect()
}

/// Returns the name of a policy, which is a text or an object.
pub(super) fn name(policy: &Value) -> Option<&str> {
    policy.get("name").unwrap_or(policy).as_str()
}

/// Returns a key of a compaction policy in milliseconds, if the policy sets it.
pub(super) fn delay_ms(policy: &Value, key: &str) -> Option<u64> {
    number(policy.get(key)?, |text| duration::parse(text).ok()?.as_millis().try_into().ok())
}

fn number(value: &Value, parse: impl Fn(&str) -> Option<u64>) -> Option<u64> {
    value.as_u64().or_else(|| parse(value.as_str()?))
}

fn least(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    one.into_iter().chain(other).min()
}
