//! The changes that a copy passes to the leader, and their answers, as JSON.

use std::sync::Arc;

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;

use crate::{LinkRefusal, MetaError, MetaStore, RedbMetaStore, change::failed};

impl RedbMetaStore {
    /// Makes a change that a [`MetaCopy`](super::MetaCopy) has passed on, and returns the answer for it.
    ///
    /// # Errors
    /// The bytes are no change.
    pub async fn answer(&self, change: &[u8]) -> Result<Vec<u8>, MetaError> {
        let outcome = self.make_change(decode(change)?).await;
        encode(&outcome.map_err(Refusal::from))
    }
}

/// Reads what [`RedbMetaStore::answer`] has returned.
pub(super) fn read_answer(bytes: &[u8]) -> Result<Value, MetaError> {
    Ok(decode::<Result<Value, Refusal>>(bytes)??)
}

pub(super) fn encode(value: &impl Serialize) -> Result<Vec<u8>, MetaError> {
    serde_json::to_vec(value).map_err(failed)
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, MetaError> {
    serde_json::from_slice(bytes).map_err(failed)
}

/// A [`MetaError`] on its way. Errors from below keep only their text.
#[derive(Serialize, Deserialize)]
enum Refusal {
    Exists(Arc<str>, Arc<str>),
    NotFound(String),
    UserExists(String),
    NoUser(String),
    UserChanged(String),
    SchemaMoved(String, u32),
    TooManyGroups(String),
    NotLinked(String),
    Link(LinkRefusal),
    DiskFull(String),
    Unavailable(String),
    Failed(String),
}

impl From<MetaError> for Refusal {
    fn from(error: MetaError) -> Self {
        match error {
            MetaError::Exists { existing, wanted } => Self::Exists(existing, wanted),
            MetaError::NotFound { name } => Self::NotFound(name),
            MetaError::UserExists { name } => Self::UserExists(name),
            MetaError::NoUser { name } => Self::NoUser(name),
            MetaError::UserChanged { name } => Self::UserChanged(name),
            MetaError::SchemaMoved { name, current } => Self::SchemaMoved(name, current),
            MetaError::TooManyGroups { topic } => Self::TooManyGroups(topic),
            MetaError::NotLinked { child } => Self::NotLinked(child),
            MetaError::Link(refusal) => Self::Link(refusal),
            MetaError::DiskFull { source } => Self::DiskFull(source.to_string()),
            MetaError::Unavailable { source } => Self::Unavailable(source.to_string()),
            MetaError::Failed { source } => Self::Failed(source.to_string()),
            MetaError::CannotOpen { .. } | MetaError::Closed => Self::Unavailable(error.to_string()),
            MetaError::Unreadable { .. } | MetaError::UnreadableUser { .. } => {
                Self::Failed(error.to_string())
            }
        }
    }
}

impl From<Refusal> for MetaError {
    fn from(refusal: Refusal) -> Self {
        let source = |text: String| Arc::from(Box::<dyn std::error::Error + Send + Sync>::from(text));
        match refusal {
            Refusal::Exists(existing, wanted) => Self::Exists { existing, wanted },
            Refusal::NotFound(name) => Self::NotFound { name },
            Refusal::UserExists(name) => Self::UserExists { name },
            Refusal::NoUser(name) => Self::NoUser { name },
            Refusal::UserChanged(name) => Self::UserChanged { name },
            Refusal::SchemaMoved(name, current) => Self::SchemaMoved { name, current },
            Refusal::TooManyGroups(topic) => Self::TooManyGroups { topic },
            Refusal::NotLinked(child) => Self::NotLinked { child },
            Refusal::Link(refusal) => Self::Link(refusal),
            Refusal::DiskFull(text) => Self::DiskFull { source: source(text) },
            Refusal::Unavailable(text) => Self::Unavailable { source: source(text) },
            Refusal::Failed(text) => Self::Failed { source: source(text) },
        }
    }
}
