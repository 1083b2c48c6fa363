//! Sends lone messages through the produce log for a while after a direct commit was too slow.
//!
//! On a slow disk, each message would otherwise wait in vain. But this pause, the rest, costs a second fsync for each
//! message, and fast disks stall now and then too. So it is shorter if slow commits are rare.

use std::{mem, time::Duration};

use tokio::time::Instant;

#[derive(Debug, Default)]
pub(crate) struct Rest {
    until: Option<Instant>,
    /// How many commits were in time since the last slow one.
    in_time: u32,
}

impl Rest {
    pub(crate) fn is_active(&self) -> bool {
        self.until.is_some_and(|until| Instant::now() < until)
    }

    pub(crate) fn note_commit_in_time(&mut self) {
        self.in_time = self.in_time.saturating_add(1);
    }

    /// Begins a rest of `longest`, divided by the number of commits since the last rest began.
    pub(crate) fn begin(&mut self, longest: Duration) {
        let commits = mem::take(&mut self.in_time).saturating_add(1);
        self.until = Instant::now().checked_add(longest / commits);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_rest_follows_the_share_of_slow_commits() {
        let mut rest = Rest::default();
        assert!(!rest.is_active());
        for (in_time, ms) in [(0, 5000), (999, 5), (0, 5000), (4, 1000)] {
            (0..in_time).for_each(|_| rest.note_commit_in_time());

            rest.begin(Duration::from_secs(5));

            advance(Duration::from_millis(ms - 1)).await;
            assert!(rest.is_active(), "{in_time}");
            advance(Duration::from_millis(1)).await;
            assert!(!rest.is_active(), "{in_time}");
        }
    }
}
