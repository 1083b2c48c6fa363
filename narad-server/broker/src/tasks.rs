//! Runs work off the executor, to completion, within a time, a few at a time, or again and again.

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use narad_core::{identity::PartitionId, internal::trace::Scope};
use tokio::time::{sleep, timeout};

use crate::BrokerError;

/// How many partitions are handled at a time. A topic gets this many workers, and more jobs would queue ahead of its commits.
const PARTITIONS_AT_ONCE: usize = 8;

/// Runs blocking work off the executor, to completion even if the caller disconnects.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, BrokerError> {
    let scope = Scope::current();
    tokio::task::spawn_blocking(move || scope.call(work)).await.map_err(|_| BrokerError::Stopped)
}

/// Runs `work` to completion even if the caller disconnects, so that no change is left half done.
pub(crate) async fn run_to_completion<T: Send + 'static>(
    work: impl Future<Output = Result<T, BrokerError>> + Send + 'static,
) -> Result<T, BrokerError> {
    // In a box, tokio's task is compiled for each result, not for each caller.
    let work = work.boxed();
    // The log lines of `work`, and what it does in the engine, belong to the caller's trace.
    tokio::spawn(Scope::current().run(work)).await.map_err(|_| BrokerError::Stopped)?
}

/// Runs `work`, which can wait for the bucket, for at most `patience`. `None` means no limit.
///
/// # Errors
/// `Unconfirmed`: `work` was dropped, and what it has begun may be done later.
pub(crate) async fn within<T>(
    patience: Option<Duration>,
    work: impl Future<Output = T>,
) -> Result<T, BrokerError> {
    match patience {
        // In a box, the timer takes no room in calls without a limit.
        Some(patience) => Box::pin(timeout(patience, work)).await.map_err(|_| BrokerError::Unconfirmed),
        None => Ok(work.await),
    }
}

/// Runs `work` for each partition, a few at a time, because opening one can wait for an fsync. Returns the results in
/// order, or the first error.
pub(crate) async fn for_partitions<T, E, F: Future<Output = Result<T, E>>>(
    partitions: impl IntoIterator<Item = PartitionId>,
    work: impl Fn(PartitionId) -> F,
) -> Result<Vec<T>, E> {
    stream::iter(partitions).map(work).buffered(PARTITIONS_AT_ONCE).try_collect().await
}

/// Runs `work` after `first`, and from then on with a `pause` in between, until `owner` is dropped. A panic ends
/// only its round.
pub(crate) fn periodically<T, F>(
    owner: &Arc<T>,
    first: Duration,
    pause: Duration,
    work: impl Fn(Arc<T>) -> F + Send + 'static,
) where
    T: Send + Sync + 'static,
    F: Future<Output = ()> + Send,
{
    let owner = Arc::downgrade(owner);
    tokio::spawn(async move {
        sleep(first).await;
        while let Some(owner) = owner.upgrade() {
            let round = work(owner);
            _ = AssertUnwindSafe(round).catch_unwind().await;
            sleep(pause).await;
        }
    });
}

/// Keeps one of tokio's blocking threads alive until `owner` is dropped. They end after 10 s without work. If none is left
/// and the system gives no new one, `spawn_blocking` panics in its caller; otherwise the work only waits.
pub(crate) fn keep_a_blocking_thread<T: Send + Sync + 'static>(owner: &Arc<T>) {
    periodically(owner, Duration::ZERO, Duration::from_secs(4), |_| async { _ = blocking(|| ()).await });
}

#[cfg(test)]
mod tests {
    use tokio::runtime::Builder;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn periodic_work_goes_on_after_a_panic() {
        let (rounds, second) = (Arc::new(parking_lot::Mutex::new(0)), Duration::from_secs(1));

        periodically(&rounds, second, 2 * second, |rounds| async move {
            *rounds.lock() += 1;
            panic!("in each round");
        });
        sleep(6 * second).await;

        assert_eq!(*rounds.lock(), 3);
    }

    /// Takes real time, because tokio's threads ignore a paused clock.
    #[test]
    fn a_blocking_thread_is_kept_for_more_than_ten_idle_seconds() {
        let runtime = Builder::new_current_thread().enable_time().max_blocking_threads(1).build().unwrap();
        let (owner, thread) =
            (Arc::new(()), async || blocking(|| std::thread::current().id()).await.unwrap());
        runtime.block_on(async {
            keep_a_blocking_thread(&owner);
            let before = thread().await;

            sleep(Duration::from_secs(11)).await;

            assert_eq!(thread().await, before);
        });
    }
}
