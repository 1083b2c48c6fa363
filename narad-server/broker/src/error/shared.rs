//! Gives the failure of one commit to each of the requests that have shared it.

use std::sync::Arc;

use super::BrokerError;

impl BrokerError {
    /// Returns a copy. A rare error becomes `Remote`, with the same text and kind.
    pub(crate) fn shared(&self) -> Self {
        match self {
            Self::InDoubt(why) => Self::InDoubt(why.clone()),
            Self::Away(why) => Self::Away(why.clone()),
            Self::NoTopic(topic) => Self::NoTopic(topic.clone()),
            Self::Missing(topic) => Self::Missing(Arc::clone(topic)),
            Self::Journal(error) => Self::Journal(error.clone()),
            Self::Storage(error) => Self::Storage(error.clone()),
            Self::Unconfirmed => Self::Unconfirmed,
            Self::ReplicaAway => Self::ReplicaAway,
            Self::Overloaded => Self::Overloaded,
            Self::DiskFull => Self::DiskFull,
            Self::ShuttingDown => Self::ShuttingDown,
            other => {
                Self::Remote { text: other.to_string(), kind: other.kind(), retry_after: other.retry_after() }
            }
        }
    }
}
