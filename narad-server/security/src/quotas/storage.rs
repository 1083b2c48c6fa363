//! Tracks stored bytes for storage quotas.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use tokio::sync::Mutex;

/// How long a measured size is used. Until the next measurement, accepted bytes are added to it.
const MAX_AGE: Duration = Duration::from_secs(1);
/// The pause after a measurement that the disk did not answer. Producers wait for each measurement.
const PAUSE: Duration = Duration::from_secs(5);

/// The bytes stored by a topic, or by all topics of a user.
#[derive(Debug, Default)]
pub struct StoredBytes {
    bytes: AtomicU64,
    /// When the next measurement is due, by the monotonic clock. Locked during a measurement.
    due: Mutex<Duration>,
}

impl StoredBytes {
    /// Measures what is stored, if that is due. `measure` returns `None` if the disk does not answer.
    pub async fn refresh(&self, now: Duration, measure: impl Future<Output = Option<u64>>) {
        let mut due = self.due.lock().await;
        if now < *due {
            return;
        }
        let measured = measure.await.inspect(|&bytes| self.bytes.store(bytes, Relaxed));
        *due = now.saturating_add(if measured.is_some() { MAX_AGE } else { PAUSE });
    }

    /// Checks that there is room for `bytes`, without counting them.
    ///
    /// # Errors
    /// The stored bytes, if there would be more than `max`.
    pub fn check(&self, bytes: u64, max: u64) -> Result<(), u64> {
        let stored = self.bytes.load(Relaxed);
        if stored.saturating_add(bytes) > max { Err(stored) } else { Ok(()) }
    }

    /// Adds accepted bytes.
    pub fn add(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::from_secs(9);

    async fn never() -> Option<u64> {
        panic!("no measurement is due")
    }

    #[tokio::test]
    async fn accepted_bytes_are_added_up_until_the_next_measurement() {
        let storage = StoredBytes::default();
        storage.refresh(START, async { Some(50) }).await;
        storage.add(30);
        storage.refresh(START, never()).await;
        assert_eq!((storage.check(21, 100), storage.check(20, 100)), (Err(80), Ok(())));

        storage.refresh(START + MAX_AGE, async { Some(79) }).await;
        assert_eq!(storage.check(21, 100), Ok(()), "retention made room");
    }

    #[tokio::test]
    async fn a_hung_disk_does_not_delay_each_message() {
        let storage = StoredBytes::default();
        storage.add(60);

        storage.refresh(START, async { None }).await;
        storage.refresh(START + 2 * MAX_AGE, never()).await;

        assert_eq!(storage.check(60, 100), Err(60));
    }
}
