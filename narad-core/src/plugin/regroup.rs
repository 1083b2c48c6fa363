//! Keeps the callers of a log together on a slow disk or in a bucket.
//!
//! Most callers send their next batch as soon as they have an answer. If the next cycle began at once, they would just
//! miss it. They would form two groups that take turns, and each would wait for two fsyncs. So the leader waits for
//! them, if they come back in less time than a cycle takes.

use std::time::Duration;

use super::CommitWait;

/// If cycles are shorter, the processor limits the rate, and two groups use it better than one.
const SLOW: Duration = Duration::from_micros(500);
/// A cycle that writes faster than this may be limited by its bytes. Joining two would then save nothing.
const BYTES_PER_MICROSECOND: u128 = 50;
const LONGEST_WAIT: Duration = Duration::from_millis(50);
/// One in so many callers is not waited for, because some never come back.
const STRAGGLERS: usize = 16;
/// The most cycles without a wait after one in vain.
const LONGEST_REST: u32 = 63;

/// A cycle whose members have no answer yet.
#[derive(Debug, Clone, Copy)]
pub struct EndedCycle {
    /// By the monotonic clock.
    pub at: Duration,
    /// How long the cycle took.
    pub took: Duration,
    /// The bytes that it has written.
    pub bytes: usize,
    /// The callers that it has served.
    pub members: usize,
    /// The callers that arrived during the cycle.
    pub queued: usize,
}

/// What the leaders of a log have learned about its callers.
#[derive(Debug, Default)]
pub struct Regroup {
    last_took: Duration,
    /// The next cycle may wait for `enough` callers until this time.
    until: Duration,
    enough: usize,
    has_waited: bool,
    /// Cycles left without a wait.
    rest: u32,
    /// The rest after the next wait in vain. It shrinks slowly, because a steady stream ends some waits by chance.
    next_rest: u32,
}

impl Regroup {
    /// Returns the wait for a cycle that is ready at `now`.
    pub fn wait(&mut self, now: Duration) -> Option<CommitWait> {
        self.has_waited = self.enough > 1 && self.rest == 0 && now < self.until;
        self.has_waited.then(|| CommitWait::until(self.enough, self.until - now))
    }

    /// Notes the end of a cycle.
    pub fn record(&mut self, cycle: EndedCycle) {
        if !std::mem::take(&mut self.has_waited) {
            self.rest = self.rest.saturating_sub(1);
        } else if cycle.members >= self.enough {
            self.next_rest = self.next_rest * 3 / 4;
        } else {
            self.rest = self.next_rest;
            self.next_rest = (self.rest * 2 + 2).min(LONGEST_REST);
        }
        // One slow fsync says nothing about the next.
        let pace = std::mem::replace(&mut self.last_took, cycle.took).min(cycle.took);
        let pays = pace >= SLOW && cycle.bytes as u128 <= pace.as_micros() * BYTES_PER_MICROSECOND;
        self.until = cycle.at + if pays { (pace / 4 * 3).min(LONGEST_WAIT) } else { Duration::ZERO };
        self.enough = cycle.queued + cycle.members - cycle.members / STRAGGLERS;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const CYCLE: EndedCycle =
        EndedCycle { at: Duration::ZERO, took: Duration::from_millis(4), bytes: 1000, members: 3, queued: 2 };

    fn after(cycles: [EndedCycle; 2]) -> Regroup {
        let mut regroup = Regroup::default();
        cycles.into_iter().for_each(|cycle| regroup.record(cycle));
        regroup
    }

    #[test]
    fn the_wait_counts_from_the_end_of_the_last_cycle() {
        assert_eq!(after([CYCLE; 2]).wait(MS), Some(CommitWait::until(5, MS * 2)));
        assert_eq!(after([CYCLE; 2]).wait(MS * 3), None);
        let crowded = EndedCycle { took: MS * 1000, members: 64, ..CYCLE };
        assert_eq!(after([crowded; 2]).wait(MS), Some(CommitWait::until(62, MS * 49)));
    }

    #[test]
    fn nothing_waits_after_a_lone_caller_a_fast_cycle_or_a_large_one() {
        let fast = EndedCycle { took: MS / 4, ..CYCLE };
        let (lone, large) =
            (EndedCycle { members: 1, queued: 0, ..CYCLE }, EndedCycle { bytes: 1 << 20, ..CYCLE });
        for cycles in [[CYCLE, lone], [CYCLE, fast], [fast, CYCLE], [CYCLE, large]] {
            assert_eq!(after(cycles).wait(Duration::ZERO), None, "{cycles:?}");
        }
    }

    #[test]
    fn waits_in_vain_become_rare_until_the_callers_come_back() {
        let mut regroup = after([CYCLE; 2]);
        let mut waits_in = |cycles, cycle| {
            Vec::from_iter((0..cycles).filter(|_| {
                let wait = regroup.wait(MS);
                regroup.record(cycle);
                wait.is_some()
            }))
        };

        assert_eq!(waits_in(248, CYCLE), [0, 1, 4, 11, 26, 57, 120, 184]);
        assert_eq!(waits_in(20, EndedCycle { members: 5, queued: 0, ..CYCLE }).len(), 20);
        assert_eq!(waits_in(8, CYCLE), [0, 1, 4]);
    }
}
