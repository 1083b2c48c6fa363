//! Group-commit delay: before the next fsync, the leader yields briefly so that callers it just answered can join.
//!
//! Knows nothing of logs: the caller passes in the queue length, the clock and the way to yield.

use std::time::Duration;

/// The leader waits for more callers only if the last cycle had at least this many members.
const ENOUGH: usize = 4;
/// The maximum number of yields per cycle.
const STEPS: u32 = 100;
/// If one yield takes longer than this, the CPUs are busy with unrelated work. The scheduler decides how long a yield
/// takes.
const TOO_LONG: Duration = Duration::from_micros(500);
/// How many cycles run without yielding after a yield took too long.
const REST: u32 = 64;

/// The group-commit delay's state from earlier cycles.
#[derive(Debug, Default)]
pub(super) struct GroupDelay {
    /// Members of the last cycle.
    members: usize,
    /// Cycles left in which the leader does not yield.
    rest: u32,
}

impl GroupDelay {
    /// Records how many members a cycle had.
    pub(super) fn record(&mut self, members: usize) {
        self.members = members;
    }

    /// Yields while fewer than half as many callers as last time are `waiting`, up to a limit.
    pub(super) fn wait_for_more(
        &mut self,
        waiting: impl Fn() -> usize,
        now: impl Fn() -> Duration,
        mut step_back: impl FnMut(),
    ) {
        if self.rest > 0 {
            self.rest -= 1;
            return;
        }
        if self.members < ENOUGH {
            return;
        }
        let since = now();
        for _ in 0..STEPS {
            if waiting() >= self.members / 2 {
                return;
            }
            step_back();
            if now().saturating_sub(since) > TOO_LONG {
                self.rest = REST;
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Returns how often `group_delay` yields if each yield takes `takes` and brings `brings` more waiting callers.
    fn steps(group_delay: &mut GroupDelay, takes: Duration, brings: usize) -> u32 {
        let (waiting, now, steps) = (Cell::new(0), Cell::new(Duration::ZERO), Cell::new(0));
        group_delay.wait_for_more(
            || waiting.get(),
            || now.get(),
            || {
                waiting.set(waiting.get() + brings);
                now.set(now.get() + takes);
                steps.set(steps.get() + 1);
            },
        );
        steps.get()
    }

    const SHORT: Duration = Duration::from_nanos(300);

    #[test]
    fn it_steps_back_for_half_of_those_who_came_before_and_for_few_not_at_all() {
        let mut group_delay = GroupDelay::default();
        assert_eq!(steps(&mut group_delay, SHORT, 1), 0, "the last cycle had no members");
        group_delay.record(ENOUGH - 1);
        assert_eq!(steps(&mut group_delay, SHORT, 1), 0);
        group_delay.record(20);
        assert_eq!(steps(&mut group_delay, SHORT, 1), 10);
        assert_eq!(steps(&mut group_delay, SHORT, 10), 1);
        assert_eq!(steps(&mut group_delay, SHORT, 0), STEPS, "no further caller arrives");
    }

    #[test]
    fn where_a_step_takes_too_long_it_takes_none_for_a_while() {
        let mut group_delay = GroupDelay::default();
        group_delay.record(20);
        assert_eq!(steps(&mut group_delay, TOO_LONG * 2, 1), 1);
        for cycle in 0..REST {
            assert_eq!(steps(&mut group_delay, SHORT, 1), 0, "cycle {cycle}");
        }
        assert_eq!(steps(&mut group_delay, SHORT, 1), 10);
    }
}
