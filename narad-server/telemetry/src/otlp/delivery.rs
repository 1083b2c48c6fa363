//! Repeats a request until the collector takes or refuses it, so that a restart of the collector loses nothing.

use std::{
    hash::{BuildHasher, RandomState},
    time::Duration,
};

use tokio::{sync::watch, time::sleep};

use super::queue::ended;
use crate::failures;

/// The pause after the first failure. It doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// The longest pause that a collector can ask for.
const LONGEST_ASKED: Duration = Duration::from_secs(300);

/// Why a request was not delivered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Failure {
    /// A repeat of the request may succeed later. The duration is the pause that the collector asks for, or zero.
    Transient(String, Duration),
    /// The collector refuses the request, or a part of it. The request must not be sent again.
    Refused(String),
}

impl Failure {
    pub(super) fn transient(reason: impl ToString) -> Self {
        Self::Transient(reason.to_string(), Duration::ZERO)
    }
}

/// Calls `attempt` until it succeeds or is refused. Logs each failure, and counts it under `failed`.
///
/// A shutdown ends the pause and allows one more attempt. Returns false if that fails too: further requests would only
/// delay the shutdown.
pub(super) async fn deliver<F: Future<Output = Result<(), Failure>>>(
    failed: &'static str,
    mut ending: watch::Receiver<bool>,
    attempt: impl Fn() -> F,
) -> bool {
    let mut pause = FIRST_PAUSE;
    loop {
        let Err(failure) = attempt().await else { return true };
        failures::count(failed);
        let (Failure::Transient(error, _) | Failure::Refused(error)) = &failure;
        tracing::warn!(path = failed, %error, "telemetry could not be delivered");
        let Failure::Transient(_, asked) = failure else { return true };
        if *ending.borrow() {
            return false;
        }
        tokio::select! {
            () = sleep(jittered(pause).max(asked.min(LONGEST_ASKED))) => {}
            () = ended(&mut ending) => {}
        }
        pause = (pause * 2).min(LONGEST_PAUSE);
    }
}

/// Shortens `pause` by up to a quarter, so that many brokers do not return to a collector at the same moment.
fn jittered(pause: Duration) -> Duration {
    let [random, ..] = RandomState::new().hash_one(()).to_le_bytes();
    pause - pause * u32::from(random) / 1024
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use tokio::time::Instant;

    use super::*;

    /// Delivers to a collector that fails as listed, and then succeeds. Returns the result and the pauses.
    async fn delivered(failures: Vec<Failure>, ending: watch::Receiver<bool>) -> (bool, Vec<Duration>) {
        let times = Mutex::new(Vec::new());
        let attempt = || {
            let mut times = times.lock();
            let failure = failures.get(times.len()).cloned();
            times.push(Instant::now());
            std::future::ready(failure.map_or(Ok(()), Err))
        };
        let goes_on = deliver("test_delivery", ending, attempt).await;
        (goes_on, times.into_inner().windows(2).map(|pair| pair[1] - pair[0]).collect())
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_is_repeated_with_growing_pauses_until_it_is_taken() {
        let (_end, ending) = watch::channel(false);

        let (goes_on, pauses) = delivered(vec![Failure::transient("down"); 100], ending).await;

        assert_eq!((goes_on, pauses.len()), (true, 100));
        assert!(pauses[0] <= FIRST_PAUSE && pauses[..5].is_sorted(), "{pauses:?}");
        assert!(pauses[5..].iter().all(|pause| (LONGEST_PAUSE / 2..=LONGEST_PAUSE).contains(pause)));
    }

    #[tokio::test(start_paused = true)]
    async fn the_collector_sets_the_pause_and_a_refusal_is_final() {
        let (_end, ending) = watch::channel(false);
        let asked = Duration::from_secs(30);
        let failures = vec![Failure::Transient("busy".into(), asked), Failure::Refused("invalid".into())];

        assert_eq!(delivered(failures, ending).await, (true, vec![asked]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_shutdown_ends_the_pause_and_allows_one_more_attempt() {
        let (end, ending) = watch::channel(false);
        let second = Duration::from_secs(1);
        let shutdown = async {
            sleep(second).await;
            end.send_replace(true);
        };

        let (outcome, ()) = tokio::join!(
            delivered(vec![Failure::Transient("busy".into(), second * 30); 9], ending),
            shutdown
        );

        assert_eq!(outcome, (false, vec![second]));
    }
}
