//! The changes that a copy passes to the leader, and their answers, as JSON.

use std::sync::Arc;

use serde::{Serialize, de::DeserializeOwned};

use crate::{MetaError, MetaStore, RedbMetaStore, change::failed};

impl RedbMetaStore {
    /// Makes a change that a [`MetaCopy`](super::MetaCopy) has passed on, and returns the answer for it.
    ///
    /// # Errors
    /// The bytes are no change.
    pub async fn answer(&self, change: &[u8]) -> Result<Vec<u8>, MetaError> {
        let outcome = self.make_change(decode(change)?).await;
        // These errors describe the leader's file. A copy must not take them for its own.
        encode(&outcome.map_err(|error| match error {
            MetaError::CannotOpen { .. } | MetaError::Closed => {
                MetaError::Unavailable { source: Arc::new(error) }
            }
            MetaError::Unreadable { .. } | MetaError::UnreadableUser { .. } => {
                MetaError::Failed { source: Arc::new(error) }
            }
            other => other,
        }))
    }
}

pub(super) fn encode(value: &impl Serialize) -> Result<Vec<u8>, MetaError> {
    serde_json::to_vec(value).map_err(failed)
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, MetaError> {
    serde_json::from_slice(bytes).map_err(failed)
}
