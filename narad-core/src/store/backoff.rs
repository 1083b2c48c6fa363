//! Retry delays: one second after the first failure, then twice as long each time, up to a minute.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};

const FIRST: Duration = Duration::from_secs(1);
const LONGEST: Duration = Duration::from_secs(60);
const DELAYS: ExponentialBuilder =
    ExponentialBuilder::new().with_min_delay(FIRST).with_max_delay(LONGEST).without_max_times();

/// When to retry one operation, by the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    retry_at: Duration,
    delays: Option<ExponentialBackoff>,
}

impl Backoff {
    /// Returns when the next try is due, if that is in the future.
    pub(super) fn waits_until(&self, now: Duration) -> Option<Duration> {
        (self.retry_at > now).then_some(self.retry_at)
    }

    /// Records a failure at `now`, and returns when the next try is due.
    pub(super) fn failed(&mut self, now: Duration) -> Duration {
        let delay = self.delays.get_or_insert_with(|| DELAYS.build()).next().unwrap_or(LONGEST);
        self.retry_at = now.saturating_add(delay);
        self.retry_at
    }

    /// Records a success.
    pub(super) fn reset(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn po_03_waits_from_one_second_to_a_minute() {
        let (mut backoff, mut now) = (Backoff::default(), Duration::ZERO);
        assert_eq!(backoff.waits_until(now), None);
        let mut delays = Vec::new();
        for _ in 0..8 {
            let at = backoff.failed(now);
            delays.push((at - now).as_secs());
            assert_eq!(backoff.waits_until(now), Some(at));
            assert_eq!(backoff.waits_until(at), None);
            now = at;
        }
        assert_eq!(delays, [1, 2, 4, 8, 16, 32, 60, 60]);
        backoff.reset();
        assert_eq!(backoff.failed(now) - now, FIRST);
    }
}
