//! Takes the marker of a transaction to the coordinator of an offset group.

use serde::{Deserialize, Serialize};

use crate::{
    BrokerError,
    routing::{At, Call, answered},
    shard::Outcome,
};

/// Applies or drops the pending positions of a transaction.
#[derive(Serialize, Deserialize)]
pub(crate) struct EndPending {
    /// The coordinated name of the group.
    pub(crate) name: String,
    pub(crate) producer: u64,
    pub(crate) number: u64,
    pub(crate) outcome: Outcome,
}

impl Call for EndPending {
    const NAME: &'static str = "end_pending_positions";
    const NEEDS_PARTITIONS: bool = false;
    type Answer = ();

    async fn run(self, at: &At) -> Result<(), BrokerError> {
        let now_ms = at.shards.runtime.clock().unix_ms();
        at.served
            .tenure
            .tables
            .end_pending(self.name, (self.producer, self.number), self.outcome, now_ms)
            .await
    }
}

answered!(EndPending);
