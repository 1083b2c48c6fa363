//! Where a new consumer group begins.

use std::time::{SystemTime, UNIX_EPOCH};

/// Where a new consumer group begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Start {
    /// With the oldest message that is stored.
    Earliest,
    /// With the next message that is produced.
    Latest,
    /// With the first message that was committed at or after this time.
    Time(SystemTime),
}

impl Start {
    /// Returns the value of the parameter `start`.
    pub(crate) fn parameter(self) -> String {
        match self {
            Self::Earliest => "earliest".to_owned(),
            Self::Latest => "latest".to_owned(),
            Self::Time(time) => unix_ms(time).to_string(),
        }
    }
}

/// Returns 0 for a time before 1970.
pub(crate) fn unix_ms(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}
