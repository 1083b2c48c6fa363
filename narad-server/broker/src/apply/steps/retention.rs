//! Says whether one retention keeps every message that another one keeps.

use narad_core::{log::SEGMENT_BYTES, units::size};
use narad_meta::TopicSettings;
use serde_json::Value;

/// Stands for a limit that is not set.
const NO_LIMIT: u64 = u64::MAX;

/// A topic's retention policy, or a part of it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Retention<'a> {
    policy: &'a Value,
    /// The argument of `age`, if that is the whole policy.
    retention_ms: Option<u64>,
}

impl<'a> Retention<'a> {
    /// Returns the retention of a topic. `default` is the policy of topics that have none of their own.
    pub(super) fn of(settings: &'a TopicSettings, default: &'a Value) -> Self {
        let policy = settings.retention.as_ref().unwrap_or(default);
        Self { policy, retention_ms: (name(policy) == "age").then_some(settings.retention_ms) }
    }

    /// Returns true if this keeps each message that `other` keeps, and false if it does not or that is unknown.
    pub(super) fn keeps_all_of(self, other: Self) -> bool {
        if self == other || self.age() == Some(NO_LIMIT) {
            return true;
        }
        match (name(self.policy), name(other.policy)) {
            // `any` deletes a message when one of its parts does, and `all` when each part does.
            ("any", _) => self.parts().all(|part| part.keeps_all_of(other)),
            (_, "all") => other.parts().all(|part| self.keeps_all_of(part)),
            ("all", _) if self.parts().any(|part| part.keeps_all_of(other)) => true,
            (_, "any") => other.parts().any(|part| self.keeps_all_of(part)),
            ("age", "age") => is_at_least(self.age(), other.age()),
            ("size", "size") => {
                // `max` can keep a segment less than it says, and `min` never does.
                let loses_floor = other.policy.get("min").is_some() && self.policy.get("min").is_none();
                let slack = if loses_floor { SEGMENT_BYTES } else { 0 };
                is_at_least(self.bytes("max"), other.bytes("max").map(|bytes| bytes.saturating_add(slack)))
                    && is_at_least(self.bytes("topic_max"), other.bytes("topic_max"))
            }
            _ => false,
        }
    }

    fn parts(self) -> impl Iterator<Item = Self> {
        let parts = self.policy.get("of").and_then(Value::as_array);
        parts.into_iter().flatten().map(|policy| Self { policy, retention_ms: None })
    }

    /// Returns the age at which messages are deleted, in milliseconds, if nothing else counts.
    fn age(self) -> Option<u64> {
        match name(self.policy) {
            "forever" => Some(NO_LIMIT),
            "age" => {
                let ms = self.retention_ms.or_else(|| self.policy.get("retention_ms")?.as_u64())?;
                Some(if ms == 0 { NO_LIMIT } else { ms })
            }
            _ => None,
        }
    }

    fn bytes(self, key: &str) -> Option<u64> {
        // `min` deletes at the same size as `max`, and keeps at most one segment more.
        match self.policy.get(key).or_else(|| self.policy.get("min").filter(|_| key == "max")) {
            None => Some(NO_LIMIT),
            Some(Value::String(text)) => size::parse(text).ok(),
            Some(number) => number.as_u64(),
        }
    }
}

fn name(policy: &Value) -> &str {
    policy.get("name").unwrap_or(policy).as_str().unwrap_or_default()
}

fn is_at_least(limit: Option<u64>, other: Option<u64>) -> bool {
    limit.zip(other).is_some_and(|(limit, other)| limit >= other)
}
