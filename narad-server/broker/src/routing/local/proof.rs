//! Keeps a local shard that was forgotten from accepting messages, although its node has old metadata.
//!
//! Only a shard that no member announces can be forgotten. So a node is safe while it has been a member without a break
//! since it last caught up with the leader. Otherwise it asks the leader before a call, and again after a write.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use narad_meta::is_local_shard;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::{
    BrokerError,
    routing::{
        Shards,
        call::{At, Call, HAND_OVER},
    },
};

impl At {
    /// Runs `call`, unless this is a local shard that may have been forgotten.
    pub(in crate::routing) async fn run<C: Call>(&self, call: C) -> Result<C::Answer, BrokerError> {
        let local =
            self.shard().role().number().filter(|&shard| is_local_shard(shard) && call.needs_partitions());
        if let Some(shard) = local {
            self.shards.check_not_forgotten(shard).await?;
        }
        let answer = call.run(self).await?;
        if let Some(shard) = local.filter(|_| !C::CAN_REPEAT) {
            let checked = self.shards.check_not_forgotten(shard).await;
            checked.map_err(|error| BrokerError::InDoubt(format!("it may have been done: {error}")))?;
        }
        Ok(answer)
    }
}

impl Shards {
    /// Fails unless it is certain that `shard` was not forgotten before this call. Boxed, because it makes a call itself.
    pub(super) fn check_not_forgotten(
        self: &Arc<Self>,
        shard: u32,
    ) -> BoxFuture<'_, Result<(), BrokerError>> {
        Box::pin(async move {
            let Some(node) = &self.node else { return Ok(()) };
            let (membership, name) = (node.cluster.membership(), self.node_id());
            if membership.is_none() || *self.local.confirmed.lock() != membership {
                let catch_up =
                    async { self.reach(self.call(0, Version {}, HAND_OVER).await?, HAND_OVER).await };
                if !matches!(timeout(HAND_OVER, catch_up).await, Ok(Ok(()))) {
                    return Err(BrokerError::Away(format!(
                        "node {name} cannot tell whether it still has its local partitions: the leader does not answer"
                    )));
                }
                *self.local.confirmed.lock() = membership;
            }
            if self.known().await?.is_forgotten(shard) {
                return Err(BrokerError::Away(format!("the local partitions of node {name} were given up")));
            }
            Ok(())
        })
    }
}

/// Returns the leader's version of the metadata. It writes nothing to the bucket.
#[derive(Serialize, Deserialize)]
pub(in crate::routing) struct Version {}

impl Call for Version {
    const NAME: &'static str = "metadata_version";
    type Answer = u64;

    fn needs_partitions(&self) -> bool {
        false
    }

    async fn run(self, at: &At) -> Result<u64, BrokerError> {
        at.check_proof()?;
        Ok(*at.shard().metadata().version().borrow())
    }
}
