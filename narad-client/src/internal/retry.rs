//! Retries requests that a busy broker refused, or that a restarting broker did not answer.
//!
//! If an answer was lost, or came from a proxy, the request may have been carried out. So use this only for requests
//! that may run twice. [`super::produce`] makes a produce one of them.

use std::{
    future::pending,
    io::{self, Write},
    pin::pin,
    time::Duration,
};

use backon::{BackoffBuilder, ExponentialBuilder};
use hyper::StatusCode;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::ClientError;

/// How often to ask a busy broker again: about six seconds of pauses if it does not request others.
const BUSY_RETRIES: u32 = 6;
/// How long to wait for a broker that is away. A proxy needs some seconds more than the restart takes.
const OUTAGE: Duration = Duration::from_secs(30);
/// How long a consumer keeps trying, even with a shorter `--wait`. Unacked messages would be delivered again.
pub const SHORT_OUTAGE: Duration = Duration::from_secs(10);
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_BACKOFF: Duration = Duration::from_secs(5);
/// The longest `Retry-After` to wait for. A longer one means that an operator has to act first.
const LONGEST_RETRY_AFTER: Duration = Duration::from_secs(30);

/// The shortest time between two reports of a retry. Many requests can wait for the same reason.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// How often and how long to retry.
#[derive(Debug, Clone, Copy)]
pub struct Retry {
    /// The most retries. Without it, a busy broker gets a few, and one that is away as many as fit the time.
    limit: Option<u32>,
    /// How long all attempts and pauses may take together. `None` for no such limit.
    pub within: Option<Duration>,
    /// How long to wait for a broker that is away, even beyond `within`.
    outage: Duration,
    /// True if the server has answered before. Until then, a failed connection is taken for a wrong address.
    pub has_answered: bool,
    /// True for the public types. No user watches them, so they repeat more, and write to the log.
    is_service: bool,
}

impl Retry {
    /// For the first request of a command.
    pub const FIRST: Self =
        Self { limit: None, within: None, outage: OUTAGE, has_answered: false, is_service: false };

    /// For a request to a server that has answered before.
    pub const LATER: Self = Self { has_answered: true, ..Self::FIRST };

    /// For a producer, with the user's `--retries` and `--wait`. Either replaces the default limits.
    pub fn of_producer(retries: Option<u32>, wait: Option<Duration>) -> Self {
        match (retries, wait) {
            (None, None) => Self::FIRST,
            (limit, None) => Self { limit, outage: Duration::MAX, ..Self::FIRST },
            (limit, within) => {
                Self { limit: limit.or(Some(u32::MAX)), within, outage: Duration::ZERO, ..Self::FIRST }
            }
        }
    }

    /// For a consumer, with what is left of the user's `--wait`.
    pub fn of_consumer(wait: Option<Duration>) -> Self {
        Self { within: wait, outage: if wait.is_some() { SHORT_OUTAGE } else { OUTAGE }, ..Self::LATER }
    }

    /// For the public types: repeats after each error that may pass, for as long as `within` allows.
    pub(crate) fn of_service(within: Duration) -> Self {
        Self { is_service: true, has_answered: true, ..Self::of_producer(None, Some(within)) }
    }

    /// Runs `call` until it succeeds, fails for good, or reaches a limit. Also returns the number of retries.
    pub async fn run<T, F: Future<Output = Result<T, ClientError>>>(
        self,
        call: impl FnMut() -> F,
    ) -> (Result<T, ClientError>, u32) {
        self.run_until(pending(), call).await
    }

    /// Like [`run`](Self::run), but begins no further attempt once `stop` has resolved.
    pub async fn run_until<T, F: Future<Output = Result<T, ClientError>>>(
        mut self,
        stop: impl Future<Output = ()>,
        mut call: impl FnMut() -> F,
    ) -> (Result<T, ClientError>, u32) {
        let begun = Instant::now();
        let mut stop = pin!(stop);
        let (mut repeated, mut refusals) = (0, 0);
        let mut away_since = None;
        let mut backoffs = ExponentialBuilder::new()
            .with_min_delay(FIRST_PAUSE)
            .with_max_delay(LONGEST_BACKOFF)
            .without_max_times()
            .build();
        loop {
            let error = match call().await {
                Ok(answer) => return (Ok(answer), repeated),
                Err(error) => error,
            };
            self.has_answered |= error.status().is_some();
            let Some(pause) = backoffs.next().and_then(|backoff| self.pause(&error, backoff)) else {
                return (Err(error), repeated);
            };
            let fits = self.within.map(|within| begun.elapsed().saturating_add(pause) <= within);
            let has_time = if error.is_busy() {
                refusals += 1;
                refusals <= self.limit.unwrap_or(BUSY_RETRIES) && fits.unwrap_or(true)
            } else {
                away_since.get_or_insert_with(Instant::now).elapsed() < self.outage || fits.unwrap_or(false)
            };
            if !has_time || self.limit == Some(repeated) {
                return (Err(error), repeated);
            }
            if self.is_service {
                tracing::warn!("{}; trying again", error.without_advice());
            } else {
                report(&error);
            }
            tokio::select! {
                biased;
                () = &mut stop => return (Err(error), repeated),
                () = sleep(pause) => repeated += 1,
            }
        }
    }

    /// Returns how long to wait before a retry after `error`, or `None` if a retry would be useless.
    fn pause(self, error: &ClientError, backoff: Duration) -> Option<Duration> {
        if self.is_service {
            // Many clients wait for the same restart. They should not all come back at once.
            let pause = error
                .retry_after()
                .map_or(backoff.mul_f64(rand::random_range(0.5..1.0)), |asked| asked.max(FIRST_PAUSE));
            return error.may_pass().then_some(pause);
        }
        let is_away =
            error.is_of_proxy() || (self.has_answered && (error.is_unreachable() || error.is_lost()));
        if !is_away && !error.is_busy() {
            return None;
        }
        // A quota recovers with time, so only the user's `--wait` limits the pause.
        let is_worth_it = self.within.is_some() && error.status() == Some(StatusCode::TOO_MANY_REQUESTS);
        // A user waits for the command, so it probes a broker that is away at its own pace.
        Some(error.retry_after().filter(|_| !is_away).unwrap_or(backoff))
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
        let retry = Retry::FIRST;
        assert!(retry.pause(&refusal(StatusCode::SERVICE_UNAVAILABLE, None), FIRST_PAUSE).is_some());
        assert!(retry.pause(&refusal(StatusCode::TOO_MANY_REQUESTS, None), FIRST_PAUSE).is_some());
        assert!(retry.pause(&refusal(StatusCode::INTERNAL_SERVER_ERROR, None), FIRST_PAUSE).is_none());
        assert!(retry.pause(&refusal(StatusCode::NOT_FOUND, Some(1)), FIRST_PAUSE).is_none());
    }

    #[test]
    fn a_failed_connection_is_tried_again_only_if_the_server_has_answered() {
        let lost = ClientError::Lost { server: "s".into(), reason: "reset".into() };
        let absent = ClientError::Unreachable { server: "s".into(), reason: "refused".into() };
        for error in [&lost, &absent] {
            assert!(Retry::FIRST.pause(error, FIRST_PAUSE).is_none(), "{error}");
            assert!(Retry::LATER.pause(error, FIRST_PAUSE).is_some(), "{error}");
        }
        assert!(Retry::LATER.pause(&refusal(StatusCode::NOT_FOUND, None), FIRST_PAUSE).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_broker_behind_a_proxy_is_waited_for_as_long_as_the_options_say() {
        let seconds = |seconds| Some(Duration::from_secs(seconds));
        let away = || async {
            Err::<(), _>(ClientError::Proxy {
                status: StatusCode::BAD_GATEWAY,
                message: "no".into(),
                retry_after: Some(Duration::from_secs(3600)),
            })
        };
        for (retry, expected) in [
            (Retry::FIRST, 30..35),
            (Retry::of_producer(None, None), 30..35),
            (Retry::of_producer(Some(0), None), 0..1),
            (Retry::of_producer(Some(16), None), 55..60),
            (Retry::of_producer(None, seconds(2)), 1..2),
            (Retry::of_producer(None, seconds(100)), 95..100),
            (Retry::of_consumer(None), 30..35),
            (Retry::of_consumer(seconds(0)), 10..15),
            (Retry::of_consumer(seconds(100)), 95..100),
        ] {
            let begun = Instant::now();

            assert!(retry.run(away).await.0.is_err());

            assert!(expected.contains(&begun.elapsed().as_secs()), "{retry:?}: {:?}", begun.elapsed());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn all_attempts_end_within_the_given_time() {
        let (retry, begun) =
            (Retry { within: Some(Duration::from_millis(400)), ..Retry::FIRST }, Instant::now());
        let refused = || async { Err::<(), _>(refusal(StatusCode::SERVICE_UNAVAILABLE, None)) };
        let (result, repeated) = retry.run(refused).await;
        assert!(result.is_err() && repeated == 2, "{repeated}");
        assert!(begun.elapsed() <= Duration::from_millis(400));
    }

    #[test]
    fn the_server_says_how_long_within_bounds() {
        let pause = |seconds, backoff| {
            Retry::FIRST.pause(&refusal(StatusCode::SERVICE_UNAVAILABLE, seconds), backoff).unwrap()
        };
        assert_eq!(pause(Some(2), FIRST_PAUSE), Duration::from_secs(2));
        let unserved = refusal(StatusCode::SERVICE_UNAVAILABLE, Some(60));
        assert!(Retry::FIRST.pause(&unserved, FIRST_PAUSE).is_none(), "waiting does not help");
        let patient = Retry { within: Some(Duration::from_secs(120)), ..Retry::FIRST };
        assert!(patient.pause(&unserved, FIRST_PAUSE).is_none());
        assert!(patient.pause(&refusal(StatusCode::TOO_MANY_REQUESTS, Some(60)), FIRST_PAUSE).is_some());
        assert_eq!(pause(None, 2 * FIRST_PAUSE), 2 * FIRST_PAUSE);
    }
}
