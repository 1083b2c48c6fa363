//! Gives a directory up for a process that goes on with it at once. Clients wait meanwhile, so the checkpoint and the
//! clean-up are left to that process.

use std::time::Duration;

use tokio::time::timeout;

use super::BucketDisk;
use crate::{Error, store};

/// How long the last audit may take.
const AUDIT: Duration = Duration::from_secs(1);

/// Ends the write interval, and looks for lost objects. Run it while the files are being closed.
pub async fn begin_hand_over(BucketDisk { shared, .. }: &BucketDisk) {
    shared.state.lock().urgent = u64::MAX;
    shared.wake.notify_one();
    _ = timeout(AUDIT, Box::pin(shared.last_audit())).await;
}

/// Sends the last changes, and ends the session within `time`. Call it when every file is closed.
///
/// # Errors
/// `Replaced`, and `Unavailable` if the bucket did not answer. The next owner then goes on as after a crash.
pub async fn finish_hand_over(BucketDisk { shared, .. }: &BucketDisk, time: Duration) -> Result<(), Error> {
    let finish = async {
        let changes = shared.state.lock().next;
        shared.send_until(changes).await?;
        shared.repair_loss().await?;
        tokio::try_join!(shared.log.put_fence(), shared.log.say_ended()).map(drop)
    };
    timeout(time, Box::pin(finish)).await.map_err(|_| Error::Unavailable(store::late()))?
}
