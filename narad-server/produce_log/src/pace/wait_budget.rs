//! Limits optional waits to a small share of the time.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

/// The longest wait.
const LONGEST: Duration = Duration::from_millis(20);
/// A wait is paid for when this many times its length has passed.
const PRICE: u32 = 50;
/// No wait begins while earlier ones need this long to be paid for. So a few short waits can follow each other.
/// Keep it below `LONGEST * PRICE`, so that two waits do not run at once.
const MAX_DEBT: Duration = Duration::from_millis(900);

#[derive(Debug)]
pub(crate) struct WaitBudget {
    paid_at: Mutex<Instant>,
}

impl WaitBudget {
    pub(crate) fn new() -> Self {
        Self { paid_at: Instant::now().into() }
    }

    /// Waits briefly for `event`, unless the budget is used up.
    pub(crate) async fn wait(&self, event: impl Future) {
        let began = Instant::now();
        {
            let mut paid_at = self.paid_at.lock();
            if *paid_at >= began + MAX_DEBT {
                return;
            }
            // Charge for the longest wait, because the caller may leave before it ends.
            *paid_at = began.max(*paid_at) + LONGEST * PRICE;
        }
        _ = timeout(LONGEST, event).await;
        *self.paid_at.lock() -= LONGEST.saturating_sub(began.elapsed()) * PRICE;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[tokio::test(start_paused = true)]
    async fn short_waits_follow_each_other_but_idle_time_saves_up_no_more() {
        let budget = WaitBudget::new();
        sleep(Duration::from_secs(3600)).await;
        let began = Instant::now();

        for _ in 0..100 {
            budget.wait(sleep(2 * MS)).await;
        }

        assert_eq!(began.elapsed(), 20 * MS);
    }

    #[tokio::test(start_paused = true)]
    async fn waits_take_two_per_cent_of_the_time() {
        for length in [MS, 7 * MS, 1000 * MS] {
            let (budget, began, mut waited) = (WaitBudget::new(), Instant::now(), Duration::ZERO);

            while began.elapsed() < Duration::from_secs(100) {
                let before = Instant::now();
                budget.wait(sleep(length)).await;
                waited += before.elapsed();
                sleep(10 * MS).await;
            }

            assert!((2000..=2040).contains(&waited.as_millis()), "{length:?}: {waited:?}");
        }
    }
}
