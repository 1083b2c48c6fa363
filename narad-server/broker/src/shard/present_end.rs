//! Makes sure that the end of a partition, as this process knows it, is the present one.
//!
//! A process learns of a takeover up to a second late, and the new owner can have stored more messages by then. The
//! records of the old owner stay right, but its answer that there are no more does not.

use std::time::Duration;

use narad_core::internal::trace::step;
use tokio::{
    sync::Mutex,
    time::{Instant, timeout},
};

use super::{Hosted, Shard};
use crate::BrokerError;

/// How long a read waits for the bucket to confirm an end.
const PATIENCE: Duration = Duration::from_secs(5);

/// When the last successful check of a shard's ownership began. Locked during a check, so that readers share them.
#[derive(Debug, Default)]
pub(super) struct LastCheck(Mutex<Option<Instant>>);

impl Shard {
    /// Fails unless this process still owned the topic's partitions after `since`, when a request began. Call it before
    /// that request learns where a partition ends.
    ///
    /// # Errors
    /// `Away`: another process has taken over, or the bucket does not answer.
    pub(crate) async fn confirm_end(&self, hosted: &Hosted, since: Instant) -> Result<(), BrokerError> {
        let Some(replica) = self.bucket.replica().filter(|_| !hosted.topic.is_beside_bucket()) else {
            return Ok(());
        };
        let _step = step("bucket.wait");
        let check = async {
            let mut last = self.last_check.0.lock().await;
            if last.is_none_or(|begun| begun <= since) {
                let begun = Instant::now();
                replica.check_ownership().await?;
                *last = Some(begun);
            }
            Ok::<_, std::io::Error>(())
        };
        let reason = match Box::pin(timeout(PATIENCE, check)).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(_)) => "the bucket does not confirm it",
            Err(_) => "the bucket does not answer",
        };
        Err(BrokerError::Away(format!(
            "the broker cannot tell whether it still owns {}: {reason}",
            hosted.topic.name
        )))
    }
}
