//! Limits optional waits to a small share of the time.

use std::time::Duration;

use tokio::time::Instant;

/// The longest wait.
const LONGEST: Duration = Duration::from_millis(20);
/// A wait is paid for when this many times its length has passed.
const PRICE: u32 = 50;
/// No wait begins while earlier ones need this long to be paid for. So a few short waits can follow each other.
/// Keep it below `LONGEST * PRICE`, so that two waits do not run at once.
const MAX_DEBT: Duration = Duration::from_millis(900);

#[derive(Debug, Default)]
pub(crate) struct WaitBudget {
    paid_at: Option<Instant>,
}

impl WaitBudget {
    /// Begins a wait, and returns how long it may take. Returns `None` if the budget is used up.
    pub(crate) fn begin(&mut self, now: Instant) -> Option<Duration> {
        let paid_at = self.paid_at.map_or(now, |at| at.max(now));
        if paid_at >= now + MAX_DEBT {
            return None;
        }
        // Charge for the longest wait, because the caller may leave before it ends.
        self.paid_at = Some(paid_at + LONGEST * PRICE);
        Some(LONGEST)
    }

    /// Gives back the time that a wait has not used.
    pub(crate) fn end(&mut self, waited: Duration) {
        self.paid_at = self.paid_at.map(|at| at - LONGEST.saturating_sub(waited) * PRICE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Returns how long a caller waits for an event that comes after `length`.
    fn wait(budget: &mut WaitBudget, length: Duration, now: Instant) -> Duration {
        let Some(longest) = budget.begin(now) else { return Duration::ZERO };
        budget.end(length.min(longest));
        length.min(longest)
    }

    #[test]
    fn short_waits_follow_each_other_but_idle_time_saves_up_no_more() {
        let mut budget = WaitBudget { paid_at: Some(Instant::now()) };
        let began = Instant::now() + Duration::from_secs(3600);
        let mut now = began;

        for _ in 0..100 {
            now += wait(&mut budget, 2 * MS, now);
        }

        assert_eq!(now - began, 20 * MS);
    }

    #[test]
    fn waits_take_two_per_cent_of_the_time() {
        for length in [MS, 7 * MS, 1000 * MS] {
            let mut budget = WaitBudget::default();
            let began = Instant::now();
            let mut waited = Duration::ZERO;
            let mut paused = Duration::ZERO;

            while waited + paused < Duration::from_secs(100) {
                waited += wait(&mut budget, length, began + waited + paused);
                paused += 10 * MS;
            }

            assert!((2000..=2040).contains(&waited.as_millis()), "{length:?}: {waited:?}");
        }
    }
}
