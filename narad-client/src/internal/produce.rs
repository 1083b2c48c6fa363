//! Repeats a produce without storing its messages twice: all attempts that may have been carried out share an
//! idempotency key.

use std::cell::Cell;

use tokio::time::Instant;

use super::{Client, ClientError, retry::Retry};

/// Runs `call` with an idempotency key, as [`Retry::run_until`] does. The key is `given`, or else random. Each attempt
/// gets a client that waits for its answer only for the time that is left.
pub async fn once<F: Future<Output = Result<(), ClientError>>>(
    client: &Client,
    retry: Retry,
    given: Option<&str>,
    stop: impl Future<Output = ()>,
    call: impl Fn(Client, String) -> F,
) -> (Result<(), ClientError>, u32) {
    let begun = Instant::now();
    let random = Cell::new(rand::random::<u128>());
    let may_be_stored = Cell::new(false);
    let attempt = || async {
        let key = given.map_or_else(|| format!("narad-{:032x}", random.get()), str::to_owned);
        let client = client.within(retry.within.map(|within| within.saturating_sub(begun.elapsed())));
        call(client, key).await.inspect_err(|error| {
            may_be_stored.set(may_be_stored.get() || error.outcome_is_unknown());
            // In a cluster the key picks the partition. Another key can avoid one that is away.
            if error.retry_after().is_some() && !may_be_stored.get() {
                random.set(rand::random());
            }
        })
    };
    match retry.run_until(stop, attempt).await {
        (Err(error), repeated) if may_be_stored.get() && !speaks_for_all_attempts(&error) => {
            (Err(ClientError::InDoubt(Box::new(error))), repeated)
        }
        ended => ended,
    }
}

/// Returns true if `error` leaves the outcome open, or refuses the request for what it is. The broker would have
/// answered the repeat of a stored request with 202.
fn speaks_for_all_attempts(error: &ClientError) -> bool {
    error.outcome_is_unknown()
        || matches!(error.status().map(|status| status.as_u16()), Some(400 | 404 | 405 | 413 | 415 | 422))
}
