//! Repeats a produce without storing its messages twice: all attempts that may have been carried out share an
//! idempotency key.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Client, ClientError, retry::Retry};

/// Runs `call` with an idempotency key, as [`Retry::run_until`] does. The key is `given`, or else random. Each attempt
/// gets a client that waits for its answer only for the time that is left.
pub async fn once<T, F: Future<Output = Result<T, ClientError>>>(
    client: &Client,
    retry: Retry,
    given: Option<&str>,
    stop: impl Future<Output = ()>,
    call: impl Fn(Client, String) -> F,
) -> (Result<T, ClientError>, u32) {
    let begun = Instant::now();
    let random = Mutex::new(rand::random::<u128>());
    let may_be_stored = AtomicBool::new(false);
    let attempt = || async {
        let key = given.map_or_else(|| format!("narad-{:032x}", *random.lock()), str::to_owned);
        let client = client.within(retry.within.map(|within| within.saturating_sub(begun.elapsed())));
        call(client, key).await.inspect_err(|error| {
            may_be_stored.fetch_or(error.outcome_is_unknown(), Relaxed);
            // In a cluster the key picks the partition. Another key can avoid one that is away.
            if error.retry_after().is_some() && !may_be_stored.load(Relaxed) {
                *random.lock() = rand::random();
            }
        })
    };
    match retry.run_until(stop, attempt).await {
        // A refusal says nothing about earlier attempts: a proxy can refuse, and a cluster can have stored a part.
        (Err(error), repeated) if may_be_stored.load(Relaxed) && !error.outcome_is_unknown() => {
            (Err(ClientError::InDoubt(Box::new(error))), repeated)
        }
        ended => ended,
    }
}
