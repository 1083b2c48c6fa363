//! Asks the process that has shard 0 about the restore of a topic.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    BrokerError,
    link::wire::Ping,
    routing::{At, Call, Served, Shards, TAKEOVER, answered},
};

/// A topic to be restored.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NewRestore {
    /// The URL of the backup, or its directory on the machine of a single broker.
    pub from: String,
    /// The topic's name in the backup.
    pub topic: String,
    /// The name of a copy.
    pub new_name: Option<String>,
}

/// The status of a restore.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RestoreReport {
    /// Its id.
    pub id: String,
    /// The name that the topic gets.
    pub topic: String,
    /// `None` while it runs. Then the segments that were damaged in the backup, or why it has failed. Only the
    /// process that has finished it knows those segments.
    pub outcome: Option<Result<Option<Vec<String>>, String>>,
}

/// Like [`first`](Shards::first), but waits while a move has paused the shard.
pub(crate) async fn first_when_open(shards: &Arc<Shards>) -> Result<Arc<Served>, BrokerError> {
    shards.call(0, Ping {}, TAKEOVER).await?;
    shards.first()
}

/// For shard 0. Once a restore is done, the caller knows its topic.
#[derive(Serialize, Deserialize)]
pub(crate) struct AskRestore {
    pub(crate) id: String,
}

impl Call for AskRestore {
    const NAME: &'static str = "restore";
    type Answer = RestoreReport;

    async fn run(self, at: &At) -> Result<RestoreReport, BrokerError> {
        let upper = at.shards.upper()?;
        upper.restore_report(&at.served, &self.id).await
    }
}

answered!(AskRestore);
