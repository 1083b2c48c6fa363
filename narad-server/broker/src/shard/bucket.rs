//! Waits for the replica of the data directory, such as a bucket. Except for local topics, the broker acknowledges
//! nothing until the replica has it.

use std::time::Duration;

use tokio::{sync::MutexGuard, time::timeout};

use crate::{Broker, BrokerError, tasks::run_to_completion};

/// How long a request waits for the replica.
const PATIENCE: Duration = Duration::from_secs(10);
/// If the replica has not responded for this long, new requests wait before they change anything.
pub(crate) const AWAY: Duration = Duration::from_secs(1);

impl Broker {
    /// Waits while the replica does not answer.
    ///
    /// # Errors
    /// `ReplicaAway`: nothing was changed.
    pub(crate) async fn wait_for_replica(&self) -> Result<(), BrokerError> {
        match self.0.runtime.disk().replica() {
            Some(replica) if replica.away_for() >= AWAY => {
                self.settled().await.map_err(|_| BrokerError::ReplicaAway)
            }
            _ => Ok(()),
        }
    }

    /// Waits until the replica has everything that was done before this call.
    ///
    /// # Errors
    /// `Unconfirmed`: it may get there later, or never.
    pub(crate) async fn settled(&self) -> Result<(), BrokerError> {
        let Some(replica) = self.0.runtime.disk().replica() else { return Ok(()) };
        match timeout(PATIENCE, replica.settled()).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(BrokerError::Unconfirmed),
        }
    }

    /// Takes the lock for changes of topics and of the routes between them.
    ///
    /// # Errors
    /// `ReplicaAway`. Each caller in line for the lock would wait for the replica anew.
    pub(crate) async fn lock_routes(&self) -> Result<MutexGuard<'_, ()>, BrokerError> {
        let routes = self.0.routes.lock().await;
        match self.0.runtime.disk().replica() {
            Some(replica) if replica.away_for() >= PATIENCE / 2 => Err(BrokerError::ReplicaAway),
            _ => Ok(routes),
        }
    }

    /// Runs `work`, which can wait for the replica, for at most `PATIENCE` times `steps`.
    ///
    /// # Errors
    /// `Unconfirmed`: `work` was dropped, and what it has begun may be done later.
    pub(crate) async fn in_time<T>(
        &self,
        steps: u32,
        work: impl Future<Output = T>,
    ) -> Result<T, BrokerError> {
        if self.0.runtime.disk().replica().is_none() {
            return Ok(work.await);
        }
        timeout(PATIENCE * steps, work).await.map_err(|_| BrokerError::Unconfirmed)
    }

    /// Waits for the replica to respond, then runs `work`, a change of topics or users. `work` runs to completion even
    /// if the caller disconnects.
    ///
    /// # Errors
    /// Those of `work`; `ReplicaAway`: nothing was changed; `Unconfirmed`: the change goes on.
    pub(crate) async fn change<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, BrokerError>> + Send + 'static,
    ) -> Result<T, BrokerError> {
        self.wait_for_replica().await?;
        self.in_time(1, run_to_completion(work)).await?
    }
}
