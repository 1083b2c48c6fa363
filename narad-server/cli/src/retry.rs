//! Retries requests that a busy server refused or a restarting server did not answer, a limited number of times.
//!
//! Some failures have no effect and are safe to retry: 429, 503, and a failed connection. If an answer was lost, the
//! request may have been carried out. Then only requests that may run twice are retried.

use std::{
    future::Future,
    io::{self, Write},
    time::Duration,
};

use bytes::Bytes;
use hyper::StatusCode;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::client::{Client, ClientError, Target};

const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_BACKOFF: Duration = Duration::from_secs(5);
/// The longest `Retry-After` to wait for. A longer one means that an operator has to act first.
const LONGEST_RETRY_AFTER: Duration = Duration::from_secs(30);

/// The shortest time between two reports of a retry. Many requests can wait for the same reason.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// How often and after which failures to retry.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Retry {
    /// The maximum number of retries after the first attempt.
    pub(crate) limit: u32,
    /// True to retry if the server cannot be reached. Set this once the server has answered before.
    pub(crate) unreachable: bool,
    /// True to retry if the answer was lost. Set this only for requests that may run twice.
    pub(crate) lost: bool,
    /// How long all attempts and pauses may take together. `None` for no such limit.
    pub(crate) within: Option<Duration>,
}

impl Retry {
    /// The default limit: about six seconds of pauses if the server does not request others.
    pub(crate) const DEFAULT_LIMIT: u32 = 6;

    /// For a single request: waits for a busy server, but not for one that cannot be reached.
    pub(crate) const BUSY: Self =
        Self { limit: Self::DEFAULT_LIMIT, unreachable: false, lost: false, within: None };

    /// For a request that may run twice, to a server that has answered before: also waits for a restart.
    pub(crate) const RESTART: Self =
        Self { limit: Self::DEFAULT_LIMIT, unreachable: true, lost: true, within: None };

    /// Runs `call` until it succeeds, fails for good, or reaches the limit. Also returns the number of retries.
    pub(crate) async fn run<T, F: Future<Output = Result<T, ClientError>>>(
        self,
        mut call: impl FnMut() -> F,
    ) -> (Result<T, ClientError>, u32) {
        let (begun, mut repeated) = (Instant::now(), 0);
        loop {
            let result = call().await;
            let pause = match &result {
                Err(error) if repeated < self.limit => self.pause(error, repeated),
                _ => None,
            };
            let fits = |pause: &Duration| self.within.is_none_or(|within| begun.elapsed() + *pause <= within);
            let Some(pause) = pause.filter(fits) else { return (result, repeated) };
            if let Err(error) = &result {
                report(error);
            }
            tokio::time::sleep(pause).await;
            repeated += 1;
        }
    }

    /// Produces a message as [`request`](Self::request) does.
    pub(crate) async fn produce(
        self,
        client: &Client,
        target: &Target,
        payload: &Bytes,
    ) -> (Result<(), ClientError>, u32) {
        self.request(client, |client| async move { client.produce(target, payload.clone()).await }).await
    }

    /// Like [`run`](Self::run). Each attempt gets a client that waits for its answer only for the time that is left.
    pub(crate) async fn request<F: Future<Output = Result<(), ClientError>>>(
        self,
        client: &Client,
        call: impl Fn(Client) -> F,
    ) -> (Result<(), ClientError>, u32) {
        let begun = Instant::now();
        self.run(|| call(client.within(self.within.map(|within| within.saturating_sub(begun.elapsed())))))
            .await
    }

    /// Returns how long to wait before a retry after `error`, or `None` if a retry would be useless or unsafe.
    fn pause(self, error: &ClientError, repeated: u32) -> Option<Duration> {
        let may_repeat =
            error.is_busy() || (self.unreachable && error.is_unreachable()) || (self.lost && error.is_lost());
        if !may_repeat {
            return None;
        }
        let backoff = FIRST_PAUSE.saturating_mul(2u32.saturating_pow(repeated)).min(LONGEST_BACKOFF);
        // A quota recovers with time, so only the user's `--wait` limits the pause.
        let is_worth_it = self.within.is_some() && error.status() == Some(StatusCode::TOO_MANY_REQUESTS);
        Some(error.retry_after().unwrap_or(backoff))
            .filter(|pause| is_worth_it || *pause <= LONGEST_RETRY_AFTER)
    }
}

/// Tells the user why the command waits.
fn report(error: &ClientError) {
    static LAST: Mutex<Option<Instant>> = Mutex::new(None);
    let mut last = LAST.lock();
    if last.is_none_or(|last| last.elapsed() >= REPORT_INTERVAL) {
        *last = Some(Instant::now());
        // If standard error is closed, the message is lost.
        let _ = writeln!(io::stderr(), "{error}; trying again");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(status: StatusCode, retry_after: Option<u64>) -> ClientError {
        ClientError::Refused {
            status,
            message: "no".into(),
            retry_after: retry_after.map(Duration::from_secs),
        }
    }

    #[test]
    fn only_a_busy_server_is_asked_again() {
        let retry = Retry::BUSY;
        assert!(retry.pause(&refusal(StatusCode::SERVICE_UNAVAILABLE, None), 0).is_some());
        assert!(retry.pause(&refusal(StatusCode::TOO_MANY_REQUESTS, None), 0).is_some());
        assert!(retry.pause(&refusal(StatusCode::INTERNAL_SERVER_ERROR, None), 0).is_none());
        assert!(retry.pause(&refusal(StatusCode::NOT_FOUND, Some(1)), 0).is_none());
    }

    #[test]
    fn a_lost_answer_is_asked_for_again_only_where_that_does_no_harm() {
        let lost = ClientError::Lost { server: "s".into(), reason: "reset".into() };
        let absent = ClientError::Unreachable { server: "s".into(), reason: "refused".into() };
        for error in [&lost, &absent] {
            assert!(Retry::BUSY.pause(error, 0).is_none(), "{error}");
            assert!(Retry::RESTART.pause(error, 0).is_some(), "{error}");
        }
        let publishing = Retry { lost: false, ..Retry::RESTART };
        assert!(publishing.pause(&lost, 0).is_none() && publishing.pause(&absent, 0).is_some());
        assert!(Retry::RESTART.pause(&refusal(StatusCode::NOT_FOUND, None), 0).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn all_attempts_end_within_the_given_time() {
        let (retry, begun) =
            (Retry { within: Some(Duration::from_millis(400)), ..Retry::BUSY }, Instant::now());
        let refused = || async { Err::<(), _>(refusal(StatusCode::SERVICE_UNAVAILABLE, None)) };
        let (result, repeated) = retry.run(refused).await;
        assert!(result.is_err() && repeated == 2, "{repeated}");
        assert!(begun.elapsed() <= Duration::from_millis(400));
    }

    #[test]
    fn the_server_says_how_long_within_bounds() {
        let pause = |seconds, repeated| {
            Retry::BUSY.pause(&refusal(StatusCode::SERVICE_UNAVAILABLE, seconds), repeated).unwrap()
        };
        assert_eq!(pause(Some(2), 0), Duration::from_secs(2));
        let unserved = refusal(StatusCode::SERVICE_UNAVAILABLE, Some(60));
        assert!(Retry::BUSY.pause(&unserved, 0).is_none(), "waiting does not help");
        let patient = Retry { within: Some(Duration::from_secs(120)), ..Retry::BUSY };
        assert!(patient.pause(&unserved, 0).is_none());
        assert!(patient.pause(&refusal(StatusCode::TOO_MANY_REQUESTS, Some(60)), 0).is_some());
        assert_eq!(pause(None, 1), 2 * FIRST_PAUSE);
        assert_eq!(pause(None, 31), LONGEST_BACKOFF);
    }
}
