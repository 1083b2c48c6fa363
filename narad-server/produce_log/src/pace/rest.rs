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
    pub(crate) fn is_active(&self, now: Instant) -> bool {
        self.until.is_some_and(|until| now < until)
    }

    pub(crate) fn note_commit_in_time(&mut self) {
        self.in_time = self.in_time.saturating_add(1);
    }

    /// Begins a rest of `longest`, divided by the number of commits since the last rest began.
    pub(crate) fn begin(&mut self, longest: Duration, now: Instant) {
        let commits = mem::take(&mut self.in_time).saturating_add(1);
        self.until = now.checked_add(longest / commits);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rest_follows_the_share_of_slow_commits() {
        let mut rest = Rest::default();
        let mut now = Instant::now();
        assert!(!rest.is_active(now));
        for (in_time, ms) in [(0, 5000), (999, 5), (0, 5000), (4, 1000)] {
            (0..in_time).for_each(|_| rest.note_commit_in_time());

            rest.begin(Duration::from_secs(5), now);

            assert!(rest.is_active(now + Duration::from_millis(ms - 1)), "{in_time}");
            now += Duration::from_millis(ms);
            assert!(!rest.is_active(now), "{in_time}");
        }
    }
}
