//! The error for a request beyond a quota.

use std::{fmt, sync::Arc, time::Duration};

/// The topic or user that has the quota.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Scope {
    /// A topic's quota.
    Topic(Arc<str>),
    /// A user's quota.
    User(Arc<str>),
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic(name) => write!(f, "topic {name}"),
            Self::User(name) => write!(f, "user {name}"),
        }
    }
}

/// A quota is used up. The request had no effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Exceeded {
    /// A rate limit was exceeded. Retry after `wait`.
    #[error("{scope}: {limit} is {most}; try again in {} s", whole_seconds(*wait))]
    Rate {
        /// The topic or user that has the quota.
        scope: Scope,
        /// The name of the limit.
        limit: &'static str,
        /// The limit.
        most: u64,
        /// How long until the next request passes.
        wait: Duration,
    },
    /// Too much would be stored.
    #[error(
        "{scope}: max_bytes is {most}, and {stored} are stored; wait until retention or compaction deletes messages, \
         shorten the retention, compact a topic that has a policy, or raise the limit"
    )]
    Storage {
        /// The topic or user that has the quota.
        scope: Scope,
        /// The limit.
        most: u64,
        /// The bytes currently stored.
        stored: u64,
    },
    /// A partition has as many delayed messages as it may.
    #[error(
        "topic {topic}: {most} messages wait in partition {partition} for their time; wait until some are due, or \
         use more partitions"
    )]
    Waiting {
        /// The topic.
        topic: Arc<str>,
        /// The partition.
        partition: u32,
        /// The limit.
        most: u64,
    },
    /// The user owns as many topics as it may.
    #[error("user {user}: max_topics is {most}; delete a topic, or ask an admin to raise the limit")]
    Topics {
        /// The user.
        user: Arc<str>,
        /// The limit.
        most: u64,
    },
}

impl Exceeded {
    /// Returns the metric label for a refused produce.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Rate { scope: Scope::Topic(_), .. } => "topic_rate",
            Self::Rate { scope: Scope::User(_), .. } => "user_rate",
            Self::Storage { scope: Scope::Topic(_), .. } => "topic_storage",
            Self::Storage { scope: Scope::User(_), .. } => "user_storage",
            Self::Waiting { .. } => "too_many_waiting",
            Self::Topics { .. } => "user_topics",
        }
    }

    /// Returns how long to wait before trying again; `None` if that does not help.
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Rate { wait, .. } => Some(Duration::from_secs(whole_seconds(*wait))),
            // Retention deletes whole segments, once a minute.
            Self::Storage { .. } => Some(Duration::from_secs(60)),
            Self::Waiting { .. } => Some(Duration::from_secs(1)),
            Self::Topics { .. } => None,
        }
    }
}

/// Rounds up, so that a client that waits this long passes.
pub(crate) fn whole_seconds(time: Duration) -> u64 {
    time.as_secs() + u64::from(time.subsec_nanos() > 0)
}
