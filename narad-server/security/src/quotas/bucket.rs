//! A token bucket: lets a number of units through in a second, with bursts of one second.
//!
//! A request of any size passes as soon as one unit is available. The bucket goes into debt for the rest. So large
//! batches wait no longer than small messages, and the rate holds on average.
//!
//! The crate `governor` has the same algorithm (GCRA), but does not fit here. It never admits a request that is larger
//! than a burst, and it counts in 32 bits.

use std::{
    num::NonZeroU64,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

const SECOND: u64 = 1_000_000_000;

/// A token bucket. Time is that of a monotonic clock.
#[derive(Debug)]
pub(crate) struct Bucket {
    per_second: NonZeroU64,
    /// When the bucket is full again, in nanoseconds.
    full_at: AtomicU64,
}

impl Bucket {
    /// Creates a full bucket; `None` for 0, which means no limit.
    pub(crate) fn new(per_second: u64) -> Option<Self> {
        NonZeroU64::new(per_second).map(|per_second| Self { per_second, full_at: AtomicU64::new(0) })
    }

    pub(crate) fn per_second(&self) -> u64 {
        self.per_second.get()
    }

    /// Returns the time until one unit is available; zero if one is available now.
    pub(crate) fn time_until_available(&self, now: Duration) -> Duration {
        let one_at = self.full_at.load(Ordering::Relaxed).saturating_add(self.time_of(1));
        Duration::from_nanos(one_at.saturating_sub(nanos(now).saturating_add(SECOND)))
    }

    /// Takes `units`, even if the bucket has fewer.
    pub(crate) fn take(&self, units: u64, now: Duration) {
        let (now, time) = (nanos(now), self.time_of(units));
        let taken = |full_at: u64| Some(full_at.max(now).saturating_add(time));
        // It always succeeds.
        _ = self.full_at.try_update(Ordering::Relaxed, Ordering::Relaxed, taken);
    }

    /// Returns how long it takes to refill `units`.
    fn time_of(&self, units: u64) -> u64 {
        let time = u128::from(units) * u128::from(SECOND) / u128::from(self.per_second.get());
        u64::try_from(time).unwrap_or(u64::MAX)
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::from_secs(1000);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_second_s_worth_passes_at_once_and_then_one_by_one() {
        let bucket = Bucket::new(10).unwrap();
        for _ in 0..10 {
            assert_eq!(bucket.time_until_available(START), Duration::ZERO);
            bucket.take(1, START);
        }
        assert_eq!(bucket.time_until_available(START), ms(100));
        assert_eq!(bucket.time_until_available(START + ms(60)), ms(40));
        assert_eq!(bucket.time_until_available(START + ms(100)), Duration::ZERO);
        bucket.take(1, START + ms(100));
        assert_eq!(bucket.time_until_available(START + ms(100)), ms(100));
    }

    #[test]
    fn a_batch_larger_than_a_burst_passes_and_is_paid_back() {
        let bucket = Bucket::new(10).unwrap();
        bucket.take(9, START);
        assert_eq!(bucket.time_until_available(START), Duration::ZERO, "one unit is enough for any size");

        bucket.take(101, START);

        assert_eq!(bucket.time_until_available(START), Duration::from_millis(10_100));
        assert_eq!(bucket.time_until_available(START + ms(10_100)), Duration::ZERO);
    }

    #[test]
    fn an_idle_bucket_saves_up_no_more_than_a_second() {
        let bucket = Bucket::new(1).unwrap();
        bucket.take(1, START);
        let later = START + Duration::from_secs(3600);
        bucket.take(1, later);
        assert_eq!(bucket.time_until_available(later), Duration::from_secs(1));
    }

    #[test]
    fn the_largest_numbers_do_not_wrap() {
        assert!(Bucket::new(0).is_none());
        let slow = Bucket::new(1).unwrap();
        slow.take(u64::MAX, START);
        slow.take(u64::MAX, START);
        assert!(slow.time_until_available(START) > Duration::from_secs(500 * 365 * 24 * 3600));
        let fast = Bucket::new(u64::MAX).unwrap();
        fast.take(1 << 40, START);
        assert_eq!(fast.time_until_available(START), Duration::ZERO);
    }
}
