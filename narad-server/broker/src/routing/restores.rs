//! Takes the restore of a topic to the process that has shard 0.

use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use narad_security::internal::Login;
use serde::{Deserialize, Serialize};

use super::{
    Served, Shards,
    call::{At, Call, TAKEOVER},
};
use crate::BrokerError;

/// A topic to be restored.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NewRestore {
    /// The URL of the backup, or its directory on the machine of a single broker.
    pub from: String,
    /// The topic's name in the backup.
    pub topic: String,
    /// The name of a copy, which gets an id of its own.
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

/// What an admin asks of shard 0.
#[derive(Serialize, Deserialize)]
pub(crate) enum RestoreCall {
    /// Begins a restore for this caller.
    Begin(Box<Login>, NewRestore),
    /// Asks for the restore with this id.
    Report(String),
}

/// Runs restores. That needs the layers above this one.
pub(crate) trait Restorer: Send + Sync {
    fn answer(
        self: Arc<Self>,
        first: Arc<Served>,
        call: RestoreCall,
    ) -> BoxFuture<'static, Result<RestoreReport, BrokerError>>;
}

impl Shards {
    /// A second call has no effect.
    pub(crate) fn set_restorer(&self, restorer: Weak<dyn Restorer>) {
        _ = self.restorer.set(restorer);
    }

    /// Passes `call` to the [`Restorer`] of shard 0. Once a restore is done, this process knows its topic.
    pub(crate) async fn restore(self: &Arc<Self>, call: RestoreCall) -> Result<RestoreReport, BrokerError> {
        self.call(0, call, TAKEOVER).await
    }
}

impl Call for RestoreCall {
    const NAME: &'static str = "restore";
    const CAN_REPEAT: bool = false;
    type Answer = RestoreReport;

    async fn run(self, at: &At) -> Result<RestoreReport, BrokerError> {
        let starting = || BrokerError::Away("the leader is starting".to_owned());
        let restorer = at.shards.restorer.get().and_then(Weak::upgrade).ok_or_else(starting)?;
        restorer.answer(Arc::clone(&at.served), self).await
    }
}
