//! Changes in a cluster that has a node of 6e924cd7. This file goes with the last upgrade from that release.
//!
//! Such a node runs a change itself, under locks that it holds at the leader, and as the leader it runs no change for
//! others. So while one is a member, every node does as it does.

use std::sync::{Arc, Once};

use super::{
    Shards,
    holds::{Held, Lock},
};
use crate::{BrokerError, shard::OtherShards};

impl Shards {
    /// Fails while a node could show the header of a sequence to consumers, or copy it to other topics.
    pub(crate) fn check_takes_sequences(&self) -> Result<(), BrokerError> {
        const REASON: &str = "idempotent producers must wait until all nodes are upgraded from 6e924cd7";
        static TOLD: Once = Once::new();
        if !self.has_old_nodes() {
            return Ok(());
        }
        // Most clients try again without showing the reason.
        TOLD.call_once(|| tracing::warn!("{REASON}"));
        Err(BrokerError::Away(REASON.to_owned()))
    }

    /// Returns true if this node must run a change itself. It then has the leader's users and topics.
    pub(crate) async fn changes_beside_old_nodes(self: &Arc<Self>) -> Result<bool, BrokerError> {
        if !self.has_old_nodes() {
            return Ok(false);
        }
        Arc::clone(self).confirm_metadata().await.map(|()| true)
    }

    /// Takes a lock of the leader for a change that runs at this node.
    pub(super) async fn lock_beside_old_nodes(self: &Arc<Self>, lock: Lock) -> Result<Held, BrokerError> {
        self.hold_at_leader(lock).await
    }

    /// Keeps the changes that run at other nodes from creating topics and tokens, and from changing the routes between
    /// topics. The leader takes it too: such a change can outlast the last old node.
    pub(crate) async fn hold_routes(self: &Arc<Self>) -> Result<Held, BrokerError> {
        if self.is_node() { self.lock(Lock::Routes).await } else { Ok(Held::default()) }
    }
}
