//! The limits of a user: what they mean and their bounds.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{MAX_QUOTA, UpTo, record::is_zero};

type Quota = UpTo<MAX_QUOTA>;

/// The limits that a user has. 0 means no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct UserLimits {
    /// The most bytes that the user produces in a second, to all topics together. Counted separately, also the most that it
    /// consumes.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_bytes_per_second: u64,
    /// The most messages that the user produces in a second, counted like the bytes.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_messages_per_second: u64,
    /// The most topics that the user owns.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_topics: u64,
    /// The most bytes that the topics of the user store.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_bytes: u64,
}

/// The limits in a request. Those that are missing stay as they are. 0 removes a limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GivenUserLimits {
    /// The most bytes that the user produces in a second, to all topics together. Counted separately, also the most that it
    /// consumes.
    pub max_bytes_per_second: Option<Quota>,
    /// The most messages that the user produces in a second, counted like the bytes.
    pub max_messages_per_second: Option<Quota>,
    /// The most topics that the user owns.
    pub max_topics: Option<Quota>,
    /// The most bytes that the topics of the user store.
    pub max_bytes: Option<Quota>,
}

impl UserLimits {
    /// Returns true if nothing is limited.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Applies the limits in `given`.
    pub fn set(&mut self, given: GivenUserLimits) {
        // No `..`, so that a new limit causes a compile error here.
        let GivenUserLimits { max_bytes_per_second, max_messages_per_second, max_topics, max_bytes } = given;
        for (limit, given) in [
            (&mut self.max_bytes_per_second, max_bytes_per_second),
            (&mut self.max_messages_per_second, max_messages_per_second),
            (&mut self.max_topics, max_topics),
            (&mut self.max_bytes, max_bytes),
        ] {
            *limit = given.map_or(*limit, u64::from);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_given_stays_and_zero_removes() {
        let mut limits = UserLimits { max_topics: 5, max_bytes: 7, ..UserLimits::default() };

        limits.set(serde_json::from_str(r#"{"max_bytes": 0, "max_messages_per_second": 9}"#).unwrap());

        let expected = UserLimits { max_topics: 5, max_messages_per_second: 9, ..UserLimits::default() };
        assert_eq!(limits, expected);
        assert!(serde_json::from_str::<GivenUserLimits>(r#"{"max_topic": 1}"#).is_err());
    }
}
