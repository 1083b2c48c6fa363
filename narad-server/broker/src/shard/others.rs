//! What a shard needs from the other shards of its broker.

use std::sync::{Arc, OnceLock, Weak};

use futures_util::future::BoxFuture;
use narad_meta::{Group, Topic};

use super::Parcel;
use crate::BrokerError;

/// The other shards, wherever they are.
pub(crate) trait OtherShards: Send + Sync {
    /// Appends copies to one partition of a child topic.
    fn copy(self: Arc<Self>, child: &Topic, copies: Vec<Parcel>) -> BoxFuture<'_, Result<(), BrokerError>>;

    /// Returns when a shard of `topic` has last seen `group` in use, in Unix milliseconds. Fails if one does not answer.
    fn certain_last_use<'a>(
        self: Arc<Self>,
        topic: &'a Topic,
        group: &'a Group,
    ) -> BoxFuture<'a, Result<Option<i64>, BrokerError>>;

    /// Returns true if this is a node that does not reach its leader.
    fn misses_leader(&self) -> bool;

    /// Returns true if every node that may take a shard over reads its parked messages.
    fn know_parked_messages(&self) -> bool;

    /// Returns true if this is a node, and every node that may take a shard over reads its unreported facts.
    fn know_unreported(&self) -> bool;

    /// Waits until the metadata here have every change that was made before this call.
    fn confirm_metadata(self: Arc<Self>) -> BoxFuture<'static, Result<(), BrokerError>>;
}

/// The way to the other shards. It is set after the first shard has opened.
#[derive(Default)]
pub(crate) struct Others(OnceLock<Weak<dyn OtherShards>>);

impl Others {
    pub(crate) fn set(&self, others: Weak<dyn OtherShards>) {
        // A second call has no effect.
        _ = self.0.set(others);
    }

    pub(super) fn get(&self) -> Result<Arc<dyn OtherShards>, BrokerError> {
        let others = self.0.get().and_then(Weak::upgrade);
        others.ok_or_else(|| BrokerError::Away("the other shards are not open".to_owned()))
    }
}
