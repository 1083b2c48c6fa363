//! What a handler returns if its message is not done, and when that message comes again.

use std::{error::Error, fmt::Display, iter::successors, time::Duration};

use backon::{BackoffBuilder, ExponentialBuilder};

/// The longest time for which a broker holds a message back.
const LONGEST_DELAY: Duration = Duration::from_secs(12 * 3600);
/// The longest reason that a broker takes, in bytes.
const MAX_REASON: usize = 1024;

/// Why a handler has not finished its message.
///
/// Any error and any text converts into a failure, so a handler can use `?`. The message then comes again after the
/// worker's [back-off](crate::Worker::backoff).
#[derive(Debug)]
pub struct Failure(pub(super) Cause);

#[derive(Debug)]
pub(super) enum Cause {
    Error(Box<dyn Error + Send + Sync>),
    RetryAfter(Duration),
    Reject(String),
}

impl Failure {
    /// Gives the message back. It comes again after `delay`, at most 12 hours.
    pub fn retry_after(delay: Duration) -> Self {
        Self(Cause::RetryAfter(delay.min(LONGEST_DELAY)))
    }

    /// Moves the message to the dead-letter topic, with the first 1024 bytes of `reason`.
    ///
    /// If the topic has no dead-letter topic, the message comes again after the longest back-off.
    pub fn reject(reason: impl Display) -> Self {
        Self(Cause::Reject(as_reason(reason.to_string())))
    }
}

/// Cuts `text` to the length that a broker takes.
pub(super) fn as_reason(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(MAX_REASON));
    text
}

impl<E: Into<Box<dyn Error + Send + Sync>>> From<E> for Failure {
    fn from(error: E) -> Self {
        Self(Cause::Error(error.into()))
    }
}

/// Returns the text of `error`, followed by those of its causes.
pub(super) fn with_causes(error: &(dyn Error + 'static)) -> String {
    let chain = successors(Some(error), |&error| error.source());
    chain.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

/// How long a message waits after its handler has failed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Backoff {
    first: Duration,
    pub(super) longest: Duration,
}

impl Backoff {
    pub(super) fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest: longest.min(LONGEST_DELAY) }
    }

    /// Returns the delay after this many deliveries. It doubles with each.
    pub(super) fn after(self, deliveries: u32) -> Duration {
        let delays = ExponentialBuilder::new().with_min_delay(self.first).with_max_delay(self.longest);
        // After 64 doublings, every delay has reached the limit.
        delays.with_max_times(deliveries.clamp(1, 64) as usize).build().last().unwrap_or(self.longest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_an_error_has_its_causes() {
        #[derive(Debug, thiserror::Error)]
        #[error("load user")]
        struct Load(#[source] std::io::Error);

        assert_eq!(with_causes(&Load(std::io::Error::other("refused"))), "load user: refused");
    }

    #[test]
    fn the_backoff_doubles_up_to_its_limit_and_to_that_of_the_broker() {
        let backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));

        let delays = [0, 1, 2, 3, 4, u32::MAX].map(|deliveries| backoff.after(deliveries).as_secs());

        assert_eq!(delays, [1, 1, 2, 4, 5, 5]);
        assert_eq!(Backoff::new(Duration::MAX, Duration::MAX).after(9), LONGEST_DELAY);
    }
}
